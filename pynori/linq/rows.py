"""Runs a compiled C# map-reduce index: the maps produce rows, and the reduce combines the rows of a group.

A *row* is a binary document with the fields of the maps. Its *key* is canonical JSON, so equal keys have equal bytes.
Reducing rows gives a row again, so a group can be reduced in parts and in any order.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec
from pynori_core.base import ExpressionError
from pynori_core.documents import DocumentSnapshot
from pynori_core.encoding import Document

from pynori.errors import CompilationError
from pynori.linq.lower import MapDefinition, ReduceDefinition
from pynori.linq.values import COUNT_FIELD

Row = tuple[bytes, bytes]  # key, row


def check_shape(maps: Sequence[MapDefinition], reduce: ReduceDefinition | None) -> None:
    """Check that all maps and the reduce have the same fields. Raises: CompilationError, naming the difference."""
    wanted = set(maps[0].fields)
    for number, fields in enumerate([map_.fields for map_ in maps[1:]], 2):
        if set(fields) != wanted:
            difference = ", ".join(sorted(set(fields) ^ wanted))
            raise CompilationError(f"Map functions need the same fields; the first and number {number} differ in "
                                   f"{difference}", "Maps")  # fmt: skip
    if reduce is not None and set(reduce.fields) != wanted:
        difference = ", ".join(sorted(set(reduce.fields) ^ wanted))
        raise CompilationError(f"Map and reduce need the same fields; they differ in {difference}", "Reduce")


class MapReduce:
    """The reduce of one index over rows of its maps. May be used by several threads."""

    def __init__(self, reduce: ReduceDefinition) -> None:
        self._reduce = reduce

    def rows(
        self,
        map_: MapDefinition,
        document: Document,
        id: str,
        last_modified: int,
        snapshot: DocumentSnapshot | None,
        references: list[tuple[str, str | None]] | None = None,
    ) -> list[Row]:
        """Run a map on one document, and return its rows with their keys. Raises: ExpressionError."""
        mapped_rows = map_.program.documents(
            document, id=id, last_modified=last_modified, snapshot=snapshot, references=references
        )
        return [(self.key(row), row) for row in mapped_rows]

    def key(self, row: bytes) -> bytes:
        """The key of a row as canonical JSON. Raises: ExpressionError."""
        value = self._reduce.key_program.value(Document.from_bytes(row))
        return msgspec.json.encode(_canonical(value), order="sorted")

    def reduce(self, jobs: list[tuple[bytes, list[bytes]]]) -> list[bytes | BaseException]:
        """Reduce each pair of a key and its rows to one row. An error is returned in place of that row."""
        return [self._reduced(rows) for _, rows in jobs]

    def _reduced(self, rows: list[bytes]) -> bytes | BaseException:
        try:
            results = self._reduce.partial.documents([Document.from_bytes(row) for row in rows])
        except ExpressionError as error:
            return error
        if len(results) != 1:
            return ExpressionError(
                f"the reduce must return one entry per group, got {len(results)}. Keep the fields of the key."
            )
        return results[0]

    def entry(self, row: bytes) -> dict[str, Any]:
        """Return the fields of a fully reduced row. For a reduce that keeps its rows, the only one is RESULTS_FIELD."""
        if self._reduce.keeps_rows:
            (row,) = self._reduce.program.documents([Document.from_bytes(row)])
        fields: dict[str, Any] = Document.from_bytes(row).to_python()
        fields.pop(COUNT_FIELD, None)
        return fields


def _canonical(value: Any) -> Any:
    """Convert whole doubles to integers at any depth, so that 1.0 and 1 fall into the same group."""
    if isinstance(value, float) and value.is_integer() and abs(value) < 1 << 63:
        return int(value)
    if isinstance(value, dict):
        return {name: _canonical(item) for name, item in value.items()}
    return [_canonical(item) for item in value] if isinstance(value, list) else value
