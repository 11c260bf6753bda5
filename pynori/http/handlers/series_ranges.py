"""Reads the ranges of time series that a request asks for, as pages of entries or as the includes of a load."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import product
from typing import Any, Final

from pynori_core.documents import DocumentSnapshot, format_database_id

from pynori.documents.series.commands import is_incremental
from pynori.documents.series.includes import Include, included_series
from pynori.documents.series.reads import ALL, Chunk, Series, ShownEntry
from pynori.documents.series.rows import Header, RowName
from pynori.documents.series.times import Range, time_text
from pynori.errors import InvalidArgument, LimitExceeded
from pynori.http.core.request import Request
from pynori.http.core.response import encode_json
from pynori.http.core.stream import PAGE_SIZE_MAX
from pynori.limits import QUERY_INCLUDED_DOCUMENTS_MAX
from pynori.text.filters import lower

# A page of up to so many entries is written without counting them first, which would decode its segments again.
WRITTEN_AHEAD_ENTRIES_MAX: Final = 1_024


def parallel(request: Request, *keys: str) -> list[tuple[str, ...]]:
    """The values of query keys that are repeated together. Raises InvalidArgument."""
    count = len(request.texts(keys[0]))
    columns = []
    for key in keys:
        column = request.texts(key) or [""] * count
        if count and len(column) != count:
            raise InvalidArgument(f"the parameters {', '.join(map(repr, keys))} must be of equal length")
        columns.append(column)
    return list(zip(*columns, strict=False))


def series_includes(request: Request, snapshot: DocumentSnapshot, ids: Sequence[str], on_loop: bool) -> dict[str, Any]:
    """Return the time series that a load includes."""
    return included_series(snapshot, product(ids, includes_in(request)), on_loop)


def includes_in(request: Request) -> list[Include]:
    """Return the parts of time series that a load asks for."""
    query = request.query
    includes = []
    if "timeseries" in query:
        for name, low, high in parallel(request, "timeseries", "from", "to"):
            includes.append(Include(name, Range.parse(low, high)))
    if "timeseriestime" in query:
        for name, amount, unit in parallel(request, "timeseriestime", "timevalue", "timeunit"):
            includes.append(Include.last(name, amount, unit))
    if "timeseriescount" in query:
        for name, count in parallel(request, "timeseriescount", "countvalue"):
            includes.append(Include.last(name, count))
    return includes


def entry_pieces(chunks: Iterator[bytes], follows_entries: bool = False) -> Iterator[bytes]:
    """Yield the entries of successive chunks with commas between them, and before them if they follow others."""
    for chunk_number, entries in enumerate(chunks):
        yield b"," + entries if chunk_number or follows_entries else entries


class Pager:
    """Applies `start` and `pageSize` to the ranges of a request, as if their entries were one sequence."""

    def __init__(self, request: Request) -> None:
        self._skip = request.number("start", 0)
        self.left = request.number("pagesize", ALL)
        self._with_document = request.flag("includedocument")
        self._with_tags = request.flag("includetags")
        self._with_shares = request.flag("full")
        self._included: set[str] = set()  # lower-case ids that an earlier range has brought

    def take(self, series: Series, part: Range) -> Iterator[bytes]:
        """Count a range against the page now, and return an iterator that writes its JSON later, piece by piece."""
        low, high = part.low, part.high
        head: dict[str, Any] = part.ends()
        is_whole = series.first(0, low - 1) is None and series.first(high + 1) is None
        whole = series.extent() if is_whole else None
        if whole is not None:
            head["TotalResults"] = whole.entries
        # The ends tell a client which range its cache has completely.
        if self._skip and (skipped := series.extent(low, high, self._skip)).entries:
            self._skip -= skipped.entries
            low, whole = skipped.last + 1, None
            head["From"] = time_text(series.first(low, high) or low)
        if self.left >= PAGE_SIZE_MAX:  # no page ends, so the entries need not be counted
            return self._pieces(series, head, low, high)
        written = b""
        if 0 < self.left <= WRITTEN_AHEAD_ENTRIES_MAX and not self._needs_chunks(series):
            written, entry_count, last, next_time = series.write(low, high, self.left)
            self.left -= entry_count
            if next_time is None:
                return self._pieces(series, head, high + 1, high, written)
            if not self.left:
                head["To"] = time_text(last)
                return self._pieces(series, head, next_time, last, written)
            low = next_time  # the entries are so wide that they have filled a piece
            whole = None
        taken = whole if whole is not None and whole.entries <= self.left else series.extent(low, high, self.left)
        self.left -= taken.entries
        last = taken.last if taken.entries else low - 1
        if not self.left and series.first(last + 1, high) is not None:
            head["To"] = time_text(last)
        return self._pieces(series, head, low, last, written)

    def _needs_chunks(self, series: Series) -> bool:
        """Return whether Python has to see the entries, for their tags or their shares."""
        return self._with_tags or (self._with_shares and is_incremental(series.name))

    def _pieces(
        self, series: Series, head: dict[str, Any], low: int, high: int, written: bytes = b""
    ) -> Iterator[bytes]:
        """Yield a range's JSON. Its entries are those in `written`, and then those from `low` to `high`."""
        ids = [series.id] if self._with_document and self._is_new(series.id) else []
        yield b'%b,"Entries":[%b' % (encode_json(head)[:-1], written)
        if self._needs_chunks(series):
            yield from entry_pieces(self._write_chunk(series, chunk, ids) for chunk in series.tagged(low, high))
        elif low <= high:
            yield from entry_pieces(series.written(low, high), follows_entries=bool(written))
        if not ids:
            yield b"]}"
            return
        yield b'],"Includes":{'
        for position, document in enumerate(filter(None, map(series.snapshot.get, ids))):
            yield b"%b%b:%b" % (b"," if position else b"", encode_json(document.id), document.json)
        yield b"}}"

    def _write_chunk(self, series: Series, chunk: Chunk, ids: list[str]) -> bytes:
        """Return the JSON of a chunk's entries, and add the tags that the request includes to `ids`."""
        if self._with_tags:
            ids.extend(tag for tag in dict.fromkeys(chunk.tags) if tag and self._is_new(tag))
        if self._with_shares and is_incremental(series.name):
            return encode_json(_with_shares(series, chunk))[1:-1]
        return chunk.json()

    def _is_new(self, id: str) -> bool:
        """Note that a document is included, and return whether it was not before. Raises LimitExceeded."""
        count_before = len(self._included)
        self._included.add(lower(id))
        if count_before > QUERY_INCLUDED_DOCUMENTS_MAX:
            limit = f"QUERY_INCLUDED_DOCUMENTS_MAX ({QUERY_INCLUDED_DOCUMENTS_MAX})"
            raise LimitExceeded(f"the tags name more documents than {limit}")
        return len(self._included) > count_before


def _with_shares(series: Series, chunk: Chunk) -> list[ShownEntry]:
    """Return the entries of an incremental series, each with its *shares*: what each instance has added to it."""
    by_time = dict(zip(chunk.times, chunk.shown(), strict=True))
    for tail in series.tails():
        lane = RowName.of(tail.name).lane
        node = f"{Header.of(tail.body).node_tag}-{format_database_id(lane)}"
        for shares in series.chunks(chunk.times[0], chunk.times[-1], lane=lane, share=True):
            for time, values in zip(shares.times, shares.values(), strict=True):
                by_time[time].node_values = {**(by_time[time].node_values or {}), node: values}
    return list(by_time.values())
