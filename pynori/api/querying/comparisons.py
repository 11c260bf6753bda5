"""`Comparison`, the condition that compares fields with each other or computes with them, as `P.a * 2 > P.b` does.

Its operands are *terms*: a `FieldPath`, a `Call`, a `Calculation` or a constant.

No index can decide it. The engine tests it on the candidates that the other conditions leave (`edit_plans.py`).

Its arithmetic is Python's own, and where that raises, the comparison is false. An update takes None for 0 in a sum,
but a condition does not, so that a delete never reaches a document because of a value that it lacks.
"""

from __future__ import annotations

import operator
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import date, timedelta
from decimal import Decimal
from itertools import pairwise
from typing import Any, ClassVar, Final, Literal, Protocol

from pynori.api.mapping import shapes
from pynori.api.querying.conditions import INCOMPARABLE, Condition, Confirmed, comparable, is_ordered
from pynori.api.querying.operands import OWN_TYPES, without_numpy
from pynori.api.querying.paths import LISTS, FieldPath, Step, is_size_of, member_of
from pynori.errors import InvalidArgument
from pynori.runtime.time.builtin import Builtin

Sign = Literal["==", "<", "<="]
_Values = dict[FieldPath, Any]  # one value for each field of a comparison
_TESTS: Final = {"==": operator.eq, "<": operator.lt, "<=": operator.le}
_OPERATORS: Final = {"+": operator.add, "-": operator.sub, "*": operator.mul, "/": operator.truediv}
_SEQUENCES: Final = (str, bytes, *LISTS)
_SOME_DAY: Final = date(2000, 1, 1)
_SAMPLES: Final[dict[Any, Any]] = {
    int: 1,
    float: 1.0,
    Decimal: Decimal(1),
    str: _SOME_DAY.isoformat(),
    Builtin.DATE: comparable(_SOME_DAY),
    Builtin.DATETIME: comparable(_SOME_DAY),
    timedelta: timedelta(1),
}


class _Function(Protocol):
    """What a comparison needs of the classes in `functions.py`."""

    _kind: ClassVar[type]

    def _apply(self, value: Any) -> Any: ...


@dataclass(frozen=True, eq=False)
class Call:
    function: _Function
    path: FieldPath


@dataclass(frozen=True, eq=False)
class Calculation:
    sign: str
    operands: Sequence[object]


class Comparison(Condition):
    """A chain such as `a <= b <= c` of fields, computed values and constants. Raises InvalidArgument."""

    __slots__ = ("_steps", "operands", "sign")

    def __init__(self, sign: Sign, *operands: object) -> None:
        self._steps = {path: path.steps[path.start :] for operand in operands for path in paths_in(operand)}
        is_untyped = all(path.is_untyped for path in self._steps)
        self.sign = sign
        self.operands = [_validate_constants(operand, is_untyped) for operand in operands]
        self._check_types()

    def _check_types(self) -> None:
        """Refuse a comparison that could never hold, by trying it on samples of the declared types."""
        if self.sign != "==" and any(operand is None for operand in self.operands):
            raise InvalidArgument(f"None has no order, got {self._shown()}. Use == or !=.")
        try:
            sorted(sample for sample in map(_sample_of, self.operands) if sample is not None)
        except TypeError as error:
            raise InvalidArgument(f"the types in {self._shown()} do not fit together: {error}") from None

    def _shown(self) -> str:
        return f" {self.sign} ".join(map(_show, self.operands))

    def _under(self, root: FieldPath) -> Condition:
        return Comparison(self.sign, *(_term_under(root, operand) for operand in self.operands))

    def _reads_items_of(self, path: FieldPath) -> bool:
        return all(own.start == len(path.steps) for own in self._steps)

    def _holds(self, record: Any, confirmed: Confirmed) -> bool:
        return any(map(self._accepts, _values_in(record, self._steps)))

    def _accepts(self, values: _Values) -> bool:
        test = _TESTS[self.sign]
        try:
            results = [_evaluate(operand, values) for operand in self.operands]
        except INCOMPARABLE:
            return False
        return all(is_ordered(test, first, second) for first, second in pairwise(results))


def _values_in(holder: Any, steps_left: Mapping[FieldPath, Sequence[Step]]) -> list[_Values]:
    """Return the combinations of values that some fields have. Those in one list take them from the same item."""
    is_list = isinstance(holder, LISTS)
    reached: _Values = {}
    deeper: dict[FieldPath, Sequence[Step]] = {}
    for path, steps in steps_left.items():
        if path.is_id:
            reached[path] = path.value_of(holder)
        elif not steps:
            reached[path] = path.as_held(holder)
        elif is_list and is_size_of(holder, steps[0]):
            reached[path] = len(holder)
        else:
            deeper[path] = steps
    if is_list and deeper:
        return [reached | values for item in holder for values in _values_in(item, deeper)]
    combinations = [reached]
    for name, step in {steps[0].attribute: steps[0] for steps in deeper.values()}.items():
        beyond = {path: steps[1:] for path, steps in deeper.items() if steps[0].attribute == name}
        choices = _values_in(member_of(holder, step), beyond)
        combinations = [values | choice for values in combinations for choice in choices]
    return combinations


def paths_in(term: object) -> Iterator[FieldPath]:
    if isinstance(term, FieldPath):
        yield term
    elif isinstance(term, Call):
        yield term.path
    elif isinstance(term, Calculation):
        for operand in term.operands:
            yield from paths_in(operand)


def _term_under(root: FieldPath, term: object) -> object:
    if isinstance(term, Calculation):
        return Calculation(term.sign, [_term_under(root, operand) for operand in term.operands])
    if isinstance(term, Call):
        return Call(term.function, term.path.under(root))
    return term.under(root) if isinstance(term, FieldPath) else term


def _show(term: object) -> str:
    if isinstance(term, Calculation):
        first, second = map(_show, term.operands)
        return f"({first} {term.sign} {second})"
    if isinstance(term, Call):
        return repr(term.function)
    return term.title if isinstance(term, FieldPath) else repr(term)


def _evaluate(term: object, values: _Values) -> Any:
    if isinstance(term, FieldPath):
        return values[term]
    if isinstance(term, Call):
        return apply_function(term.function, values[term.path])
    if isinstance(term, Calculation):
        return _calculate(term.sign, *(_evaluate(operand, values) for operand in term.operands))
    return term


def apply_function(function: _Function, value: Any) -> Any:
    """Return a function of a value, or None for None. A pydantic root model stands for its content."""
    while getattr(value, "__pydantic_root_model__", False):
        value = value.root
    return None if value is None else function._apply(value)


def _calculate(sign: str, first: Any, second: Any) -> Any:
    if sign == "*" and (isinstance(first, _SEQUENCES) or isinstance(second, _SEQUENCES)):
        raise TypeError("* does not repeat a string or a list")  # A stray string beside 10**12 would fill the memory.
    return _OPERATORS[sign](first, second)


def _validate_constants(term: object, is_untyped: bool) -> object:
    """Return a term with Python's numbers in place of NumPy's. Raises InvalidArgument."""
    if isinstance(term, Calculation):
        return Calculation(term.sign, [_validate_constants(operand, is_untyped) for operand in term.operands])
    if isinstance(term, FieldPath | Call):
        return term
    if isinstance(term, (Condition, *LISTS)):
        raise InvalidArgument(f"a comparison expects fields and single values, got {term!r:.60}")
    constant = without_numpy(term)
    if is_untyped and not isinstance(constant, (*OWN_TYPES, float)):
        raise InvalidArgument(
            f"fields without a type compute only with strings, ints and floats, got {constant!r:.60}. "
            "Open the collection with a class."
        )
    return constant


def _sample_of(term: object) -> Any:
    """Return a value of a term's type, or None if that is not known. Raises TypeError."""
    if isinstance(term, FieldPath):
        return [] if term.is_list else _SAMPLES.get(shapes.origin_of(shapes.sole(term.kind)))
    if isinstance(term, Call):
        if (argument := _sample_of(term.path)) is not None:
            term.function._apply(argument)
        return _SAMPLES[term.function._kind]
    if not isinstance(term, Calculation):
        return _SAMPLES.get(type(term))
    first, second = map(_sample_of, term.operands)
    if first is None or second is None or isinstance(first, list):  # Sets and lists have different operators.
        return None
    return _sample_of(_calculate(term.sign, first, second))
