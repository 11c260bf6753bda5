"""Values of other libraries as those of JSON: pydantic's models, and the arrays, numbers and moments of data frames.

None of these libraries is imported here unless the program has given one of its values.
"""

from __future__ import annotations

from collections.abc import KeysView, Mapping, ValuesView
from datetime import datetime
from decimal import Decimal
from pathlib import PurePath
from typing import Any

import msgspec

MASKED = "**********"  # what pydantic writes in the place of a secret


def is_pydantic(model: type) -> bool:
    return hasattr(model, "model_validate_json")


def plain(value: Any) -> Any:
    """What msgspec can write, for a value that it cannot. Raises: TypeError."""
    if is_pydantic(type(value)):
        dump = value.model_dump
        return _mended(dump(mode="json", by_alias=True, round_trip=True), dump(by_alias=True, round_trip=True))
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, range | KeysView | ValuesView):
        return list(value)
    if isinstance(value, PurePath):
        return str(value)
    if type(value).__name__ in ("NaTType", "NAType"):  # the missing values of pandas
        return None
    if isinstance(value, datetime):
        return datetime.combine(value.date(), value.timetz())
    if hasattr(value, "tolist"):
        kind = getattr(getattr(value, "dtype", None), "kind", None)
        # Of moments and spans in nanoseconds, numpy would make bare numbers.
        return (value.astype(f"{kind}8[us]") if kind in ("M", "m") else value).tolist()
    raise TypeError(f"the type {type(value).__name__} is not supported")


def _mended(dumped: Any, original: Any) -> Any:
    """The JSON values of a pydantic model, with decimals as numbers where pydantic reads them back exactly."""
    if isinstance(dumped, dict) and isinstance(original, dict) and len(dumped) == len(original):
        return dict(zip(dumped, map(_mended, dumped.values(), original.values()), strict=True))
    if isinstance(dumped, list) and isinstance(original, list | tuple) and len(dumped) == len(original):
        return list(map(_mended, dumped, original))
    if isinstance(original, Decimal) and original.is_finite() and dumped == str(original):
        return original if Decimal(repr(float(original))) == original else dumped
    if dumped == MASKED and hasattr(original, "get_secret_value"):
        raise TypeError(f"a {type(original).__name__} would be stored as {MASKED}. Give its field a serializer.")
    return dumped


to_json = msgspec.json.Encoder(enc_hook=plain, decimal_format="number").encode
to_json_with_decimal_texts = msgspec.json.Encoder(enc_hook=plain).encode
