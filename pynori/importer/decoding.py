"""Detects the character encoding of a file, and decodes the file in pieces.

A byte that is invalid in the encoding becomes a lone surrogate instead of raising an error. Only the row that contains
it is then rejected, and not the whole file.
"""

from __future__ import annotations

import codecs
import io
import re
from collections.abc import Callable, Iterator

from pynori import limits
from pynori.importer.rows import BrokenFile, excerpt
from pynori.runtime.files.encodings import BYTE_ORDER_MARK

WESTERN = "windows-1252"
_BAD_BYTE = "\udcff"
_MARK_BAD_BYTES = "pynori.importer"
codecs.register_error(_MARK_BAD_BYTES, lambda error: (_BAD_BYTE, getattr(error, "end", 0)))

# What other code pages look like in Windows-1252: unused bytes, whole words of accented letters, or signs within words.
_NOT_WESTERN = re.compile(
    "[\udcffƒ¯\xb8¨]|[\xa1-\xff]{4}|[£¥³¹¼¾¬¤¦‡†‰\u02c6\u02dc][a-z]{2}"
    "|[a-z][£¥³¹¿¡¢¼¾§„”\u201aŸŠŽ][a-z]|[A-Z][„”\u201aŸ][a-z]"
    "|[\u201a\u02c6\u02dc][\xa0-\xff]|(?:[\u0152-\u0192\u02c6\u02dc\u2018-\u2122][@-\xff]){3}"  # pairs of Shift JIS
)


def guess_encoding(sample: bytes, first_line: int = 1) -> str:
    """UTF-8 or Windows-1252, for text without a byte order mark. Raises: BrokenFile when it looks like neither."""
    text = codecs.getincrementaldecoder("utf-8")(_MARK_BAD_BYTES).decode(sample)
    bad_count = text.count(_BAD_BYTE)
    good_count = len(text) - len(text.encode("ascii", "ignore")) - bad_count
    if good_count >= bad_count:
        return "utf-8"
    text = sample.decode(WESTERN, _MARK_BAD_BYTES)
    if odd := _NOT_WESTERN.search(text):
        line = first_line + text.count("\n", 0, odd.start())
        raise BrokenFile(
            f"line {line} is not UTF-8, and {excerpt(odd[0])} does not look like Windows-1252. "
            "Set --encoding, such as windows-1250, windows-1251, mac-roman, cp850 or shift-jis."
        )
    if good_count:  # a few characters are UTF-8, which Windows-1252 would garble
        raise BrokenFile("the file mixes UTF-8 with another encoding. Choose one with --encoding.")
    return WESTERN


def search_encoding(stream: io.BufferedReader, on_progress: Callable[[], None]) -> str:
    """Guess the encoding from the first part of a stream that is not ASCII. Raises: as `guess_encoding`."""
    line = 1
    while piece := stream.read(limits.CHUNK_SIZE_BYTES):
        if not piece.isascii():
            more = stream.read(limits.CHUNK_SIZE_BYTES)
            return guess_encoding(piece + (more or b"\n"), line)
        line += piece.count(b"\n")
        on_progress()
    return "utf-8"


def decoded(stream: io.BufferedIOBase, encoding: str) -> Iterator[str]:
    """The text of a stream without its byte order mark, in pieces that are not empty and never cut CR from LF."""
    characters = codecs.getincrementaldecoder(encoding)(_MARK_BAD_BYTES)
    decoder = io.IncrementalNewlineDecoder(characters, translate=False)
    is_first = True
    while True:
        data = stream.read1(limits.IMPORT_PIECE_SIZE_BYTES)
        try:
            text = decoder.decode(data, not data)
        except UnicodeError as error:
            raise BrokenFile(f"the file is not {encoding}: {error}") from None
        if is_first and text:
            text, is_first = text.lstrip(BYTE_ORDER_MARK), False
        if text:
            yield text
        if not data:
            return
