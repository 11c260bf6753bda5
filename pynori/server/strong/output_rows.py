"""Reads the rows that the indexes of one instance have written, so that a conversion can give them to all."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec
from pynori_core.documents import DocumentSnapshot, merge_vectors
from pynori_core.tools import digest_row

from pynori.documents.export.frames import frame_item
from pynori.documents.kinds import Flag, Kind
from pynori.replication.rows import DOCUMENT, FROM_INDEX, TOMBSTONE, head_of

ROWS_STEP: Final = 8_192
_STEP_SIZE_BYTES: Final = 4 << 20


class OutputRows(msgspec.Struct):
    """The etags of an instance's output, up to the etag `reached`. Its revisions count among the documents."""

    documents: list[int] = []
    tombstones: list[int] = []
    reached: int = 0
    has_more: bool = False


def find_rows(snapshot: DocumentSnapshot, after: int) -> OutputRows:
    """Look at the next rows after an etag."""
    heads = snapshot.heads_since(after, ROWS_STEP, extensions=True)
    output = [head for head in heads if head.item_flags & FROM_INDEX]
    return OutputRows(
        documents=[head.etag for head in output if not head.deleted],
        tombstones=[head.etag for head in output if head.deleted],
        reached=heads[-1].etag if heads else after,
        has_more=len(heads) == ROWS_STEP,
    )


def read_versions(snapshot: DocumentSnapshot, etags: Sequence[int], vector: str) -> tuple[list[bytes], int]:
    """Encode the first rows as items that have seen `vector`. Return them, and how many etags that has dealt with.

    Rows that have been replaced are left out. The revision of a result, which only one instance may have,
    becomes a deletion.
    """
    items = []
    size_bytes = 0
    for count, etag in enumerate(etags, start=1):
        head = head_of(snapshot, etag)
        parts = digest_row(snapshot, etag)
        if head is None or parts is None:
            continue
        _, ticks, body = parts
        new_vector = merge_vectors(head.change_vector, vector)
        if head.kind == Kind.REVISION.name:
            items.append(frame_item(Kind.REVISION, head.id, head.name, b"", new_vector, head.collection, ticks))
        else:
            kind = DOCUMENT if body else TOMBSTONE
            flags = head.item_flags & (FROM_INDEX | Flag.ARCHIVED)
            items.append(frame_item(kind, head.id, b"", body, new_vector, head.collection, ticks, flags))
        size_bytes += len(items[-1])
        if size_bytes >= _STEP_SIZE_BYTES:
            return items, count
    return items, len(etags)
