"""Where the parts of an object are in the text that it was read from.

That text may hold more than the object: unknown properties, and digits that a float lacks.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from functools import cached_property, lru_cache
from typing import Any

import msgspec

from pynori.api.document import Members, decode, members_of
from pynori.api.mapping.pairing import paired_positions
from pynori.api.mapping.shapes import CLASSES_CACHED, Shape, is_a, is_sequence, shape_of, types_within
from pynori.api.values import moment_of, to_json

texts_of_items = msgspec.json.Decoder(list[msgspec.Raw]).decode


class Origin:
    """A value as it is stored, and as its class wrote it just after reading it.

    position: in its stored list. keeps_order: the class is known to leave the items of all lists in their places.
    """

    def __init__(self, stored: msgspec.Raw, before: msgspec.Raw, position: int = 0, keeps_order: bool = False) -> None:
        self.stored = stored
        self.before = before
        self.position = position
        self._keeps_order = keeps_order

    @classmethod
    def of_document(cls, stored: Members, before: Members, kind: type | None = None) -> Origin:
        shape = None if kind is None else shape_of(kind)
        keeps_order = shape is not None and _keeps_order(shape)
        return cls(msgspec.Raw(to_json(stored)), msgspec.Raw(to_json(before)), 0, keeps_order)

    @cached_property
    def members(self) -> dict[str, Origin]:
        """The properties that both texts have."""
        if not (is_object(self.stored) and is_object(self.before)):
            return {}
        stored, before = members_of(self.stored), members_of(self.before)
        return {
            name: Origin(stored[name], text, 0, self._keeps_order) for name, text in before.items() if name in stored
        }

    @cached_property
    def items(self) -> list[Origin | None]:
        """In the order of the object, which a set or a validator may have changed."""
        if not is_list(self.before):
            return []
        before = texts_of_items(self.before)
        stored = texts_of_items(self.stored) if is_list(self.stored) else []
        return [
            None if position is None else Origin(stored[position], text, position, self._keeps_order)
            for position, text in zip(_stored_positions(stored, before, self._keeps_order), before, strict=True)
        ]

    @property
    def is_read_as_stored(self) -> bool:
        """False if the class has made another value of it."""
        return corresponds(self.stored, self.before)


Source = Origin | list["Source"] | None  # of a computed value: its own origin, or those of its items


def item_sources(source: Source, count: int) -> list[Source]:
    """The sources of the items of a list that has so many."""
    items = source.items if isinstance(source, Origin) else source or []
    return [*items] if len(items) == count else [None] * count


def is_object(text: msgspec.Raw) -> bool:
    return memoryview(text)[0] == ord("{")


def is_list(text: msgspec.Raw) -> bool:
    return memoryview(text)[0] == ord("[")


def _stored_positions(stored: list[msgspec.Raw], before: list[msgspec.Raw], keeps_order: bool) -> list[int | None]:
    if len(stored) == len(before) and (keeps_order or all(map(corresponds, stored, before))):
        return list(range(len(stored)))
    return paired_positions([decode(bytes(text)) for text in stored], [decode(bytes(text)) for text in before])


@lru_cache(CLASSES_CACHED)
def _keeps_order(root: Shape) -> bool:
    """Whether a class has no set at any depth, and no code that gets hold of a list."""
    for shape in filter(None, map(shape_of, types_within(root.of))):
        if not shape.fields and not shape.is_passive:  # a root model of pydantic
            return False
        for field in shape.fields:
            kinds = list(types_within(field.kind))
            has_code = not shape.is_passive or field.is_constrained or field.is_custom
            may_hold_list = any(kind is Any or is_sequence(kind) or is_a(kind, Mapping) for kind in kinds)
            if (has_code and may_hold_list) or any(is_a(kind, Set) for kind in kinds):
                return False
    return True


def corresponds(stored: msgspec.Raw, before: msgspec.Raw) -> bool:
    return stored == before or _agrees(decode(bytes(stored)), decode(bytes(before)))


def _agrees(stored: Any, before: Any) -> bool:
    """Whether two values are the same, as far as both have properties."""
    if isinstance(stored, dict) and isinstance(before, dict):
        return all(_agrees(stored[name], before[name]) for name in stored.keys() & before.keys())
    if isinstance(stored, list) and isinstance(before, list):
        return len(stored) == len(before) and all(map(_agrees, stored, before))
    return bool(stored == before) or ((moment := moment_of(stored)) is not None and moment == moment_of(before))
