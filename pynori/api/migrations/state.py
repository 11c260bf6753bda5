"""`step.state`. Each entry is a document among the migration's marks, so it is committed and removed as they are."""

from __future__ import annotations

from collections.abc import Callable
from decimal import Decimal
from hashlib import sha256
from typing import Any, Final

from pynori.api.document import Document, body_of
from pynori.api.migrations.history import MIGRATIONS
from pynori.api.migrations.numbers import decimal_of, decode_with_texts
from pynori.api.migrations.workspace import Copy

_VALUE: Final = "Value"


class StepState:
    """What a migration remembers between documents. It is used like a dict, but cannot be listed."""

    __iter__ = None

    def __init__(self, copy_of: Callable[[str], Copy], prefix: str) -> None:
        self._copy_of = copy_of
        self._prefix = prefix

    def __contains__(self, key: object) -> bool:
        return self._find(key).document is not None

    def __getitem__(self, key: object) -> Any:
        if (document := self._find(key).document) is None:
            raise KeyError(key)
        return document[_VALUE]

    def __setitem__(self, key: object, value: object) -> None:
        document = Document()
        document[_VALUE] = _as_stored(value)
        copy = self._find(key)
        copy.collection = MIGRATIONS
        copy.document = document

    def __delitem__(self, key: object) -> None:
        if key not in self:
            raise KeyError(key)
        copy = self._find(key)
        copy.document = None
        copy.was_deleted = True

    def get(self, key: object, default: Any = None) -> Any:
        """Return the value of a key, or the default."""
        document = self._find(key).document
        return default if document is None else document[_VALUE]

    def setdefault(self, key: object, default: object = None) -> Any:
        """Return the value of a key, after storing the default if it has none."""
        if key not in self:
            self[key] = default
        return self[key]

    def _find(self, key: object) -> Copy:
        return self._copy_of(self._prefix + sha256(_spell(_as_stored(key)).encode()).hexdigest())


def _as_stored(value: object) -> Any:
    return decode_with_texts(body_of({_VALUE: value}, MIGRATIONS))[_VALUE]


def _spell(value: Any) -> str:
    """Return a string that is the same exactly for equal JSON values."""
    if isinstance(value, dict):
        return "{" + ",".join(f"{name!a}:{_spell(value[name])}" for name in sorted(value)) + "}"
    if isinstance(value, list):
        return "[" + ",".join(map(_spell, value)) + "]"
    if isinstance(value, int | float | Decimal) and not isinstance(value, bool):
        digits, exponent = f"{decimal_of(value) or Decimal(0):e}".split("e")
        return f"{digits.rstrip('0').rstrip('.') if '.' in digits else digits}e{exponent}"
    return ascii(value)
