"""Reads single rows of an instance for a comparison (`sides.py`), and repairs them.

A *row* is one stored version of an item. It is *alive* until it is replaced or purged, and its *head* is the row
without its body. There are two repairs: to *publish* a row again as a new version, which all other instances then
receive, or to delete it.

Both repairs are built as replication frames that the instance applies to itself, so the engine validates them, and
ordinary replication spreads them. A revision cannot get a new change vector, so it is published by a command instead.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import closing

import msgspec
from pynori_core.documents import (
    Batch,
    DocumentSnapshot,
    StreamItem,
    format_database_id,
    key_of,
    merge_vectors,
    parse_vector,
)
from pynori_core.tools import digest_row

from pynori import limits
from pynori.documents.database import Database
from pynori.documents.export.frames import add_items, frame_item
from pynori.documents.kinds import Flag, Kind
from pynori.documents.revisions import publish_revision
from pynori.errors import with_our_errors

DOCUMENT, TOMBSTONE = 1, 2  # kinds of items
_FROM_CLUSTER, FROM_INDEX = 1, 4  # flags of a version
_ROW_SIZE_BYTES = 1_024  # of a row without its body, roughly
_KEPT_FLAGS = _FROM_CLUSTER | Flag.HAS_REVISIONS | Flag.ARCHIVED | Flag.REVERTED


class ItemKey(msgspec.Struct, array_like=True, frozen=True, order=True):
    """Identifies an item on all instances, unlike an etag. `folded` is the same with a case-insensitive id."""

    id: str  # as one of the instances spells it
    kind: int  # DOCUMENT, also for its tombstone and its versions in conflict; or a `Kind`
    name: bytes  # of an extension

    @property
    def folded(self) -> tuple[bytes, int, bytes]:
        return key_of(self.id), self.kind, self.name


class Row(msgspec.Struct, array_like=True, frozen=True):
    """One version of an item."""

    etag: int
    vector: str
    digest: int
    is_deletion: bool


class Repair(msgspec.Struct, array_like=True, frozen=True):
    """What to do with a row, if it is still alive."""

    etag: int
    # "TAG:1-ID" of an instance that has deleted the row. "": the row becomes a new version, which all others get.
    deleted_by: str = ""


def head_of(snapshot: DocumentSnapshot, etag: int) -> StreamItem | None:
    """Return the row with this etag without its body, or None if it is no longer alive."""
    heads = snapshot.heads_since(etag - 1, 1, True) if etag > 0 else []
    return heads[0] if heads and heads[0].etag == etag else None


def item_key(head: StreamItem) -> ItemKey:
    return ItemKey(head.id, int(Kind[head.kind]) if head.kind in Kind.__members__ else DOCUMENT, head.name)


def can_be_published(head: StreamItem) -> bool:
    """Return whether a row can be published as a new version.

    A revision cannot, because its change vector is its name. Contents, notes and what indexes write are never
    replicated.
    """
    return item_key(head).kind not in (Kind.REVISION, Kind.CONTENT, Kind.NOTE) and not head.item_flags & FROM_INDEX


def keys_of(snapshot: DocumentSnapshot, etags: Sequence[int]) -> list[ItemKey]:
    return [item_key(head) for etag in etags if (head := head_of(snapshot, etag)) is not None]


def rows_of(snapshot: DocumentSnapshot, database: Database, keys: Sequence[ItemKey]) -> list[list[Row]]:
    """Return the current rows of each key, including deletions. A document in conflict has several."""
    rows_by_key = []
    for key in keys:
        heads: Sequence[StreamItem | None]
        if key.kind != DOCUMENT:
            heads = snapshot.extensions(key.kind, key.id, key.name, last=key.name, deletions=True, bodies=False)
        elif (newest := snapshot.newest(key.id)) is not None and newest.kind == "CONFLICT":
            heads = [head_of(snapshot, version.etag) for version in database.conflicts(key.id)]
        else:
            heads = [newest]
        rows_by_key.append([_row(snapshot, head) for head in heads if head is not None])
    return rows_by_key


def _row(snapshot: DocumentSnapshot, head: StreamItem) -> Row:
    digest, _, body = digest_row(snapshot, head.etag) or (0, 0, b"")
    return Row(head.etag, head.change_vector, digest, not body)


async def repair(database: Database, repairs: Sequence[Repair]) -> list[str]:
    """Carry out repairs, several in each transaction. Return the ids of the documents that this put into conflict."""
    conflicts: list[str] = []
    waiting = iter(repairs)
    while True:
        batch, revisions = await asyncio.get_running_loop().run_in_executor(None, _next_batches, database, waiting)
        if not (batch or revisions):
            return conflicts
        if batch:
            conflicts += (await database.apply_batch(batch)).conflicts
        if revisions:
            await database.submit_here(revisions, is_accepted=True)  # A shard may not serve until it is repaired.


@with_our_errors
def _next_batches(database: Database, waiting: Iterator[Repair]) -> tuple[Batch, Batch]:
    """Build the next repairs: one batch with a frame of items, and one with the commands that publish revisions."""
    items: list[bytes] = []
    size_bytes = 0
    batch, revisions = Batch(), Batch()
    with closing(DocumentSnapshot(database.store)) as snapshot:
        own_entry = f"{database.node_tag}:{database.store.last_etag + 1}-{database.id}"
        for planned in waiting:
            head, parts = head_of(snapshot, planned.etag), digest_row(snapshot, planned.etag)
            if head is None or parts is None:
                continue
            _, ticks, body = parts
            if planned.deleted_by:
                items.append(_deletion(snapshot, head, ticks, planned.deleted_by))
            elif item_key(head).kind == Kind.REVISION:
                publish_revision(head).add(revisions)
            else:
                items.append(_item(head, body, merge_vectors(head.change_vector, own_entry), ticks, head.item_flags))
            size_bytes += _ROW_SIZE_BYTES + (0 if planned.deleted_by else len(body))
            if size_bytes >= limits.REPLICATION_BATCH_SIZE_BYTES_MAX:
                break
    if items:
        add_items(batch, items)
    return batch, revisions


def _deletion(snapshot: DocumentSnapshot, head: StreamItem, ticks: int, deleted_by: str) -> bytes:
    """Build a deletion of a row, with the lowest change vector that still supersedes the row.

    Any version that has followed the original deletion is then newer than this one too.
    """
    if item_key(head).kind == DOCUMENT:
        # A deletion wins over a document with the same vector. The flag says that the revision of the deletion, if
        # there is one, arrives separately.
        flags = Flag.HAS_REVISIONS if snapshot.extension_counts(Kind.REVISION)[0] else 0
        return _item(head, b"", head.change_vector, ticks, flags)
    ((tag, _, id),) = parse_vector(deleted_by)
    last_etag = max((etag for _, etag, entry_id in parse_vector(head.change_vector) if entry_id == id), default=0)
    return _item(
        head, b"", merge_vectors(head.change_vector, f"{tag}:{last_etag + 1}-{format_database_id(id)}"), ticks, 0
    )


def _item(head: StreamItem, body: bytes, vector: str, ticks: int, flags: int) -> bytes:
    """Encode a version of a row as an item of a replication frame. An empty `body` makes it a deletion."""
    kind = item_key(head).kind
    if kind != DOCUMENT:
        return frame_item(kind, head.id, head.name, body, vector, head.collection, ticks)
    kind = DOCUMENT if body else TOMBSTONE
    return frame_item(kind, head.id, b"", body, vector, head.collection, ticks, flags & _KEPT_FLAGS)
