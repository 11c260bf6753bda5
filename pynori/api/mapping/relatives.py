"""The other classes whose objects may be stored where a class is read, such as `Cat` for `Dog`.

They are the classes that derive from a common base with fields, or share a union with it that the program has opened or
that has a name in its module. A name in `@class` that is not among them may be a subclass that this program lacks, and
is read as the declared class.
A class is a view of a sibling that has all its fields, as `PublicUser` is of `StoredUser`. It reads such documents.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any, Literal, get_args, get_origin

from pynori.api.mapping.shapes import Shape, bare, options_of, shape_of

_lock = threading.Lock()
_partners: dict[type, frozenset[type]] = {}  # by class, the members of its unions


def note_union(members: Sequence[Shape]) -> None:
    classes = frozenset(shape.of for shape in members)
    with _lock:
        for member in classes:
            _partners[member] = _partners.get(member, frozenset()) | classes


def note_unions_beside(member: type) -> None:
    """Note the unions of a class that have a name in its module, such as `Payment = Card | Bank`."""
    for value in list(_names_in(member.__module__).values()):
        if type(value).__module__ not in ("types", "typing", "typing_extensions"):  # a proxy must not be touched
            continue
        with suppress(NameError):  # of an alias that is evaluated at its first use
            classes = [option for option in map(bare, options_of(value)) if isinstance(option, type)]
            if member in classes:
                note_union(list(filter(None, map(_shape_or_none, classes))))


def has_class_named(name: str, near: type) -> bool:
    """Whether the main module, or the package of a class, has a class of this name that is not one of its bases."""
    package = near.__module__.partition(".")[0]
    for module in list(sys.modules):
        if module == "__main__" or module.partition(".")[0] == package:
            value = _names_in(module).get(name)
            if issubclass(type(value), type) and value not in near.__mro__:
                return True
    return False


def _names_in(module: str) -> dict[str, Any]:
    return getattr(sys.modules.get(module), "__dict__", {})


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
