"""Decodes documents so that a number which is only moved keeps its stored text."""

from __future__ import annotations

from decimal import Decimal

import msgspec

from pynori.api.values import StoredFloat
from pynori.errors import InvalidArgument


def _read_float(text: str) -> float:
    value = float(text)
    if repr(value) == text and "e" not in text:  # The encoder spells exponents otherwise than `repr`.
        return value
    stored = StoredFloat(value)
    stored.text = text
    return stored


decode_with_texts = msgspec.json.Decoder(float_hook=_read_float).decode


def decimal_of(number: float | Decimal) -> Decimal:
    """Return a number of a document in a migration as a `Decimal`, with exactly the digits that are stored."""
    if isinstance(number, bool) or not isinstance(number, int | float | Decimal):
        raise InvalidArgument(f"decimal_of() expects a number, got {number!r:.60}")
    return Decimal(str(number))
