"""Defines `to_json`, the API's JSON encoder, and converts the values that msgspec cannot encode by itself.

These are the types that the user has registered, and the values of other libraries, such as pydantic, NumPy and pandas.
They are recognized by their attributes and their names, so that none of those libraries has to be imported here.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, KeysView, Mapping, ValuesView
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import PurePath
from typing import Any, NamedTuple

import msgspec

from pynori.documents.precise_times import numpy_times, with_nanoseconds
from pynori.runtime.time.builtin import builtin_time
from pynori.runtime.time.timestamps import parse_timestamp

MASKED = "**********"  # what pydantic writes in the place of a secret


class CustomType(NamedTuple):
    encode: Callable[[Any], Any]
    decode: Callable[[Any], Any]


class StoredFloat(float):
    """A float that is encoded as the `text` from which it was read. Arithmetic gives plain floats."""

    __slots__ = ("text",)
    text: str

    def __repr__(self) -> str:
        return self.text  # pydantic, among others, makes a Decimal from the string of a float.


def _read_float(text: str) -> float:
    value = float(text)
    if repr(value) == text and "e" not in text:  # The encoder spells exponents otherwise than `repr`.
        return value
    stored = StoredFloat(value)
    stored.text = text
    return stored


decode_with_texts = msgspec.json.Decoder(float_hook=_read_float).decode


CUSTOM_TYPES: dict[type, CustomType] = {}


def registered(kind: Any) -> CustomType | None:
    """Return the conversion that is registered for a class or for its nearest base, or None."""
    bases = getattr(kind, "__mro__", ()) if CUSTOM_TYPES else ()
    return next((CUSTOM_TYPES[each] for each in bases if each in CUSTOM_TYPES), None)


def is_pydantic(model: type) -> bool:
    return hasattr(model, "model_validate_json")


def plain(value: Any) -> Any:
    """Convert a value that msgspec cannot encode to one that it can. Raises TypeError if its type is not supported."""
    if type(value) is StoredFloat:
        return msgspec.Raw(value.text)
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
    if isinstance(value, date):
        coarse: Any = builtin_time(value)
        return with_nanoseconds(coarse, getattr(value, "nanosecond", 0))
    if isinstance(value, timedelta):
        coarse = timedelta(value.days, value.seconds, value.microseconds)
        return with_nanoseconds(coarse, getattr(value, "nanoseconds", 0))
    if hasattr(value, "tolist"):
        has_times = getattr(getattr(value, "dtype", None), "kind", None) in ("M", "m")
        # NumPy would turn timestamps and durations in nanoseconds into plain numbers.
        return numpy_times(value) if has_times and hasattr(value, "tobytes") else value.tolist()
    if isinstance(value, int) or (isinstance(value, float) and abs(value) != float("inf")):
        return value.real  # This turns a subclass into a plain int or float.
    raise TypeError(f"the type {name} is not supported. Convert the value, or use pynori.register_type().")


def pydantic_members(value: Any, excluded: set[str]) -> Any:
    """Return a pydantic model as a dict of JSON values, without the fields in `excluded`."""
    options = {"by_alias": True, "round_trip": True, "exclude": excluded or None}
    return _mended(value.model_dump(mode="json", **options), value.model_dump(**options))


def adapted_value(adapter: Any, value: Any) -> Any:
    """As `pydantic_members`, for the value of one field and the `TypeAdapter` of that field."""
    options = {"by_alias": True, "round_trip": True, "warnings": False}
    return _mended(adapter.dump_python(value, mode="json", **options), adapter.dump_python(value, **options))


def _mended(dumped: Any, original: Any) -> Any:
    """Repair pydantic's JSON values, `dumped`, by comparing them with its Python values, `original`.

    A Decimal, which pydantic writes as a string, becomes a number again. A secret that it has masked raises TypeError.
    """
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
    """Parse an ISO 8601 string as queries do, in UTC unless it has a time zone. Return None for any other value."""
    if not (isinstance(value, str) and value[4:5] == value[7:8] == "-"):
        return None
    try:
        moment = parse_timestamp(value)
    except ValueError:
        return None
    return moment if moment.tzinfo else moment.replace(tzinfo=UTC)


to_json = msgspec.json.Encoder(enc_hook=plain, decimal_format="number").encode
