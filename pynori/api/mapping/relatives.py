"""The other classes whose objects may be stored where a class is read, such as `Cat` for `Dog`.

They are the classes that derive from a common base with fields, or share a union with it that the program uses. A name
in `@class` that is not among them may be a subclass that this program lacks, and is read as the declared class.
A class is a view of a sibling that has all its fields, as `PublicUser` is of `StoredUser`. It reads such documents.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable, Sequence
from typing import Any, Literal, get_args, get_origin

from pynori.api.mapping.shapes import Shape, bare, shape_of

_lock = threading.Lock()
_partners: dict[type, frozenset[type]] = {}  # by class, the members of its unions


def note_union(members: Sequence[Shape]) -> None:
    classes = frozenset(shape.of for shape in members)
    with _lock:
        for member in classes:
            _partners[member] = _partners.get(member, frozenset()) | classes


def relatives_of(declared: Iterable[Shape]) -> set[str]:
    """The names of those classes."""
    own = [shape for base in declared for shape in base.family()]
    ancestors = {ancestor for shape in own for ancestor in shape.of.__mro__}
    related = _families_of(ancestors | _partners_of(ancestors))
    return {shape.of.__name__ for shape in related} - {shape.of.__name__ for shape in own}


def is_view_of(view: Shape, relative: str) -> bool:
    """Whether a class can read the objects of a relative without inventing a field. Members of a union never can."""
    ancestors = set(view.of.__mro__)
    if any(shape.of.__name__ == relative for shape in _families_of(_partners_of(ancestors) - ancestors)):
        return False
    siblings = (shape for shape in _families_of(ancestors) if shape.of.__name__ == relative)
    return any(view.by_name.keys() <= sibling.by_name.keys() for sibling in siblings)


def _partners_of(classes: set[type]) -> set[type]:
    with _lock:
        return {partner for member in classes for partner in _partners.get(member, ())}


def _families_of(classes: set[type]) -> list[Shape]:
    bases = (shape for shape in map(_shape_or_none, classes) if shape is not None and shape.fields)
    return [shape for base in bases for shape in base.family()]


def _shape_or_none(kind: type) -> Shape | None:
    is_library = kind.__module__.partition(".")[0] in ("builtins", "typing", "pydantic", "msgspec", "sqlmodel")
    try:
        return None if is_library else shape_of(kind)
    except (NameError, TypeError):
        return None


def tag_of(shape: Shape) -> tuple[str, Any] | None:
    """The property and the value by which the library of a class tells it from the other members of a union."""
    if shape.library == "msgspec" and (config := shape.of.__struct_config__).tag is not None:
        return config.tag_field, config.tag
    for field in shape.fields:
        if get_origin(bare(field.kind)) is Literal and len(values := get_args(bare(field.kind))) == 1:
            return field.name, getattr(values[0], "value", values[0])
    return None
