"""Notices that a migration's function has built a marked object again as a dict without the mark.

A dict does not say where its data came from, so this is an early notice. The guarantee is the reader's
(`mapping/unions.py`). A *place* is the path of an object without the positions in lists.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from pynori.api.document import Document
from pynori.api.mapping.instances import SEQUENCES, find_shape, is_instance
from pynori.api.mapping.marks import CLASS

Place = tuple[str, ...]


class StoredMarks:
    """The objects that a document had before the function was called."""

    def __init__(self, document: Document) -> None:
        self.document = document
        self.result: object = document  # or the instance that the function has returned in its place
        # Each entry holds its object, which keeps the `id()` in use.
        self._objects = {id(part): (part, place, dict(part)) for place, part in _mappings_in(document) if place}

    def find_losses(self) -> list[str]:
        """Return the fields with a new unmarked dict that has the place or a property of a removed marked object."""
        mappings = [(place, part) for place, part in _mappings_in(self.result) if place]
        kept = {id(part) for _, part in mappings}
        marks = {(place, str(part[CLASS])) for place, part in mappings if CLASS in part}
        plain_fields: set[Place] = set()  # of the objects without a mark
        removed_fields: set[Place] = set()  # of the marked objects that are gone
        lost_places: set[Place] = set()  # of those whose mark is gone from their place too, as is the next
        lost_names: set[str] = set()
        for key, (_, place, fields) in self._objects.items():
            if fields.get(CLASS) is None:
                plain_fields.update((*place, name) for name in fields)
            elif key not in kept:
                removed_fields.update((*place, name) for name in fields)
                if (place, str(fields[CLASS])) not in marks:
                    lost_places.add(place)
                    lost_names.update(fields)
        suspects = []
        for place, part in mappings:
            if CLASS in part or id(part) in self._objects:
                continue
            paths = {(*place, name) for name in part} - plain_fields
            has_property = any(path in removed_fields or path[-1] in lost_names for path in paths)
            if has_property or (place in lost_places and not all(map(_has_class, part.values()))):
                suspects.append(place[-1])
        return list(dict.fromkeys(suspects))


def _has_class(value: object) -> bool:
    return CLASS in value if isinstance(value, Mapping) else is_instance(value)


def _mappings_in(value: Any, place: Place = ()) -> Iterator[tuple[Place, Mapping[str, Any]]]:
    """Yield the mappings in a value, also inside of instances, each with its place."""
    if isinstance(value, Mapping):
        yield place, value
        for name, part in value.items():
            yield from _mappings_in(part, (*place, name))
    elif isinstance(value, SEQUENCES):
        for item in value:
            yield from _mappings_in(item, place)
    elif (shape := find_shape(value)) is not None:
        for field in shape.fields:
            if field.is_stored and not field.is_custom:
                yield from _mappings_in(shape.value_of(value, field), (*place, field.name))
