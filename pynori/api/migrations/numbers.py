"""Decodes documents so that a number which is only moved keeps its stored text."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from decimal import Decimal
from typing import Any

import msgspec

from pynori.api.values import StoredFloat
from pynori.errors import InvalidArgument

# Within `plain_floats`: by its `id()`, each plain float with the number that it stands for.
_stand_ins = ContextVar[dict[int, tuple[float, StoredFloat]]]("stand_ins")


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
    return Decimal(str(_find_original(number)))


def _find_original(number: Any) -> Any:
    """Return the stored number for which a plain float stands, or else the argument."""
    _, original = _stand_ins.get({}).get(id(number), (None, number))
    return original


@contextmanager
def plain_floats(document: dict[str, Any]) -> Iterator[None]:
    """Give a document only plain floats for a while, as a function of `Collection.migrate` expects them.

    Afterwards, those that are still somewhere in the document are recognized by their identity.
    """
    stand_ins: dict[int, tuple[float, StoredFloat]] = {}

    def make_plain(number: float) -> float:
        if not isinstance(number, StoredFloat):
            return number
        plain = float(number)
        stand_ins[id(plain)] = (plain, number)
        return plain

    _replace_floats(document, make_plain, set())
    token = _stand_ins.set(stand_ins)
    try:
        yield
        if stand_ins:
            _replace_floats(document, _find_original, set())
    finally:
        _stand_ins.reset(token)


def _replace_floats(value: Any, replace: Callable[[float], float], seen: set[int]) -> Any:
    """Replace the floats in a value, in place where it is mutable. `seen` ends a cycle, which the encoder reports."""
    if isinstance(value, float):
        return replace(value)
    if isinstance(value, tuple):
        return [_replace_floats(item, replace, seen) for item in value]
    if isinstance(value, dict | list) and id(value) not in seen:
        seen.add(id(value))
        for key in list(value) if isinstance(value, dict) else range(len(value)):
            value[key] = _replace_floats(value[key], replace, seen)
    return value
