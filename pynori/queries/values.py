"""Resolves the values of a query: literals, parameters, and functions that give a value.

Where several values are allowed, an array parameter stands for its items. Values are None, bool, int, float and str.
An object stands for its JSON, as in an index. Only the options of functions stay lists and objects.
"""

from __future__ import annotations

import calendar
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any, Final

import msgspec

from pynori.errors import InvalidQuery
from pynori.rql.ast import Call, Expression, Literal, Parameter, Path
from pynori.rql.functions import Role, refused

Scalar = None | bool | int | float | str
CompareExchange = Callable[[str], dict[str, Any] | None]  # looks up a compare-exchange value by its key
UNUSED_TIME: Final = datetime.min.replace(tzinfo=UTC)  # given as the present time to what never reads it
_UNITS: Final = ("y|years?", "mo|months?", "d|days?", "h|hours?", "m|min|minutes?", "s|sec|seconds?")
_OFFSET: Final = re.compile(
    r"\s*+([+-]?)\s*+" + "".join(rf"(?:(\d{{1,10}})\s*+(?:{unit})\s*+)?" for unit in _UNITS), re.IGNORECASE | re.ASCII
)


class Values(msgspec.Struct, frozen=True):
    """Resolves the values of one query.

    now: the time of the query.
    compare_exchange: returns the value with a key as clients read it, with "Key", "Index" and "Value", or None.
    written, exact_numbers: as in QueryRequest.
    """

    parameters: Mapping[str, Any]
    now: datetime
    compare_exchange: CompareExchange = lambda key: None
    written: Mapping[str, msgspec.Raw] = msgspec.field(default_factory=dict)
    exact_numbers: bool = False

    def of(self, expression: Expression) -> Any:
        """The value of a literal, a parameter or a call that gives one. Raises InvalidQuery for anything else."""
        if isinstance(expression, Literal):
            return expression.value
        if isinstance(expression, Parameter):
            if expression.name not in self.parameters:
                raise InvalidQuery(f"the query uses the parameter ${expression.name}, which was not given")
            return self.parameters[expression.name]
        if isinstance(expression, Call):
            return self._of_call(expression)
        if isinstance(expression, Path) and expression.quoted:
            return expression.text
        raise InvalidQuery(f"expected a value at position {getattr(expression, 'position', 0)}")

    def json_of(self, expression: Expression) -> bytes:
        """Return the value of an expression as JSON, in which the numbers of a parameter keep all their digits."""
        written = self.written.get(expression.name) if isinstance(expression, Parameter) else None
        return msgspec.json.encode(self.of(expression) if written is None else written)

    def scalar(self, expression: Expression) -> Scalar:
        """One value that a field can be compared with."""
        value = self.of(expression)
        if isinstance(value, list) and len(value) == 1:
            value = value[0]
        return check_scalar(value)

    def scalars(self, expressions: Sequence[Expression]) -> list[Scalar]:
        """Several values. Arrays among them give their items, nested ones too."""
        scalars: list[Scalar] = []
        pending = [self.of(expression) for expression in reversed(expressions)]
        while pending:
            value = pending.pop()
            if isinstance(value, list):
                pending.extend(reversed(value))
            else:
                scalars.append(check_scalar(value))
        return scalars

    def text(self, expression: Expression, what: str) -> str:
        value = self.of(expression)
        if not isinstance(value, str):
            raise InvalidQuery(f"{what} must be a string, got {value!r}")
        return value

    def number(self, expression: Expression, what: str) -> float:
        value = self.of(expression)
        if isinstance(value, bool) or not isinstance(value, int | float):
            raise InvalidQuery(f"{what} must be a number, got {value!r}")
        if isinstance(value, int) and abs(value) > sys.float_info.max:
            raise InvalidQuery(f"{what} must be within the range of a double")
        return value

    def count(self, expression: Expression, what: str) -> int | None:
        """Return a value that must be a non-negative integer, as in `limit`, or None for null."""
        value = self.of(expression)
        if value is None:
            return None
        if isinstance(value, bool) or not isinstance(value, int) or value < 0:
            raise InvalidQuery(f"{what} must be a non-negative integer, got {value!r}")
        return value

    def _of_call(self, call: Call) -> Any:
        evaluate = FUNCTIONS.get(call.name)
        if evaluate is None:
            raise refused(call.name, Role.VALUE)
        return evaluate(self, call)

    def _now(self, call: Call) -> str:
        if not call.arguments:
            return _wire_text(self.now)
        return _wire_text(_shifted(self.now, self.text(call.arguments[0], "the offset of now()")))

    def _today(self, call: Call) -> str:
        return _wire_text(self.now.replace(hour=0, minute=0, second=0, microsecond=0))

    def _compare_exchange_object(self, call: Call) -> Any:
        stored = self.compare_exchange(self.text(call.arguments[0], "the key of cmpxchg()"))
        return None if stored is None else stored["Value"].get("Object")


# The method that evaluates each function which gives a value.
FUNCTIONS: Final[dict[str, Callable[[Values, Call], Any]]] = {
    "now": Values._now,
    "today": Values._today,
    "cmpxchg": Values._compare_exchange_object,
}


def check_scalar(value: Any) -> Scalar:
    if value is None or isinstance(value, bool | int | float | str):
        return value
    if isinstance(value, dict):
        return msgspec.json.encode(value).decode()
    raise InvalidQuery("a field cannot be compared with an array. Use `in` to compare it with several values.")


def _shifted(now: datetime, offset: str) -> datetime:
    """The timestamp at an offset such as `-1d12h`, rounded down to the smallest unit that the offset names."""
    match = _OFFSET.fullmatch(offset)
    if match is None or (match.lastindex or 0) < 2:
        raise InvalidQuery(
            f"the offset of now() must be like '-7d' or '+1y6mo' (y, mo, d, h, m, s in order), got {offset!r:.80}"
        )
    sign = -1 if match[1] == "-" else 1
    years, months, days, hours, minutes, seconds = (sign * int(digits or 0) for digits in match.groups()[1:])
    now = now.astimezone(UTC)
    year, month = divmod((now.year + years) * 12 + now.month - 1 + months, 12)
    try:
        time = now.replace(year, month + 1, min(now.day, calendar.monthrange(year, month + 1)[1]))
        time += timedelta(days=days, hours=hours, minutes=minutes, seconds=seconds)
    except ValueError, OverflowError:
        raise InvalidQuery(f"now({offset!r:.80}) is outside the years 1 to 9999") from None
    # Keep the fields down to the smallest unit that was named, and reset the finer ones. Group 1 is the sign.
    kept_field_count = (match.lastindex or 0) - 1
    year, month, day, hour, minute, second = (
        *time.timetuple()[:kept_field_count],
        *(1, 1, 1, 0, 0, 0)[kept_field_count:],
    )
    return datetime(year, month, day, hour, minute, second, tzinfo=UTC)


def _wire_text(moment: datetime) -> str:
    return moment.astimezone(UTC).replace(tzinfo=None).isoformat(timespec="microseconds") + "0Z"
