"""Explains the place of each result, for `include explanations()`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from pynori.queries import memory
from pynori.queries.options import Options
from pynori.queries.values import Values
from pynori.rql.ast import Query, included

if TYPE_CHECKING:
    from pynori.queries.match.rows import Row


class Explanations:
    """Gathers the reason for each result's place: `{id or group key: [texts]}`."""

    __slots__ = ("_group_key", "found")

    def __init__(self, group_key: str | None) -> None:
        self._group_key = group_key
        self.found: dict[str, list[str]] = {}

    def add(self, row: Row) -> None:
        key = row.id
        if self._group_key is not None:
            values = row.values_at(self._group_key)
            key = str(values[0]) if values else key
        memory.hold(3 * memory.VALUE_SIZE_BYTES)  # key, list and reason
        self.found.setdefault(key, []).append(_reason(row))


def _reason(row: Row) -> str:
    if row.score is not None:
        return f"{row.score:.6g} = score: the sum of the BM25 weights of the words found, and of vectors' likeness"
    if row.distance is not None:
        return f"{row.distance:.6g} = distance to the point that the query orders by"
    return "1 = fulfils every condition; nothing in the query ranks the results"


def explanations_of(query: Query, values: Values) -> Explanations | None:
    """Explanations, if the query includes them. Raises InvalidQuery."""
    calls = included(query, "explanations")
    if not calls:
        return None
    arguments = calls[0].arguments
    return Explanations(Options(values.of(arguments[0]) if arguments else None, "explanations()").text("GroupKey"))
