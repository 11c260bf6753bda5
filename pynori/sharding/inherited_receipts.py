"""Passes receipts from a group to the shards that replace it.

A repetition of a cluster-wide batch goes to whichever shard then has its first document. Without the receipt, it would
be applied again, so all of those are passed on. Other request ids name their group, and are refused by its successors.
A group passes on its newest other receipts too, so that a client which has just lost a response still gets it.
"""

from __future__ import annotations

import asyncio
from contextlib import closing

from pynori_core.documents import Batch

from pynori.documents import receipts
from pynori.documents.database import Database
from pynori.sharding.shards import Instance, Shards

CALL = "receipts"
FIND_CALL = "find receipt"
_OTHERS_SIZE_BYTES = 512 * 1024  # in one call. They must not push those of cluster-wide batches out of a merged shard.


async def serve(database: Database, known_etags: dict[str, int]) -> tuple[str, int, bytes]:
    """Return this instance's id, its last etag, and the receipts that the caller may lack."""

    def read() -> tuple[str, int, bytes]:
        with closing(database.snapshot()) as snapshot:
            _, _, last_etag = snapshot.counts()
            return (
                database.id,
                last_etag,
                receipts.for_successors(snapshot, known_etags.get(database.id, 0), _OTHERS_SIZE_BYTES),
            )

    return await asyncio.to_thread(read)


def find_here(database: Database, name: bytes) -> bytes | None:
    with closing(database.snapshot()) as snapshot:
        return receipts.find(snapshot, name)


async def find_anywhere(shards: Shards, name: bytes) -> bytes | None:
    """Return a receipt of a replaced group, if one of the available shards has inherited it."""
    calls = (shards.call(shard, FIND_CALL, name) for shard in shards.map.shards)
    outcomes = await asyncio.gather(*calls, return_exceptions=True)
    return next((outcome for outcome in outcomes if isinstance(outcome, bytes)), None)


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
