"""Gives each use of a field the same `FieldPath`, also in different `Collection` objects.

What has been worked out about a field, such as its bounds and its order, is cached by the identity of its path. A field
gets a new path when its class gains a subclass, or when a type is registered.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Any

from pynori.api.mapping import shapes
from pynori.api.mapping.shapes import Shape
from pynori.api.names import NAMES_CACHED
from pynori.api.querying.paths import LISTS, FieldPath
from pynori.api.values import CUSTOM_TYPES

_CONSTANT_FACTORIES = (None, dict, *LISTS)


def shared_root(root: FieldPath) -> FieldPath:
    """Return the shared equal of a path without steps. A union has none, since its equality ignores its order."""
    return _root_of(root.kind, root.prefix) if issubclass(type(root.kind), type) else root


@lru_cache(NAMES_CACHED)
def _root_of(kind: Any, prefix: str) -> FieldPath:
    return FieldPath(kind, prefix, kind)


def shared_child(path: FieldPath, name: str) -> FieldPath:
    """Return the shared equal of `path.child(name)`. Raises UnknownField."""
    subclasses: tuple[type, ...] = ()
    for shape in _declared_at(path):
        subclasses += _subclasses_of(shape.of)
    return _constant_child(path, name, subclasses, len(CUSTOM_TYPES)) or path.child(name)


@lru_cache(4 * NAMES_CACHED)
def _declared_at(path: FieldPath) -> tuple[Shape, ...]:
    kind = shapes.item_of(shapes.sole(path.kind)) if path.is_list else path.kind
    return tuple(filter(None, map(shapes.shape_of, shapes.options_of(kind))))


def _subclasses_of(kind: type) -> tuple[type, ...]:
    descendants: list[type] = kind.__subclasses__()
    for subclass in descendants:  # The list grows meanwhile.
        descendants += subclass.__subclasses__()
    return tuple(descendants)


@lru_cache(4 * NAMES_CACHED, typed=True)
def _constant_child(path: FieldPath, name: str, *cache_key: object) -> FieldPath | None:
    """Return the path of a field, or None if a function of the program may give it another default later."""
    for base in _declared_at(path):
        for shape in base.family():
            field = shape.by_attribute.get(name)
            if field is not None and field.is_stored and shape.factory_of(field) not in _CONSTANT_FACTORIES:
                return None
    return path.child(name)
