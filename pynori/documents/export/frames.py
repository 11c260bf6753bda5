"""Adds one row to a batch as if another instance had sent it, so the engine checks all of it."""

from __future__ import annotations

import struct

from pynori_core.documents import Batch, add_frame, parse_vector

from pynori.documents.kinds import Kind

# The structs of ext/pynori_core/documents/item_frames.pxd and change_vector.pxd.
_FRAME = struct.Struct("<3sBIQ")
_ITEM = struct.Struct("<IBxHIHHIIQ")
_ENTRY = struct.Struct("<Q4s16s")


def add_row(
    batch: Batch, kind: Kind, id: str, name: bytes, body: bytes, change_vector: str, *, collection: str = "",
    ticks: int = 0, flags: int = 0,
) -> None:  # fmt: skip
    """Raises the engine's errors, and struct.error for a text that is far too long."""
    vector = [
        _ENTRY.pack(etag, tag.encode().ljust(4, b"\0")[::-1], database_id)
        for tag, etag, database_id in parse_vector(change_vector)
    ]
    rest = b"".join((*vector, collection.encode(), id.encode(), name, body))
    sizes = (len(vector), len(collection.encode()), len(body), len(name))
    item = _ITEM.pack(_ITEM.size + len(rest), kind, len(id.encode()), flags, *sizes, ticks) + rest
    add_frame(batch, _FRAME.pack(b"PIF", 2, 1, _FRAME.size + len(item)) + item)
