"""Compares numbers that have more digits than an index keeps: integers beyond 64 bits, and long decimals.

The index holds such a *long number* as the nearest double. Its verdict is right for all entries except those within one
step of that double. For these, the documents are read, and the exact digits at the field's path are compared. If a
document has no such number there, as with a computed field, the index's verdict stands.

An index also treats different spellings of a timestamp or a duration as equal. Within `verbatim()`, the documents are
likewise read to check that the spelling is that of the condition.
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
from pynori.rql.ast import Between, Comparison, Expression, In, Literal, Parameter, Path
from pynori.runtime.scheduling import jobs

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import IndexSnapshot

Terms = Comparison | Between | In
OPERATORS: Final[dict[str, Callable[[Any, Any], bool]]] = {
    "=": operator.eq, "!=": operator.eq, "<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge,
}  # fmt: skip
_FLOAT_DIGITS: Final = 17  # A literal with up to this many digits may just be a printed double.
_decode = msgspec.json.Decoder(float_hook=Decimal).decode


def written_number(node: Expression) -> int | Decimal | None:
    """Return the exact value of a literal whose digits do not fit the float that the parser made, or else None."""
    if not isinstance(node, Literal) or not node.digits:
        return None
    if node.digits.lstrip("-").isdecimal():
        return int(node.digits)
    is_long = "e" not in node.digits.lower() and len(node.digits.replace(".", "").strip("-0")) > _FLOAT_DIGITS
    return Decimal(node.digits) if is_long else None


def long_numbers(node: Terms, values: Values) -> list[Decimal]:
    """Return the long numbers among a condition's values. A string counts as one only in a test for equality."""
    takes_strings = isinstance(node, In) or (isinstance(node, Comparison) and node.operator in ("=", "!="))
    operands = (value for value in _operands(node, values) if takes_strings or not isinstance(value, str))
    return [value for value in map(long_number, operands) if value is not None and math.isfinite(value)]


def _operands(node: Terms, values: Values) -> list[Any]:
    """Return the values with which a condition compares its field, with exact digits where they are known."""
    if isinstance(node, Comparison):
        operands = [(node.right, [values.scalar(node.right)])]
    elif isinstance(node, Between):
        operands = [(operand, [values.scalar(operand)]) for operand in (node.low, node.high)]
    else:
        operands = [(operand, values.scalars((operand,))) for operand in node.options]
    return [value for operand, scalars in operands for value in _with_digits(operand, scalars, values)]


def _with_digits(node: Expression, scalars: list[Any], values: Values) -> list[Any]:
    """Return an operand's values, with rounded numbers replaced by the exact ones that the client wrote."""
    if values.exact_numbers and isinstance(node, Parameter) and node.name in values.written:
        written = _flatten(_decode(values.written[node.name]))
        return [
            written_value if isinstance(written_value, Decimal) else decoded_value
            for written_value, decoded_value in zip(written, scalars, strict=True)
        ]
    return scalars if (number := written_number(node)) is None else [number]


class Digits:
    """Corrects what an index has found for conditions with long numbers."""

    def __init__(self, snapshot: IndexSnapshot, documents: DocumentSnapshot, values: Values) -> None:
        self._snapshot = snapshot
        self._documents = documents
        self._values = values

    def corrected(
        self, found: Matches, node: Terms, numbers: Sequence[Decimal], field: int, path: Path, within: Matches | None
    ) -> Matches:
        """Return the entries of `within` that fulfil a condition when exact digits are compared.

        `found` is the index's result for the condition, and `numbers` are the condition's long numbers.
        """
        neighbourhoods = [
            (math.nextafter(float(number), -math.inf), math.nextafter(float(number), math.inf)) for number in numbers
        ]
        near = Matches.union_all([self._snapshot.range(field, *ends, within=within) for ends in neighbourhoods])
        holds = _test_of(node, _operands(node, self._values))
        entries_by_verdict: dict[bool, list[int]] = {True: [], False: []}
        for entry, id in jobs.checked(zip(near, self._snapshot.documents(near), strict=True)):
            stored = self._values_at(id, path)
            indexed = self._snapshot.values(Matches.of([entry]), field)[0]
            if stored and _rounded(stored) == _rounded(indexed):  # otherwise the map has computed the field
                entries_by_verdict[holds(stored)].append(entry)
        return found.minus(Matches.of(entries_by_verdict[False])).union(Matches.of(entries_by_verdict[True]))

    def verbatim(self, found: Matches, node: Terms, path: Path) -> Matches:
        """Remove from `found` the entries whose documents spell the value differently from the condition."""
        wanted = _operands(node, self._values)
        spelled_otherwise = [
            entry
            for entry, id in jobs.checked(zip(found, self._snapshot.documents(found), strict=True))
            if (stored := self._values_at(id, path))
            and all(isinstance(value, str) and value not in wanted for value in stored)
        ]
        return found.minus(Matches.of(spelled_otherwise))

    def _values_at(self, id: str, path: Path) -> list[Any]:
        document = self._documents.get(id)
        fields = {} if document is None else fields_of(document.json)
        text = cut(fields, path.names) or cut(fields, path.parts) or cut(fields, path.text.split("_"))
        return [] if text is None else list(_flatten(_decode(text)))


def _test_of(node: Terms, operands: list[Any]) -> Callable[[list[Any]], bool]:
    """Return a function that tests the exact values of one entry against the condition."""
    exact = [long_number(value) or (Decimal(repr(value)) if isinstance(value, float) else value) for value in operands]
    if isinstance(node, Between):
        low, high = (
            value if _is_number(value) else end for value, end in zip(exact, (-math.inf, math.inf), strict=True)
        )
        return lambda stored: any(_is_number(value) and low <= value <= high for value in stored)
    if isinstance(node, In):
        join = all if node.every else any
        return lambda stored: join(
            exact_option in stored or option in stored for exact_option, option in zip(exact, operands, strict=True)
        )
    compare, is_negated = OPERATORS[node.operator], node.operator == "!="
    return lambda stored: (
        is_negated
        != any(
            compare(value, exact[0]) if _is_number(value) else compare is operator.eq and value == operands[0]
            for value in stored
        )
    )


def _is_number(value: object) -> bool:
    return isinstance(value, int | float | Decimal) and not isinstance(value, bool)


def _rounded(values: Sequence[Any]) -> set[float]:
    return {float(Decimal(value)) for value in values if _is_number(value)}


def _flatten(value: Any) -> Iterator[Any]:
    if isinstance(value, list):
        for item in value:
            yield from _flatten(item)
    else:
        yield value
