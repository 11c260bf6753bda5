"""Where the parts of an object are in the text that it was read from.

That text may hold more than the object: unknown properties, and digits that a float lacks.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from functools import cached_property
from typing import Any

import msgspec

from pynori.api.document import Members, decode, members_of
from pynori.api.mapping.shapes import shape_of
from pynori.api.values import moment_of, to_json

SCALARS = (str, int, float, bool, type(None))
texts_of_items = msgspec.json.Decoder(list[msgspec.Raw]).decode


class Origin:
    """A value as it is stored, and as its class wrote it just after reading it. position: in its stored list."""

    def __init__(self, stored: msgspec.Raw, before: msgspec.Raw, position: int = 0) -> None:
        self.stored = stored
        self.before = before
        self.position = position

    @classmethod
    def of_document(cls, stored: Members, before: Members) -> Origin:
        return cls(msgspec.Raw(to_json(stored)), msgspec.Raw(to_json(before)))

    @cached_property
    def members(self) -> dict[str, Origin]:
        """The properties that both texts have."""
        if not (is_object(self.stored) and is_object(self.before)):
            return {}
        stored, before = members_of(self.stored), members_of(self.before)
        return {name: Origin(stored[name], text) for name, text in before.items() if name in stored}

    @cached_property
    def items(self) -> list[Origin | None]:
        """In the order of the object, which a set or a validator may have changed."""
        if not is_list(self.before):
            return []
        before = texts_of_items(self.before)
        stored = texts_of_items(self.stored) if is_list(self.stored) else []
        return [
            None if position is None else Origin(stored[position], text, position)
            for position, text in zip(_stored_positions(stored, before), before, strict=True)
        ]

    @property
    def is_read_as_stored(self) -> bool:
        """False if the class has made another value of it."""
        return _corresponds(self.stored, self.before)


Source = Origin | list["Source"] | None  # of a computed value: its own origin, or those of its items


def item_sources(source: Source, count: int) -> list[Source]:
    """The sources of the items of a list that has so many."""
    items = source.items if isinstance(source, Origin) else source or []
    return [*items] if len(items) == count else [None] * count


def is_object(text: msgspec.Raw) -> bool:
    return memoryview(text)[0] == ord("{")


def is_list(text: msgspec.Raw) -> bool:
    return memoryview(text)[0] == ord("[")


def members_in(value: Any) -> Mapping[Any, Any]:
    """The fields of an object or the values of a mapping, by their names in documents."""
    if isinstance(value, Mapping):
        return {str(getattr(key, "value", key)): member for key, member in value.items()}
    shape = None if type(value) in SCALARS else shape_of(type(value))
    return {} if shape is None else {field.name: shape.value_of(value, field) for field in shape.fields}


def items_in(value: Any, count: int) -> list[Any]:
    """The items of a list whose text has so many. None stands for each item of anything else."""
    return list(value) if isinstance(value, list | tuple | deque) and len(value) == count else [None] * count


def _stored_positions(stored: list[msgspec.Raw], before: list[msgspec.Raw]) -> list[int | None]:
    if len(stored) == len(before) and all(map(_corresponds, stored, before)):
        return list(range(len(stored)))
    unused: dict[bytes, deque[int]] = {}
    names = _common_names([*stored, *before])
    for position, text in enumerate(stored):
        unused.setdefault(_key_of(text, names), deque()).append(position)
    positions = [same.popleft() if (same := unused.get(_key_of(text, names))) else None for text in before]
    is_in_order = len(stored) == len(before) and all(position in (None, at) for at, position in enumerate(positions))
    if is_in_order and all(map(is_object, stored)):  # the class has only converted some of their values
        return list(range(len(stored)))
    return positions


def _common_names(texts: list[msgspec.Raw]) -> list[str]:
    names = [set(members_of(text)) for text in texts if is_object(text)]
    return sorted(set.intersection(*names)) if names else []


def _key_of(text: msgspec.Raw, names: list[str]) -> bytes:
    value = decode(bytes(text))
    return repr([value[name] for name in names] if is_object(text) else value).encode()


def _corresponds(stored: msgspec.Raw, before: msgspec.Raw) -> bool:
    return stored == before or _agrees(decode(bytes(stored)), decode(bytes(before)))


def _agrees(stored: Any, before: Any) -> bool:
    """Whether two values are the same, as far as both have properties."""
    if isinstance(stored, dict) and isinstance(before, dict):
        return all(_agrees(stored[name], before[name]) for name in stored.keys() & before.keys())
    if isinstance(stored, list) and isinstance(before, list):
        return len(stored) == len(before) and all(map(_agrees, stored, before))
    return bool(stored == before) or ((moment := moment_of(stored)) is not None and moment == moment_of(before))
