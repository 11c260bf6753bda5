"""Reads the byte order mark of a text file."""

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


def evident_encoding(start: bytes) -> str | None:
    """Return the encoding that a byte order mark names, or None. Decoding with it leaves the mark in the text."""
    return next((encoding for mark, encoding in _MARKS if start.startswith(mark)), None)
