"""Writes documents as a CSV or JSON file, in the same form as a stream of a query's results."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence

from pynori.errors import InvalidArgument
from pynori.queries.results import tables


def validate_format(form: str) -> str:
    if form not in ("json", "csv"):
        raise InvalidArgument(f"the query parameter 'format' must be json or csv, got '{form[:40]}'")
    return form


def file_pieces(read: Callable[[], Iterable[bytes]], form: str) -> Iterator[bytes]:
    """Yield the file in pieces. `read` gives each document's JSON. For CSV it runs twice, first for the columns."""
    if form == "csv":
        columns = tables.columns_of(tables.rows_of(read(), series=()), metadata_last=True)
        yield from tables.lines_of(tables.rows_of(read(), series=()), columns)
        return
    yield b'{"Results":['
    for position, json in enumerate(read()):
        yield b"," + json if position else json
    yield b"]}"


def whole_file(documents: Sequence[bytes], form: str) -> bytes:
    return b"".join(file_pieces(lambda: documents, validate_format(form)))
