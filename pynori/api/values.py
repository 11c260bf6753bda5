"""Values of other libraries, and registered types, as those of JSON.

None of these libraries is imported here unless the program has given one of its values.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, KeysView, Mapping, ValuesView
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from pathlib import PurePath
from typing import Any, NamedTuple

import msgspec

MASKED = "**********"  # what pydantic writes in the place of a secret


class CustomType(NamedTuple):
    encode: Callable[[Any], Any]
    decode: Callable[[Any], Any]


CUSTOM_TYPES: dict[type, CustomType] = {}


def registered(kind: Any) -> CustomType | None:
    """How a class, or its nearest base, was registered."""
    bases = getattr(kind, "__mro__", ()) if CUSTOM_TYPES else ()
    return next((CUSTOM_TYPES[each] for each in bases if each in CUSTOM_TYPES), None)


def is_pydantic(model: type) -> bool:
    return hasattr(model, "model_validate_json")


def plain(value: Any) -> Any:
    """What msgspec can write, for a value that it cannot. Raises: TypeError."""
    if custom := registered(type(value)):
        return custom.encode(value)
    if is_pydantic(type(value)):
        return pydantic_members(value, set())
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, range | KeysView | ValuesView | deque):
        return list(value)
    name = type(value).__name__
    if isinstance(value, PurePath) or name == "Period":
        return str(value)
    if name in ("NaTType", "NAType"):  # the missing values of pandas
        return None
    if isinstance(value, datetime):
        return datetime.combine(value.date(), value.timetz())
    if isinstance(value, timedelta):
        return timedelta(value.days, value.seconds, value.microseconds)
    if hasattr(value, "tolist"):
        kind = getattr(getattr(value, "dtype", None), "kind", None)
        # Of moments and spans in nanoseconds, numpy would make bare numbers.
        return (value.astype(f"{kind}8[us]") if kind in ("M", "m") else value).tolist()
    if isinstance(value, int) or (isinstance(value, float) and abs(value) != float("inf")):
        return value.real  # of the base class
    raise TypeError(f"the type {name} is not supported. Convert the value, or use pynori.register_type().")


def pydantic_members(value: Any, excluded: set[str]) -> Any:
    """The JSON values of a pydantic model, without some fields."""
    options = {"by_alias": True, "round_trip": True, "exclude": excluded or None}
    return _mended(value.model_dump(mode="json", **options), value.model_dump(**options))


def _mended(dumped: Any, original: Any) -> Any:
    """The JSON values of a pydantic model, with decimals as numbers."""
    if isinstance(dumped, dict) and isinstance(original, dict) and len(dumped) == len(original):
        return dict(zip(dumped, map(_mended, dumped.values(), original.values()), strict=True))
    if isinstance(dumped, list) and isinstance(original, list | tuple) and len(dumped) == len(original):
        return list(map(_mended, dumped, original))
    if isinstance(dumped, list) and isinstance(original, set | frozenset):
        numbers = {str(each): each for each in original if isinstance(each, Decimal) and each.is_finite()}
        return [numbers.get(each, each) if isinstance(each, str) else each for each in dumped]
    if isinstance(original, Decimal) and original.is_finite() and dumped == str(original):
        return original
    if dumped == MASKED and hasattr(original, "get_secret_value"):
        raise TypeError(f"a {type(original).__name__} would be stored as {MASKED}. Give its field a serializer.")
    return dumped


def moment_of(value: Any) -> datetime | None:
    """The time that a string in ISO 8601 stands for, as queries read it: in UTC unless it says otherwise."""
    if not (isinstance(value, str) and value[4:5] == value[7:8] == "-"):
        return None
    try:
        moment = datetime.fromisoformat(value)
    except ValueError:
        return None
    return moment if moment.tzinfo else moment.replace(tzinfo=UTC)


to_json = msgspec.json.Encoder(enc_hook=plain, decimal_format="number").encode
