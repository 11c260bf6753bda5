"""Gives a new instance of a shard the departures of the one that it replaces.

A departure tells who follows a collection that an id was deleted there and then used in another one. The writer makes
it when the new document replaces the old row, so an instance that gets only the new document has none. Without it, an
ETL task or a watch that moves to that instance would miss the deletion.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import closing
from typing import Final

from pynori_core.documents import Batch, id_bucket

from pynori.cluster.model import sharding
from pynori.cluster.model.sharding import Buckets
from pynori.documents.database import Database
from pynori.errors import with_our_errors
from pynori.orchestrator.shards import Instance, Shards
from pynori.runtime.net.calls import Streamed, close_items

DEPARTURES_PER_STEP: Final = 1_000


async def adopt(database: Database, shards: Shards, source: Instance, buckets: Buckets) -> None:
    """Add the departures that another instance has for some buckets. Their documents must have been copied."""
    _, pages = await shards.network.send(source, "departures", (buckets,))
    try:
        async for collection, ids in pages:
            await database.submit_here(_batch_of(collection, ids), is_accepted=True)
    finally:
        await close_items(pages)


@with_our_errors
def _batch_of(collection: str, ids: Sequence[str]) -> Batch:
    batch = Batch()
    for id in ids:
        batch.depart(id, collection)
    return batch


def serve(database: Database, buckets: Buckets) -> Streamed:
    """Return a stream of pages, each with a collection and ids of these buckets that have left it."""
    return Streamed(None, _pages(database, sharding.union([buckets])))


async def _pages(database: Database, buckets: Buckets) -> AsyncIterator[tuple[str, list[str]]]:
    for collection in await asyncio.to_thread(_collections_with_departures, database):
        etag = 0
        while departures := await asyncio.to_thread(_next_departures, database, collection, etag):
            etag = departures[-1][0]
            if ids := [id for _, id, _ in departures if sharding.contains(buckets, id_bucket(id))]:
                yield collection, ids


@with_our_errors
def _collections_with_departures(database: Database) -> list[str]:
    with closing(database.snapshot()) as snapshot:
        return [name for name, *_ in snapshot.collections() if snapshot.departed_since(name, 0, count=1)]


@with_our_errors
def _next_departures(database: Database, collection: str, etag: int) -> list[tuple[int, str, str | None]]:
    with closing(database.snapshot()) as snapshot:
        return snapshot.departed_since(collection, etag, count=DEPARTURES_PER_STEP)
