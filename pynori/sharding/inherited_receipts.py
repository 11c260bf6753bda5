"""Passes the receipts of cluster-wide batches from a strong group to the shards that replace it.

A repetition of such a batch goes to whichever shard then has its first document. Without the receipt, it would be
applied again. Other request ids name their group, and so are refused by its successors.
"""

from __future__ import annotations

import asyncio
from contextlib import closing

from pynori_core.documents import Batch

from pynori.documents import receipts
from pynori.documents.database import Database
from pynori.sharding.shards import Instance, Shards

CALL = "cluster-wide receipts"


async def serve(database: Database, known_etags: dict[str, int]) -> tuple[str, int, bytes]:
    """Return this instance's id, its last etag, and the receipts that the caller may lack."""

    def read() -> tuple[str, int, bytes]:
        with closing(database.snapshot()) as snapshot:
            _, _, last_etag = snapshot.counts()
            return database.id, last_etag, receipts.cluster_wide_since(snapshot, known_etags.get(database.id, 0))

    return await asyncio.to_thread(read)


class InheritedReceipts:
    """Of one instance of a target. Belongs to its event loop."""

    def __init__(self, database: Database, shards: Shards) -> None:
        self._database = database
        self._shards = shards
        self._known_etags: dict[str, int] = {}  # by instance id, so that few receipts are left for the fence

    async def adopt(self, source: Instance) -> None:
        source_id, last_etag, arrived = await self._shards.network.send(source, CALL, (self._known_etags,))
        if arrived:
            batch = Batch()
            receipts.add_arrived(batch, arrived)
            await self._database.submit_here(batch, is_accepted=True)
        self._known_etags[source_id] = last_etag
