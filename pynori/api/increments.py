"""Validates the amounts of an increment, and adds them in this process, where decimals stay exact."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from decimal import Decimal
from typing import Any, Final

import msgspec

from pynori.api.document import Members
from pynori.api.mapping import shapes
from pynori.api.models import Model
from pynori.errors import InvalidArgument

_AMOUNT_TYPES: Final[dict[Any, tuple[type[Any], ...]]] = {
    int: (int,),
    float: (int, float),
    Decimal: (int, Decimal),
    Any: (int, float, Decimal),
}
_FLOAT_DIGITS_MAX = 17
decode_exactly = msgspec.json.Decoder(float_hook=Decimal).decode


def check_amounts(model: Model[Any], amounts: Mapping[str, Any]) -> None:
    """Raise InvalidArgument unless each amount is a finite number that suits the type of its field."""
    for name, amount in amounts.items():
        allowed = _AMOUNT_TYPES.get(shapes.sole(model.field(name).kind), ())
        if not isinstance(amount, allowed) or isinstance(amount, bool) or not math.isfinite(amount):
            raise InvalidArgument(f"increment() needs a numeric field and an amount of its type, got {name}={amount!r}")


def add_amounts(value: Any, amounts: Mapping[str, Any]) -> dict[str, Any]:
    """Return the new values of some fields of an object or a dict, without changing it."""
    sums = {}
    for name, amount in amounts.items():
        held: Any = value.get(name) if isinstance(value, dict) else getattr(value, name, None)
        held = held or 0
        if type(held) not in (int, float, Decimal):
            raise InvalidArgument(f"increment() needs a number in '{name}', got {held!r:.60}")
        is_decimal = isinstance(held, Decimal) or isinstance(amount, Decimal)
        sums[name] = Decimal(str(held)) + Decimal(str(amount)) if is_decimal else held + amount
    return sums


def has_long_number(members: Members, names: Iterable[str]) -> bool:
    """Return whether one of some properties is a fraction with more digits than any float is written with."""
    values = (decode_exactly(members[name]) for name in names if name in members)
    return any(isinstance(value, Decimal) and len(value.as_tuple().digits) > _FLOAT_DIGITS_MAX for value in values)
