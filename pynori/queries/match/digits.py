"""Compares numbers that have more digits than an index keeps: integers beyond 64 bits, and long decimals in strings.

The index holds such a number as the nearest double. It decides for all entries but those within one step of that
double. Their documents are read, and the digits at the field's path decide. An entry whose document has no such number
there, as in a computed field, keeps the verdict of the index.
"""

from __future__ import annotations

import math
import operator
from collections.abc import Callable, Iterator, Sequence
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final

import msgspec
from pynori_core.index import Matches

from pynori.queries.json_text import cut, fields_of
from pynori.queries.match.written import long_number
from pynori.queries.values import Values
from pynori.rql.ast import Between, Comparison, Expression, In, Literal, Path
from pynori.runtime.scheduling import jobs

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import IndexSnapshot

Terms = Comparison | Between | In
OPERATORS: Final[dict[str, Callable[[Any, Any], bool]]] = {
    "=": operator.eq, "!=": operator.eq, "<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge,
}  # fmt: skip
_decode = msgspec.json.Decoder(float_hook=Decimal).decode


def written_integer(node: Expression) -> int | None:
    """The integer of a literal that is too great for 64 bits, which the parser reads as a float."""
    return int(node.digits) if isinstance(node, Literal) and node.digits.lstrip("-").isdecimal() else None


def long_numbers(node: Terms, values: Values) -> list[Decimal]:
    """Those among the values of a condition. A string is a number only where it is tested for equality."""
    takes_strings = isinstance(node, In) or (isinstance(node, Comparison) and node.operator in ("=", "!="))
    given = (each for each in _operands(node, values) if takes_strings or not isinstance(each, str))
    return [each for each in map(long_number, given) if each is not None and math.isfinite(each)]


def _operands(node: Terms, values: Values) -> list[Any]:
    if isinstance(node, Comparison):
        return [written_integer(node.right) or values.scalar(node.right)]
    if isinstance(node, Between):
        return [written_integer(each) or values.scalar(each) for each in (node.low, node.high)]
    return [written_integer(each) or value for each in node.options for value in values.scalars((each,))]


class Digits:
    """Corrects what an index has found for conditions with long numbers."""

    def __init__(self, snapshot: IndexSnapshot, documents: DocumentSnapshot, values: Values) -> None:
        self._snapshot = snapshot
        self._documents = documents
        self._values = values

    def corrected(
        self, found: Matches, node: Terms, numbers: Sequence[Decimal], field: int, path: Path, within: Matches | None
    ) -> Matches:
        """The entries of `within` that fulfil a condition. found: as the index has it. numbers: its long ones."""
        steps = [(math.nextafter(float(each), -math.inf), math.nextafter(float(each), math.inf)) for each in numbers]
        near = Matches.union_all([self._snapshot.range(field, *ends, within=within) for ends in steps])
        holds = _test_of(node, _operands(node, self._values))
        decided: dict[bool, list[int]] = {True: [], False: []}
        for entry, id in jobs.checked(zip(near, self._snapshot.documents(near), strict=True)):
            stored = self._values_at(id, path)
            indexed = self._snapshot.values(Matches.of([entry]), field)[0]
            if stored and _rounded(stored) == _rounded(indexed):
                decided[holds(stored)].append(entry)
        return found.minus(Matches.of(decided[False])).union(Matches.of(decided[True]))

    def _values_at(self, id: str, path: Path) -> list[Any]:
        document = self._documents.get(id)
        fields = {} if document is None else fields_of(document.json)
        text = cut(fields, path.names) or cut(fields, path.parts) or cut(fields, path.text.split("_"))
        return [] if text is None else list(_flat(_decode(text)))


def _test_of(node: Terms, operands: list[Any]) -> Callable[[list[Any]], bool]:
    """What tells whether the values of an entry fulfil the condition."""
    exact = [long_number(each) or (Decimal(repr(each)) if isinstance(each, float) else each) for each in operands]
    if isinstance(node, Between):
        low, high = (each if _is_number(each) else end for each, end in zip(exact, (-math.inf, math.inf), strict=True))
        return lambda stored: any(_is_number(each) and low <= each <= high for each in stored)
    if isinstance(node, In):
        join = all if node.every else any
        return lambda stored: join(one in stored or other in stored for one, other in zip(exact, operands, strict=True))
    compare, is_negated = OPERATORS[node.operator], node.operator == "!="
    return lambda stored: (
        is_negated
        != any(
            compare(each, exact[0]) if _is_number(each) else compare is operator.eq and each == operands[0]
            for each in stored
        )
    )


def _is_number(value: object) -> bool:
    return isinstance(value, int | float | Decimal) and not isinstance(value, bool)


def _rounded(values: Sequence[Any]) -> set[float]:
    return {float(Decimal(each)) for each in values if _is_number(each)}


def _flat(value: Any) -> Iterator[Any]:
    if isinstance(value, list):
        for each in value:
            yield from _flat(each)
    else:
        yield value
