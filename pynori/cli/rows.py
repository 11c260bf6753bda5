"""Simple functions that read the rows of a file, and the elements of a JSON array in a streamed response.

They are thin wrappers around `pynori.importer`, which does the parsing.
"""

from __future__ import annotations

import codecs
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import BinaryIO

from pynori import limits
from pynori.importer.objects.scanner import Scanner
from pynori.importer.options import ImportOptions
from pynori.importer.reader import guess_form, open_reader
from pynori.importer.rows import EMPTY, BrokenFile, Row
from pynori.importer.source import Source
from pynori.letters import to_lower

__all__ = ["BrokenFile", "Row", "array_elements", "detect_form", "read_rows"]


def read_rows(file: BinaryIO, form: str, keep_text: bool = False) -> Iterator[Row]:
    """The rows of `file`. form: json, jsonl or csv. keep_text: CSV values are strings. Raises: BrokenFile."""
    if file.seekable():
        file.seek(0)
    if form == "json":
        for line, text in array_elements(lambda: file.read(limits.CHUNK_SIZE_BYTES)):
            yield Row(line, text.encode())
        return
    with closing(Source(file)) as source:
        reader = open_reader(source, ImportOptions(form=form, keep_text=keep_text, rows_at="."))
        reader.survey(lambda: None)
        yield from (row for row in reader.rows(last=True) if row.reason != EMPTY)


def detect_form(path: Path) -> str:
    """The form of a file of UTF-8 text: csv, json or jsonl."""
    with path.open(encoding="utf-8-sig", errors="replace") as file:
        return guess_form(file.read(limits.IMPORT_PIECE_SIZE_BYTES), to_lower(path.suffix))


def array_elements(more: Callable[[], bytes]) -> Iterator[tuple[int, str]]:
    """Yield the line number and the text of each element of the first JSON array, and of arrays directly after it.

    `more` returns the next bytes, and b"" at the end. Text before the array is skipped, so `{"Results":[...` works too.
    Raises: BrokenFile.
    """
    scanner = Scanner(_utf8_text(more))
    while (character := scanner.peek()) != "[":
        if not character:
            raise BrokenFile("there is no JSON array")
        scanner.take(character)
    while scanner.peek() == "[":
        yield from scanner.elements(strict=True)


def _utf8_text(more: Callable[[], bytes]) -> Iterator[str]:
    line = 1
    try:
        for text in codecs.iterdecode(iter(more, b""), "utf-8"):
            line += text.count("\n")
            yield text
    except UnicodeDecodeError as error:
        raise BrokenFile(f"not UTF-8 after line {line}: {error.reason}") from None
