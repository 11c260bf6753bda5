"""Functions of fields, such as `Month(P.placed)`, and how a grouping computes them and arithmetic in Python.

An expression is computed where the paths of its fields part. So `P.lines.price * P.lines.units` has one value for each
line, and a grouping can treat it as a further field of the lines.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Iterator
from copy import copy
from datetime import date, timedelta
from decimal import Decimal
from typing import Any, ClassVar

from pynori.api.computed import SIGNS, Applied, Computed
from pynori.api.mapping import shapes
from pynori.api.querying.comparisons import Call, apply_function
from pynori.api.querying.fields import Field, as_field, path_of
from pynori.api.querying.paths import LISTS, FieldPath, Step, member_of
from pynori.documents.scan_plans import LENGTH_MAX
from pynori.errors import InvalidArgument
from pynori.runtime.time.builtin import Builtin
from pynori.runtime.time.timestamps import parse_timestamp


class Function(Computed):
    """A function of one field. It is None if the field is."""

    _kind: ClassVar[type] = int  # of its results

    def __init__(self, field: Field) -> None:
        as_field(field)._refuse_order()
        self._field = field

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._field!r})"

    @abstractmethod
    def _apply(self, value: Any) -> Any: ...

    def _of(self, value: Any) -> Any:
        try:
            return apply_function(self, value)
        except (TypeError, ValueError) as error:
            raise InvalidArgument(f"{self!r} cannot be computed from {value!r:.60}") from error

    def _compute(self, record: Any) -> Any:
        return self._of(self._field._compute(record))

    def _term(self) -> Call:
        return Call(self, self._field._path)

    def _under(self, root: FieldPath) -> Computed:
        moved = copy(self)
        moved._field = self._field._under(root)
        return moved


class TimePart(Function):
    _part: ClassVar[str]

    def _apply(self, value: Any) -> Any:
        return getattr(value if isinstance(value, date) else parse_timestamp(value), self._part, 0)


class Year(TimePart):
    """`Year(P.placed)` is the year of a date, a datetime or an ISO 8601 string, in its own time zone."""

    _part = "year"


class Month(TimePart):
    """`Month(P.placed)` is the month, from 1 to 12. See `Year`."""

    _part = "month"


class Day(TimePart):
    """`Day(P.placed)` is the day of the month. See `Year`."""

    _part = "day"


class Hour(TimePart):
    """`Hour(P.placed)` is the hour, which is 0 for a date. See `Year`."""

    _part = "hour"


class Length(Function):
    """`Length(P.lines)` is the `len` of a string, a list or a dict."""

    def _apply(self, value: Any) -> Any:
        return len(value)


class Substring(Function):
    """`Substring(P.code, 0, 2)` has up to `length` characters of a string, from the position `start` on."""

    _kind = str

    def __init__(self, field: Field, start: int, length: int | None = None) -> None:
        super().__init__(field)
        self._start = start
        self._length = LENGTH_MAX if length is None else length
        if not all(type(number) is int and 0 <= number <= LENGTH_MAX for number in (start, self._length)):
            raise InvalidArgument(f"start and length must be from 0 to {LENGTH_MAX}, got {start!r} and {length!r}")

    def _apply(self, value: Any) -> Any:
        return str.__getitem__(value, slice(self._start, self._start + self._length))


class ComputedStep(Step):
    """The last step of a `ComputedPath`."""

    compute: Callable[[Any], Any]  # takes the holder


class ComputedPath:
    """An expression, with what a grouping uses of a `FieldPath`. `holder_steps` are those that all its fields share."""

    def __init__(self, expression: Computed, root: FieldPath) -> None:
        self.expression = expression._under(root)
        self.paths = [path_of(field, root) for field in _fields_in(self.expression)]
        self.title = repr(expression)
        self.kind = _kind_of(self.expression)
        self.types = frozenset([self.kind])
        self.holder_steps = self.paths[0].steps[:-1]
        while any(path.steps[:-1][: len(self.holder_steps)] != self.holder_steps for path in self.paths):
            self.holder_steps = self.holder_steps[:-1]
        last = ComputedStep(f"({id(self)})", "", "")
        last.compute = lambda holder: self._compute(self.expression, holder)
        self.steps = (*self.holder_steps, last)

    def _compute(self, node: object, holder: Any) -> Any:
        if isinstance(node, Field):
            return self._read(node._path, holder)
        if isinstance(node, Function):
            return node._of(self._read(node._field._path, holder))
        if not isinstance(node, Applied):
            return node
        first, second = (self._compute(operand, holder) for operand in node._operands)
        if first is None or second is None or (node._sign == "/" and second == 0):
            return None
        result = node._of(first, second)
        return Decimal(result) if self.kind is Decimal and type(result) is int and node is self.expression else result

    def _read(self, path: FieldPath, holder: Any) -> Any:
        if path.is_id:
            return path.value_of(holder)
        for step in path.steps[len(self.holder_steps) :]:
            if isinstance(holder, LISTS):
                raise InvalidArgument(f"all fields of {self.title} must be in the items of the same list, or in none")
            holder = member_of(holder, step)
        return holder


Column = FieldPath | ComputedPath


def column_of(value: object, root: FieldPath) -> Column:
    """Return the path of a field or an expression in the documents at `root`. Raises InvalidArgument."""
    return ComputedPath(value, root) if isinstance(value, Applied | Function) else path_of(value, root)


def _fields_in(node: object) -> Iterator[Field]:
    if isinstance(node, Applied) and node._sign in SIGNS:
        for operand in node._operands:
            yield from _fields_in(operand)
    elif isinstance(node, Function):
        yield node._field
    elif isinstance(node, Computed):
        yield as_field(node)


def _kind_of(node: object) -> Any:
    """Return the type of an expression's values, or Any if it is not known."""
    if isinstance(node, Field):
        return shapes.sole(node._path.kind)
    if isinstance(node, Function):
        return node._kind
    if not isinstance(node, Applied):
        return type(node)
    kinds = list(map(_kind_of, node._operands))
    if node._sign == "-" and kinds in ([Builtin.DATE] * 2, [Builtin.DATETIME] * 2):
        return timedelta
    if kinds == [int, int]:
        return float if node._sign == "/" else int
    return next((wide for wide in (float, Decimal) if all(kind in (int, wide) for kind in kinds)), Any)
