"""Records which object is at each place within a value, so that `identities.py` can tell later where it has moved."""

from __future__ import annotations

from collections import deque
from functools import lru_cache
from typing import Any, NamedTuple

from pynori.api.mapping.shapes import CLASSES_CACHED, FieldShape, Shape, shape_of
from pynori.api.values import registered

Place = str | int  # the name of a property, or the index of an item
_SCALARS = frozenset((str, int, float, bool, type(None)))


class Layout(NamedTuple):
    """An object, a dict or a list at one moment. Holding `value` keeps its `id()` from being used again.

    `parts` is by stored name for an object, and otherwise in the order of the JSON.
    """

    value: Any
    parts: dict[Place, Layout | None] | list[Layout | None]

    def parts_at(self, places: list[Place]) -> dict[Place, Layout | None]:
        """Return the parts by their places in the value's JSON, or none if the JSON has another structure."""
        if isinstance(self.parts, dict):
            return self.parts
        return dict(zip(places, self.parts, strict=True)) if len(places) == len(self.parts) else {}

    def object_ids(self) -> set[int]:
        """Return the `id()` of the value and of its parts at any depth."""
        parts = self.parts.values() if isinstance(self.parts, dict) else self.parts
        return {id(self.value)}.union(*(part.object_ids() for part in parts if part))


def has_same_objects(old: Layout | None, new: Layout | None) -> bool:
    """Return whether two layouts have the very same objects at the same places."""
    if old is None or new is None:
        return old is new
    if old.value is not new.value or len(old.parts) != len(new.parts):
        return False
    if isinstance(old.parts, list) and isinstance(new.parts, list):
        return all(map(has_same_objects, old.parts, new.parts))
    if isinstance(old.parts, dict) and isinstance(new.parts, dict) and list(old.parts) == list(new.parts):
        return all(map(has_same_objects, old.parts.values(), new.parts.values()))
    return False


def layout_of(value: Any) -> Layout | None:
    """Return the layout of a value, or None if it has no object whose place in the JSON is known."""
    if type(value) in _SCALARS or registered(type(value)):
        return None
    if isinstance(value, dict):
        members = dict(value)  # A task may edit it while a thread saves its session.
        parts = list(map(layout_of, members.values()))
        has_names = all(type(key) is str for key in members)
        return Layout(value, dict(zip(members, parts, strict=True)) if has_names else parts)
    if isinstance(value, list | tuple | deque):
        parts = list(map(layout_of, tuple(value)))
        return Layout(value, parts) if any(parts) else None
    if (shape := shape_of(type(value))) is None:
        return None
    if getattr(shape.of, "__pydantic_root_model__", False):
        return layout_of(value.root)
    return Layout(value, {field.name: layout_of(shape.value_of(value, field)) for field in _plain_fields(shape)})


@lru_cache(CLASSES_CACHED)
def _plain_fields(shape: Shape) -> list[FieldShape]:
    """Return the stored fields that have no serializer, which might rearrange their parts."""
    fields = (field for field in shape.fields if field.is_stored and not field.is_custom)
    return [field for field in fields if "Serializer(" not in repr(field.kind)]
