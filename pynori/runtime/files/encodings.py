"""Detects the Unicode encoding of a text file from its first bytes."""

from __future__ import annotations

import codecs

# The mark of UTF-32 begins with that of UTF-16, so it comes first.
_MARKS = (
    (codecs.BOM_UTF32_LE, "utf-32-le"),
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
    (codecs.BOM_UTF8, "utf-8"),
)
BYTE_ORDER_MARK = "\ufeff"
_PROBE_SIZE_BYTES = 256


def evident_encoding(start: bytes) -> str | None:
    """Return the encoding that the first bytes of a file reveal, or None if they reveal none.

    A byte order mark decides. Without one, UTF-16 is recognized by zero bytes at mostly even or mostly odd offsets.
    Decoding with the returned encoding leaves the mark in the text.
    """
    for mark, encoding in _MARKS:
        if start.startswith(mark):
            return encoding
    probe = start[:_PROBE_SIZE_BYTES]
    even, odd = probe[::2].count(0), probe[1::2].count(0)
    if max(even, odd) > max(len(probe) // 8, 8 * min(even, odd)):
        return "utf-16-le" if odd > even else "utf-16-be"
    return None
