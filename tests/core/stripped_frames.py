"""Takes the content versions out of a frame, which gives documents as they are stored without one."""

import struct

from pynori.documents.kinds import Kind

_HEADER = struct.Struct("<4sIQ")  # FrameHeader of item_frames.pxd: magic and version, items, size
_ITEM = struct.Struct("<IBBHIHHIIQ")  # FrameItem
_SIZE, _KIND, _BODY_SIZE, _NAME_SIZE = 0, 1, 7, 8  # positions of its fields


def without_content_versions(frame: bytes) -> bytes:
    if not frame:
        return frame
    magic, count, _ = _HEADER.unpack_from(frame)
    items = b""
    offset = _HEADER.size
    for _ in range(count):
        fields = list(_ITEM.unpack_from(frame, offset))
        rest = frame[offset + _ITEM.size : offset + fields[_SIZE]]
        offset += fields[_SIZE]
        if fields[_KIND] not in list(Kind):  # The name of a document is its content version, and precedes its body.
            body_at = len(rest) - fields[_BODY_SIZE]
            rest = rest[: body_at - fields[_NAME_SIZE]] + rest[body_at:]
            fields[_SIZE] -= fields[_NAME_SIZE]
            fields[_NAME_SIZE] = 0
        items += _ITEM.pack(*fields) + rest
    return _HEADER.pack(magic, count, _HEADER.size + len(items)) + items
