"""Encodes rows as a replication frame, so that an import can add them to a batch as if another instance had sent them.

A *frame* is the binary message in which replication sends rows, which it calls *items*. Unlike an ordinary put, an item
keeps its own change vector and time. The engine validates every item, as it does for replication.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence

from pynori_core.documents import Batch, add_frame, parse_vector

from pynori.errors import InvalidArgument

_VERSION = 2
# The structs of ext/pynori_core/documents/item_frames.pxd and change_vector.pxd.
_FRAME = struct.Struct("<3sBIQ")
_ITEM = struct.Struct("<IBxHIHHIIQ")
_ENTRY = struct.Struct("<Q4s16s")


def frame_item(
    kind: int, id: str, name: bytes, body: bytes, change_vector: str, collection: str = "", ticks: int = 0,
    flags: int = 0,
) -> bytes:  # fmt: skip
    """Encode one row as an item of a frame. Raises: InvalidArgument, and the engine's errors."""
    vector = [
        _ENTRY.pack(etag, tag.encode().ljust(4, b"\0")[::-1], database_id)
        for tag, etag, database_id in parse_vector(change_vector)
    ]
    rest = b"".join((*vector, collection.encode(), id.encode(), name, body))
    sizes = (len(vector), len(collection.encode()), len(body), len(name))
    try:
        return _ITEM.pack(_ITEM.size + len(rest), kind, len(id.encode()), flags, *sizes, ticks) + rest
    except struct.error:
        raise InvalidArgument("a number or a string in it is out of range") from None


def id_of_item(item: bytes) -> str:
    """Return the id in a row that `frame_item` has made."""
    _, _, id_size, _, entry_count, collection_size, *_ = _ITEM.unpack_from(item)
    start = _ITEM.size + entry_count * _ENTRY.size + collection_size
    return item[start : start + id_size].decode()


def add_items(batch: Batch, items: Sequence[bytes], is_agreed: bool = False) -> None:
    """Add items to a batch as one frame, either all of them or none. Raises the engine's errors."""
    add_frame(batch, frame_of(items), is_agreed=is_agreed)


def frame_of(items: Sequence[bytes]) -> bytes:
    joined = b"".join(items)
    return _FRAME.pack(b"PIF", _VERSION, len(items), _FRAME.size + len(joined)) + joined
