"""The Unicode encoding that the first bytes of a text file reveal."""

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
    """The encoding by the byte order mark, or UTF-16 by its zero bytes. Decoding leaves the mark in the text."""
    for mark, encoding in _MARKS:
        if start.startswith(mark):
            return encoding
    probe = start[:_PROBE_SIZE_BYTES]
    even, odd = probe[::2].count(0), probe[1::2].count(0)
    if max(even, odd) > max(len(probe) // 8, 8 * min(even, odd)):
        return "utf-16-le" if odd > even else "utf-16-be"
    return None
