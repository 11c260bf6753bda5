"""Copies departures to a new instance of a shard, from the instance that it replaces.

Suppose that a document is deleted, and its id is then used again in another collection. The new document replaces the
tombstone, so a reader that follows only the old collection would never see the deletion. The writer therefore records a
*departure*, which says that the id has left that collection.

A new instance is filled by replication, which brings only the new document, so its writer records no departure. An ETL
task or a watch that moves to that instance would miss the deletion. To prevent that, the new instance *adopts* the
departures of the old one: `Departures` is the side that asks, and `serve` the side that responds.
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
        """Copy another instance's departures for the ids in some buckets.

        A departure whose id has no row here yet is left out, and the next call asks for it again.
        """
        header, pages = await self._shards.network.send(source, "departures", (buckets, self._adopted))
        source_id, adopted_etag = header  # It is the source's last etag, unless a departure is left out below.
        try:
            async for collection, departures in pages:
                batch, missing_etags = await asyncio.to_thread(self._batch_of, collection, departures)
                await self._database.submit_here(batch, is_accepted=True)
                adopted_etag = min([adopted_etag, *(etag - 1 for etag in missing_etags)])
        finally:
            await close_items(pages)
        self._adopted[source_id] = adopted_etag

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
    """Respond to `Departures.adopt` with this instance's id and last etag, and a stream of pages of departures.

    A page is a collection with a list of (etag, id). `adopted` says, by instance id, up to which etag the caller
    already has them.
    """
    pages = _pages(database, sharding.union([buckets]), adopted.get(database.id, 0))
    return Streamed((database.id, database.last_etag), pages)


async def _pages(
    database: Database, buckets: Buckets, start_etag: int
) -> AsyncIterator[tuple[str, list[tuple[int, str]]]]:
    """Yield the departures after an etag whose ids are in `buckets`, a page of one collection at a time."""
    for collection in await asyncio.to_thread(_collections_with_departures, database, start_etag):
        after_etag = start_etag
        while departures := await asyncio.to_thread(_next_departures, database, collection, after_etag):
            after_etag = departures[-1][0]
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
