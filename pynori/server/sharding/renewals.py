"""Saves the extensions of a document that a retired instance renewed while another instance expired it.

When a write and an expiration of a document are concurrent, the write wins, and the expiration is *lost*. The
expiration has also deleted the document's attachments, counters and time series, though. Normally those deletions are
replicated to the instance that renewed the document, which responds by writing the extensions again, so that they
return to all instances.

An instance that a resharding has retired receives no replication. Before it is deleted, it therefore fetches those
deletions from its *successors*, the shards that replaced it.
"""

from __future__ import annotations

import asyncio
from contextlib import closing
from typing import Final

from pynori_core.documents import Batch, DocumentSnapshot, StreamItem, id_bucket
from pynori_core.tools import digest_row

from pynori.cluster.model import sharding
from pynori.cluster.model.sharding import Buckets, Shard
from pynori.documents.database import Database
from pynori.documents.export.frames import add_items, frame_item
from pynori.documents.kinds import Kind
from pynori.errors import with_our_errors
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.sharding.orphans import KINDS
from pynori.sharding.shards import Instance, Shards

CALL: Final = "lost expiries"
EXPIRED: Final = 1  # the flag of an extension's deletion that an expiry has made
ROWS_PER_STEP: Final = 5_000


async def fetch_lost_expiries(database: Database, shards: Shards, retired: Shard, successor: Shard) -> None:
    """Fetch from a successor the deletions of extensions that lost expirations have made, and apply them.

    The successor must already have all documents of this instance. Applying the deletions writes the extensions again,
    and those writes still have to be replicated to the successor.
    """
    instance = Instance.of(successor, successor.members[0])
    for kind in KINDS:
        etag = 0
        while etag is not None:
            items, etag = await shards.network.send(instance, CALL, (int(kind), etag, retired.buckets))
            if items:
                batch = Batch()
                with_our_errors(add_items)(batch, items)
                await database.apply_batch(batch)


async def serve(opened: OpenDatabase, kind: int, etag: int, buckets: Buckets) -> tuple[list[bytes], int | None]:
    """Handle the call on a successor: check the next rows of a kind after `etag`, within `buckets`.

    Returns the deletions by lost expirations as replication items, and the etag to continue from, or None at the end.
    """
    return await asyncio.to_thread(_next_deletions, opened.database, Kind(kind), etag, sharding.union([buckets]))


@with_our_errors
def _next_deletions(database: Database, kind: Kind, etag: int, buckets: Buckets) -> tuple[list[bytes], int | None]:
    """Do the work of `serve`. An expiration was lost if its document is alive. Blocks."""
    with closing(database.snapshot()) as snapshot:
        _, deletion_count, _ = snapshot.extension_counts(kind)
        rows = snapshot.extensions_since(kind, etag, ROWS_PER_STEP, False) if deletion_count else []
        expired = (row for row in rows if row.item_flags & EXPIRED and not row.body_size)
        renewed = (
            row for row in expired if sharding.contains(buckets, id_bucket(row.id)) and _is_alive(snapshot, row.id)
        )
        items = [_frame_item(snapshot, kind, row) for row in renewed]
    return items, rows[-1].etag if len(rows) == ROWS_PER_STEP else None


def _is_alive(snapshot: DocumentSnapshot, id: str) -> bool:
    newest = snapshot.newest(id)
    return newest is not None and newest.kind != "TOMBSTONE"


def _frame_item(snapshot: DocumentSnapshot, kind: Kind, row: StreamItem) -> bytes:
    """Return the deletion of an extension as a replication item."""
    _, ticks, _ = digest_row(snapshot, row.etag) or (0, 0, b"")
    return frame_item(kind, row.id, row.name, b"", row.change_vector, row.collection, ticks, EXPIRED)
