"""`ColumnRows`, the results of a columnar response. Their JSON is restored only for a caller that needs it."""

from __future__ import annotations

import heapq
import re
from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta
from functools import cached_property, lru_cache
from itertools import accumulate, chain, islice, pairwise
from typing import Any, Final

import msgspec

from pynori.documents.column_batches import Batch, Column, Tag, read_parts
from pynori.runtime.files.zstd import zstd

TICKS_PER_SECOND: Final = 10**7
_CONSTANTS: Final[dict[int, bytes]] = {Tag.OMITTED: b"", Tag.NULL: b"null", Tag.FALSE: b"false", Tag.TRUE: b"true"}
METADATA_END: Final = b',"@projection":true,"@index-score":0}}'
# Its groups are what surrounds the id, the etag and the time.
_METADATA: Final = re.compile(rb'(.*"@id":)".*"(,"@change-vector":"\w*:)\d+(-.*"@last-modified":")')
_encode = msgspec.json.Encoder().encode


class ColumnRows(Sequence[msgspec.Raw]):
    """The JSON of each result, exactly as the database would have written it. Raises OperationFailed."""

    def __init__(self, body: bytes) -> None:
        self._body = body
        self.parts = read_parts(body)
        self.head = self.parts[0].head
        self.part_sizes = [sum(len(batch.ids.tags) for batch in part.batches) for part in self.parts]

    def __reduce__(self) -> tuple[Any, ...]:
        return ColumnRows, (self._body,)

    def __len__(self) -> int:
        return sum(self.part_sizes)

    def __getitem__(self, index: Any) -> Any:
        if isinstance(index, slice) and index == slice(index.stop):  # A notebook shows only the first rows.
            return list(islice(self._restore(), len(range(len(self))[index])))
        return self._texts[index]

    @cached_property
    def _texts(self) -> list[msgspec.Raw]:
        return list(self._restore())

    def __iter__(self) -> Iterator[msgspec.Raw]:
        return iter(self._texts)

    def _restore(self) -> Iterator[msgspec.Raw]:
        """Merge the rows of shards by their orchestrator's keys: the lengths of their ids, and then the ids."""
        parts = [chain.from_iterable(map(self._rows_of, part.batches)) for part in self.parts]
        return (msgspec.Raw(text) for _, _, text in heapq.merge(*parts))

    def _rows_of(self, batch: Batch) -> Iterator[tuple[int, str, bytes]]:
        ids = list(map(bytes.decode, texts_of(batch.ids)))
        members = [[b"{"] * len(ids)]
        for name, column in zip(self.head.names, batch.fields, strict=True):
            key = _encode(name)
            members.append([cell and b"%b:%b," % (key, cell) for cell in json_cells(column)])
        texts = map(b"".join, zip(*members, _metadata_members(batch, ids), strict=True))
        return zip(map(len, ids), ids, texts, strict=True)


def json_cells(column: Column) -> list[bytes]:
    """Return the JSON of each cell, or nothing for one that is omitted."""
    texts = texts_of(column)
    tags = bytes(column.tags)
    cells = [b""] * len(tags)
    for tag in set(tags):
        rows = [row for row, row_tag in enumerate(tags) if row_tag == tag]
        for row, cell in zip(rows, _cells_with(tag, rows, column.numbers, texts), strict=True):
            cells[row] = cell
    return cells


def _cells_with(tag: int, rows: list[int], numbers: memoryview, texts: list[bytes]) -> list[bytes]:
    if tag in _CONSTANTS:
        return [_CONSTANTS[tag]] * len(rows)
    if tag == Tag.STRING:
        return [_encode(texts[row].decode()) for row in rows]
    if tag in (Tag.JSON, Tag.SPELLED):
        return [texts[row] for row in rows]
    values = numbers.cast("q") if tag == Tag.INTEGER else numbers.cast("d")
    form = b"%%.%df" % (tag - Tag.SHORTEST) if tag > Tag.SHORTEST else b"%a"
    return [form % values[row] for row in rows]


def texts_of(column: Column) -> list[bytes]:
    texts = bytes(column.texts)
    return [texts[start:end] for start, end in pairwise(column.offsets.cast("q"))]


def versions_of(batch: Batch, ids: list[str]) -> Iterator[tuple[bytes, str, int, int]]:
    """Yield the metadata, id, etag and ticks of each row. The metadata is empty if only the other three are new."""
    lines = zstd.decompress(batch.metadata).splitlines()
    steps = memoryview(zstd.decompress(batch.version_steps)).cast("q")
    return zip(lines, ids, accumulate(steps[::2]), accumulate(steps[1::2]), strict=True)


def _metadata_members(batch: Batch, ids: list[str]) -> Iterator[bytes]:
    """Yield the member `@metadata` of each row, with the brace that closes the row."""
    member = template = b""
    for line, id, etag, ticks in versions_of(batch, ids):
        if line:
            member = line[1:-2] + METADATA_END
            template = b""
            yield member
        else:
            template = template or _template_of(member)
            seconds, fraction = divmod(ticks, TICKS_PER_SECOND)
            yield template % (_encode(id), etag, time_text(seconds), fraction)


def _template_of(member: bytes) -> bytes:
    match = _METADATA.match(member.replace(b"%", b"%%"))
    assert match is not None, "the engine ends all metadata with these properties"
    return match[1] + b"%b" + match[2] + b"%d" + match[3] + b'%b.%07dZ"' + METADATA_END


@lru_cache(1)
def time_text(seconds: int) -> bytes:
    return (datetime.min + timedelta(seconds=seconds)).isoformat().encode()
