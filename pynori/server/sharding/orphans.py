"""Deletes the counters, time series and attachments that replaced shards have left on deleted documents.

One instance may delete a document while another concurrently changes one of its extensions. The extension's row is then
an *orphan*. Normally the instance that wrote the row *ends* it, by writing its deletion, when the document's tombstone
arrives. But an instance that a resharding has retired receives nothing, so the shards that replaced it do this instead.

They wait until all retired instances have sent everything. Until then, a row may belong to a later document with the
same id that has not arrived yet. A shard's *lineage* is the ids of the instances from which it descends.

For example, instance A deletes `users/1` while instance B increments one of its counters, and a resharding retires both
before they hear of each other. The new shard gets the tombstone from A and the counter from B. B will never delete that
counter, so the new shard does.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from contextlib import closing, suppress
from typing import Final

from pynori_core.documents import Batch, StreamItem

from pynori.cluster.model import sharding
from pynori.cluster.model.sharding import Shard, ShardMap, State
from pynori.documents.database import Database
from pynori.documents.kinds import Flag, Kind
from pynori.documents.wire import counts_of
from pynori.errors import PynoriError

DONE_MARK: Final = "shard/orphans ended"  # The name of a position of the database, which is 1 once this work is done.
KINDS: Final = (Kind.ATTACHMENT, Kind.COUNTER, Kind.SERIES, Kind.SEGMENT)
OWNERS_PER_STEP: Final = 1_000
ROWS_PER_BATCH: Final = 1_000


def is_due(database: Database, shard: Shard, shard_map: ShardMap) -> bool:
    """Return whether an instance has yet to look for orphans, and has all that its ancestors have written."""
    if shard.state is not State.SERVING or not shard.lineage or database.position(DONE_MARK):
        return False
    return not any(sharding.intersection(group.buckets, shard.buckets) for group in shard_map.retired)


async def end_inherited(database: Database, lineage: Collection[str]) -> None:
    """End the orphans for which no other instance is responsible, and note that this is done.

    If the instance is closed, replaced or out of space meanwhile, the work is still due afterwards.
    """
    with suppress(PynoriError):
        await _end_all(database, {*lineage, database.id})


async def _end_all(database: Database, writers: Collection[str]) -> None:
    """Delete the orphans of every kind, and set DONE_MARK. `writers` has the ids of this instance and its lineage."""
    for kind in KINDS:
        after: str | None = ""
        while after is not None:
            rows, after = await asyncio.to_thread(_next_orphans, database, kind, after, writers)
            for start in range(0, len(rows), ROWS_PER_BATCH):
                await database.submit_accepted(_deletion_batch(database, kind, rows[start : start + ROWS_PER_BATCH]))
    batch = database.batch()
    batch.set_position(DONE_MARK, 1)
    await database.submit_here(batch, is_accepted=True)


def _next_orphans(
    database: Database, kind: Kind, after: str, writers: Collection[str]
) -> tuple[list[StreamItem], str | None]:
    """Check the next ids after `after` that have extensions of a kind. Blocks.

    Returns the orphans among their rows, and the last id checked, or None if there were no more ids.
    """
    received = counts_of(database.change_vector)  # before the snapshot, which then has all of it

    def is_final(row: StreamItem) -> bool:
        """Return whether any document that the row's writers knew of must have arrived here by now."""
        return all(id in writers or etag <= received.get(id, 0) for id, etag in counts_of(row.change_vector).items())

    with closing(database.snapshot()) as snapshot:
        ids = snapshot.extension_owners(kind, after, OWNERS_PER_STEP)
        deleted = [id for id in ids if (newest := snapshot.newest(id)) is not None and newest.kind == "TOMBSTONE"]
        rows = [row for id in deleted for row in snapshot.extensions(kind, id, bodies=False) if is_final(row)]
    return rows, ids[-1] if ids else None


def _deletion_batch(database: Database, kind: Kind, rows: list[StreamItem]) -> Batch:
    """Return a batch that deletes these rows. The writer skips a row that has changed or has a document again."""
    batch = database.batch()
    batch.flags = Flag.RESOLVED
    for row in rows:
        batch.extend(kind, row.id, row.etag.to_bytes(8, "little") + row.name, grows=False)
    return batch
