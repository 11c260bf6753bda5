"""Gives a new instance of a shard the departures of the one that it replaces.

A departure tells who follows a collection that an id was deleted there and then used in another one. The writer makes
it when the new document replaces the old row, so an instance that gets only the new document has none. Without it, an
ETL task or a watch that moves to that instance would miss the deletion.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import closing
from typing import Final

from pynori_core.documents import Batch, id_bucket

from pynori.cluster.model import sharding
from pynori.cluster.model.sharding import Buckets
from pynori.documents.database import Database
from pynori.errors import with_our_errors
from pynori.runtime.net.calls import Streamed, close_items
from pynori.sharding.shards import Instance, Shards

DEPARTURES_PER_STEP: Final = 1_000


class Departures:
    """Copies departures to one instance. Belongs to its event loop."""

    def __init__(self, database: Database, shards: Shards) -> None:
        self._database = database
        self._shards = shards
        self._adopted: dict[str, int] = {}  # by the id of an instance, the etag up to which its departures are here

    async def adopt(self, source: Instance, buckets: Buckets) -> None:
        """Add another instance's departures of some buckets. Those whose rows are missing wait for the next call."""
        (source_id, adopted), pages = await self._shards.network.send(source, "departures", (buckets, self._adopted))
        try:
            async for collection, departures in pages:
                batch, missing_etags = await asyncio.to_thread(self._batch_of, collection, departures)
                await self._database.submit_here(batch, is_accepted=True)
                adopted = min([adopted, *(etag - 1 for etag in missing_etags)])
        finally:
            await close_items(pages)
        self._adopted[source_id] = adopted

    @with_our_errors
    def _batch_of(self, collection: str, departures: Sequence[tuple[int, str]]) -> tuple[Batch, list[int]]:
        """Return the commands for some departures, and the etags of those whose ids have no row yet."""
        batch = Batch()
        missing_etags = []
        with closing(self._database.snapshot()) as snapshot:
            for etag, id in departures:
                if snapshot.newest(id) is None:
                    missing_etags.append(etag)
                else:
                    batch.depart(id, collection)  # if the old row is here, the writer makes the departure later
        return batch, missing_etags


def serve(database: Database, buckets: Buckets, adopted: Mapping[str, int]) -> Streamed:
    """Return the instance's id and last etag, and pages with a collection and its further departures."""
    pages = _pages(database, sharding.union([buckets]), adopted.get(database.id, 0))
    return Streamed((database.id, database.last_etag), pages)


async def _pages(database: Database, buckets: Buckets, since: int) -> AsyncIterator[tuple[str, list[tuple[int, str]]]]:
    for collection in await asyncio.to_thread(_collections_with_departures, database, since):
        after = since
        while departures := await asyncio.to_thread(_next_departures, database, collection, after):
            after = departures[-1][0]
            if page := [(etag, id) for etag, id, _ in departures if sharding.contains(buckets, id_bucket(id))]:
                yield collection, page


@with_our_errors
def _collections_with_departures(database: Database, etag: int) -> list[str]:
    with closing(database.snapshot()) as snapshot:
        return [name for name, *_ in snapshot.collections() if snapshot.departed_since(name, etag, count=1)]


@with_our_errors
def _next_departures(database: Database, collection: str, etag: int) -> list[tuple[int, str, str | None]]:
    with closing(database.snapshot()) as snapshot:
        return snapshot.departed_since(collection, etag, count=DEPARTURES_PER_STEP)
