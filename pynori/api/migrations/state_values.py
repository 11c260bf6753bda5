"""Encodes the values of `step.state` with their types, as JSON in which each array begins with a tag (FORMAT.md)."""

from __future__ import annotations

import json
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable
from datetime import time, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from itertools import islice
from types import NoneType
from typing import Any, Final
from uuid import UUID
from zoneinfo import ZoneInfo

from pynori.api.migrations.freezing import PLAIN_CLASSES, Freezer
from pynori.api.values import StoredFloat, decode_with_texts
from pynori.errors import InvalidArgument
from pynori.runtime.time.builtin import Builtin, unfrozen

_UNTAGGED: Final = frozenset((NoneType, bool, int, float, str))
_READ_ONLY: Final = "read-only"
_VALIDATED_MAX: Final = 64  # parts of an assigned value. The others are checked when the step ends.
_FACTORIES: Final = {kind.__name__: kind for kind in (bool, int, float, str, list, set, dict, Decimal, Counter, deque)}


def _split_dict(value: dict[Any, Any]) -> Iterable[Any]:
    yield from value
    yield from value.values()


def _join_dict(parts: list[Any]) -> dict[Any, Any]:
    count = len(parts) // 2
    return dict(zip(parts[:count], parts[count:], strict=True))


def _split_defaultdict(value: Any) -> Iterable[Any]:
    if value.default_factory not in _FACTORIES.values():
        raise InvalidArgument(f"the factory of a defaultdict in step.state must be one of {', '.join(_FACTORIES)}")
    yield value.default_factory.__name__
    yield from _split_dict(value)


def _split_deque(value: deque[Any]) -> Iterable[Any]:
    yield value.maxlen
    yield from value


def _split_zone(zone: ZoneInfo) -> Iterable[Any]:
    if zone.key is None:
        raise InvalidArgument("a ZoneInfo in step.state must have a key")
    return [zone.key]


# How a value is split into its parts, and how it is built from them.
_Form = tuple[Callable[[Any], Iterable[Any]], Callable[[list[Any]], Any]]


def _as_string(parse: Callable[[str], Any], spell: Callable[[Any], str] = str) -> _Form:
    return lambda value: [spell(value)], lambda parts: parse(parts[0])


_FORMS: Final[dict[type, _Form]] = {
    list: (iter, list),
    tuple: (iter, tuple),
    set: (iter, set),
    frozenset: (iter, frozenset),
    deque: (_split_deque, lambda parts: deque(parts[1:], parts[0])),
    dict: (_split_dict, _join_dict),
    Counter: (_split_dict, lambda parts: Counter(_join_dict(parts))),
    OrderedDict: (_split_dict, lambda parts: OrderedDict(_join_dict(parts))),
    defaultdict: (_split_defaultdict, lambda parts: defaultdict(_FACTORIES[parts[0]], _join_dict(parts[1:]))),
    bytes: _as_string(bytes.fromhex, bytes.hex),
    Decimal: _as_string(Decimal),
    Fraction: _as_string(Fraction),
    StoredFloat: _as_string(decode_with_texts),
    UUID: _as_string(UUID),
    Builtin.DATE: _as_string(Builtin.DATE.fromisoformat),
    time: (
        lambda value: [value.replace(tzinfo=None).isoformat(), value.tzinfo, value.fold],
        lambda parts: time.fromisoformat(parts[0]).replace(tzinfo=parts[1], fold=parts[2]),
    ),
    Builtin.DATETIME: (lambda value: [value.date(), value.timetz()], lambda parts: Builtin.DATETIME.combine(*parts)),
    timedelta: (lambda value: [value.days, value.seconds, value.microseconds], lambda parts: timedelta(*parts)),
    timezone: (lambda value: value.__getinitargs__(), lambda parts: timezone(*parts)),
    ZoneInfo: (_split_zone, lambda parts: ZoneInfo(parts[0])),
}
_BUILDERS: Final = {kind.__name__: build for kind, (_, build) in _FORMS.items()}


def _split(value: object) -> tuple[str, Iterable[Any]]:
    """Return the tag and the parts of a value. Raises InvalidArgument."""
    kind = PLAIN_CLASSES.get(type(value)) or unfrozen(type(value))
    if kind not in _FORMS:
        raise InvalidArgument(
            "step.state holds standard containers, strings, bytes, numbers, dates, times and UUIDs, got a "
            f"{kind.__name__}. Store its id or its fields."
        )
    split, _ = _FORMS[kind]
    return kind.__name__, split(value)


def validate_types(value: object) -> None:
    """Raise InvalidArgument if a value, or one of its first parts, would not come back with its type."""
    parts = [value]
    for part in parts:
        if type(part) not in _UNTAGGED:
            _, inner = _split(part)
            parts += islice(inner, _VALIDATED_MAX - len(parts))


class StateCodec:
    """Decodes and encodes the values of one step. A container that is also in a document stays read-only."""

    def __init__(self, freezer: Freezer) -> None:
        self._freezer = freezer
        self._encoded_ids: set[int] = set()  # of the containers that can change

    def encode(self, value: object) -> str:
        """Return the string for a value. Raises InvalidArgument."""
        return json.dumps(self._tag(value), separators=(",", ":"))

    def decode(self, text: str) -> Any:
        return self._build(json.loads(text))

    def _tag(self, value: object) -> object:
        if type(value) in _UNTAGGED:
            return value
        tag, parts = _split(value)
        is_read_only = self._freezer.is_read_only(value)
        if type(value).__hash__ is None and not is_read_only:
            if id(value) in self._encoded_ids:
                raise InvalidArgument(f"step.state has the same {tag} in two places. Store a copy of it.")
            self._encoded_ids.add(id(value))
        tagged = [tag, *parts]
        if not _UNTAGGED.issuperset(map(type, tagged)):
            tagged = list(map(self._tag, tagged))
        return [_READ_ONLY, tagged] if is_read_only else tagged

    def _build(self, tagged: Any) -> Any:
        if type(tagged) is not list:
            return tagged
        tag, *parts = map(self._build, tagged) if list in set(map(type, tagged)) else tagged
        if tag != _READ_ONLY:
            return _BUILDERS[tag](parts)
        self._freezer.watch(parts[0])
        return parts[0]
