"""Compares JSON values as applications do: 1.50 equals 1.5, properties have no order, and true is not 1."""

from __future__ import annotations

from decimal import Decimal
from typing import Any

import msgspec

_encode = msgspec.json.Encoder().encode
_decode = msgspec.json.Decoder(float_hook=Decimal).decode
ABSENT = object()  # stands for a property that an object lacks


def is_same_value(expected: Any, stored: Any) -> bool:
    """Return whether two values are equal. They may contain `msgspec.Raw`."""
    if expected is ABSENT or stored is ABSENT:
        return expected is stored
    expected_json, stored_json = _encode(expected), _encode(stored)
    return expected_json == stored_json or _is_same_decoded(_decode(expected_json), _decode(stored_json))


def _is_same_decoded(expected: Any, stored: Any) -> bool:
    if isinstance(expected, dict) and isinstance(stored, dict):
        return expected.keys() == stored.keys() and all(_is_same_decoded(expected[key], stored[key]) for key in stored)
    if isinstance(expected, list) and isinstance(stored, list):
        return len(expected) == len(stored) and all(map(_is_same_decoded, expected, stored))
    return isinstance(expected, bool) == isinstance(stored, bool) and bool(expected == stored)
