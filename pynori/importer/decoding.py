"""Decodes a file in pieces: as UTF-8, unless a byte order mark or the user names another encoding."""

from __future__ import annotations

import codecs
import io
from collections.abc import Iterator

from pynori import limits
from pynori.importer.rows import BrokenFile
from pynori.runtime.files.encodings import BYTE_ORDER_MARK

_ADVICE = "Name the file's encoding with --encoding, such as windows-1252, windows-1250, shift-jis or utf-16-le."


def decoded(stream: io.BufferedIOBase, encoding: str, *, is_whole: bool = True) -> Iterator[str]:
    """Yield the text without its byte order mark, in pieces that are not empty and never cut CR from LF.

    Unless `is_whole`, the stream may end within a character. Raises BrokenFile at the first invalid byte.
    """
    decoder = io.IncrementalNewlineDecoder(codecs.getincrementaldecoder(encoding)(), translate=False)
    is_first = True
    line = 1
    while True:
        data = stream.read1(limits.IMPORT_PIECE_SIZE_BYTES)
        try:
            text = decoder.decode(data, is_whole and not data)
        except UnicodeError as error:
            if isinstance(error, UnicodeDecodeError):
                line += error.object.count(b"\n", 0, error.start)
            raise BrokenFile(f"line {line} is not {encoding.upper()}. {_ADVICE}") from None
        if is_first and text:
            text, is_first = text.lstrip(BYTE_ORDER_MARK), False
            if "\0" in text[:2]:  # No table or JSON begins so.
                raise BrokenFile(f"this is a binary file, or text that is not {encoding.upper()}. {_ADVICE}")
        if text:
            line += text.count("\n")
            yield text
        if not data:
            return
