"""Finds where the parts of an object are in the stored JSON from which it was read.

The stored JSON may hold more than the object: properties that the class does not know, and digits that a float lacks.
When an update moves or copies a value, as in `billing=P.shipping`, those should go with it. An `Origin` pairs the
stored JSON of a value with the JSON that its class wrote just after reading it, and can be followed down to its
properties and list items.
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
    """One value in two forms: `stored` as it is in the database, and `before` as its class wrote it after reading it.

    `position` is its index in the stored list, if it is an item. `keeps_order` says that the class is known never to
    reorder a list.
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
        """The origins of the properties that both forms have, by name."""
        if not (is_object(self.stored) and is_object(self.before)):
            return {}
        stored, before = members_of(self.stored), members_of(self.before)
        return {
            name: Origin(stored[name], text, 0, self._keeps_order) for name, text in before.items() if name in stored
        }

    @cached_property
    def items(self) -> list[Origin | None]:
        """The origin of each item of a list, or None for one whose stored item cannot be identified.

        They are in the order of the object, which may differ from the stored order because of a set or a validator.
        """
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
        """Whether the two forms agree. They do not if the class has converted the value to another one."""
        return corresponds(self.stored, self.before)


# Where a computed value comes from: one origin, a list with the source of each item, or None if it is new.
Source = Origin | list["Source"] | None


def item_sources(source: Source, count: int) -> list[Source]:
    """Return the source of each item of a list with `count` items. All are None if `source` does not fit that count."""
    items = source.items if isinstance(source, Origin) else source or []
    return [*items] if len(items) == count else [None] * count


def is_object(text: msgspec.Raw) -> bool:
    return memoryview(text)[0] == ord("{")


def is_list(text: msgspec.Raw) -> bool:
    return memoryview(text)[0] == ord("[")


def _stored_positions(stored: list[msgspec.Raw], before: list[msgspec.Raw], keeps_order: bool) -> list[int | None]:
    """Return the index in `stored` of each item of `before`, or None where it is uncertain."""
    if len(stored) == len(before) and (keeps_order or all(map(corresponds, stored, before))):
        return list(range(len(stored)))
    return paired_positions([decode(bytes(text)) for text in stored], [decode(bytes(text)) for text in before])


@lru_cache(CLASSES_CACHED)
def _keeps_order(root: Shape) -> bool:
    """Return whether a class certainly keeps the order of all lists: it has no set at any depth, and no code that sees
    a list.
    """
    for shape in filter(None, map(shape_of, types_within(root.kind))):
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
    """Return whether `before` can be an unconverted reading of `stored`. Properties that only one has are ignored."""
    return stored == before or _agrees(decode(bytes(stored)), decode(bytes(before)))


def _agrees(stored: Any, before: Any) -> bool:
    """Compare two decoded values, ignoring properties that only one has. Two spellings of the same time are equal."""
    if isinstance(stored, dict) and isinstance(before, dict):
        return all(_agrees(stored[name], before[name]) for name in stored.keys() & before.keys())
    if isinstance(stored, list) and isinstance(before, list):
        return len(stored) == len(before) and all(map(_agrees, stored, before))
    return bool(stored == before) or ((moment := moment_of(stored)) is not None and moment == moment_of(before))
