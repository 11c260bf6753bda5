"""Gives a migration's function the stored digits of the numbers that `decode_with_texts` has read."""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from decimal import Decimal
from typing import Any

from pynori.api.values import StoredFloat
from pynori.errors import InvalidArgument

# Within `plain_floats`: by its `id()`, each plain float with the number that it stands for.
_stand_ins = ContextVar[dict[int, tuple[float, StoredFloat]]]("stand_ins")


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

    document.update(_replace_floats(document, make_plain))
    token = _stand_ins.set(stand_ins)
    try:
        yield
        if stand_ins:
            with suppress(RecursionError):  # The encoder reports a cycle.
                document.update(_replace_floats(document, _find_original))
    finally:
        _stand_ins.reset(token)


def _replace_floats(value: Any, replace: Callable[[float], float]) -> Any:
    """Return a value with other floats. A container is copied if one changes, since it may be the program's own."""
    if isinstance(value, float):
        return replace(value)
    if not isinstance(value, dict | list | tuple):
        return value
    parts = list(value.values() if isinstance(value, dict) else value)
    new_parts = [_replace_floats(part, replace) for part in parts]
    if all(map(operator.is_, parts, new_parts)):
        return value
    return dict(zip(value, new_parts, strict=True)) if isinstance(value, dict) else new_parts
