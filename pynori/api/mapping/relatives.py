"""Finds the *relatives* of a class: other classes whose objects may be stored in the same collection, as `Cat` for
`Dog`.

A document names its class in the property `@class`. If that names a relative of the class that reads it, the document
belongs to the relative. `marks.py` decides about any other name, and `base_classes.py` about a document
without one.

Two classes are relatives if they derive from a common base with fields, or are members of one union. A union counts if
the program has opened a collection for it, or if it has a name in the module of one of its members.

A class is a *view* of a relative that has all of its fields, as `PublicUser` is of `StoredUser`. In a field, a view
may read that relative's objects. `collection_model.py` refuses that for whole documents.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any, Literal, get_args, get_origin

from pynori.api.mapping.history import has_declared_mark, marked_classes, marks_of
from pynori.api.mapping.shapes import Shape, bare, options_of, shape_of

_lock = threading.Lock()
_partners: dict[type, frozenset[type]] = {}  # For each class, the members of all known unions that contain it.


def note_union(members: Sequence[Shape]) -> None:
    """Record that these classes are members of one union, which makes them relatives of each other."""
    classes = frozenset(shape.of for shape in members)
    with _lock:
        for member in classes:
            _partners[member] = _partners.get(member, frozenset()) | classes


def note_unions_beside(member: type) -> None:
    """Note the unions of a class that have a name in its module, such as `Payment = Card | Bank`."""
    for value in list(_names_in(member.__module__).values()):
        # Skip other objects untouched, since any attribute of a proxy may run code.
        if type(value).__module__ not in ("types", "typing", "typing_extensions"):
            continue
        with suppress(NameError):  # An alias that is evaluated at its first use may name something undefined.
            classes = [option for option in map(bare, options_of(value)) if isinstance(option, type)]
            if member in classes:
                note_union(list(filter(None, map(_shape_or_none, classes))))


def class_named(name: str, near: type) -> type | None:
    """Return a class with this mark from the main module or from the package of a class, except its bases."""
    package = near.__module__.partition(".")[0]
    class_names = {name, *(kind.__name__ for kind in marked_classes.members() if name in marks_of(kind))}
    for module in list(sys.modules):
        if module == "__main__" or module.partition(".")[0] == package:
            classes: Iterable[Any] = (
                value for value in map(_names_in(module).get, class_names) if issubclass(type(value), type)
            )
            named: list[type] = [kind for kind in classes if name in marks_of(kind) and kind not in near.__mro__]
            if named:
                return named[0]
    return None


def _names_in(module: str) -> dict[str, Any]:
    return getattr(sys.modules.get(module), "__dict__", {})


def relatives_of(declared: Iterable[Shape]) -> set[str]:
    """Return the names of the relatives of some classes. Their own subclasses are not included."""
    family = {shape.of for base in declared for shape in base.family()}
    ancestors = {ancestor for member in family for ancestor in member.__mro__[:-1]}  # without `object`
    if not (others := (ancestors | _partners_of(ancestors)) - family):
        return set()
    marks = {mark for shape in _families_of(others) for mark in marks_of(shape.of)}
    return marks.difference(*map(marks_of, family))


def viewed_by(view: Shape) -> set[str]:
    """Return the marks of the relatives that have all fields of a class. Members of one union are never views of each
    other, and a class that is `marked` is never a view.
    """
    if has_declared_mark(view.of):
        return set()
    ancestors = set(view.of.__mro__)
    wider = (shape for shape in _families_of(ancestors) if view.by_name.keys() <= shape.by_name.keys())
    marks = {mark for shape in wider if not issubclass(shape.of, view.of) for mark in marks_of(shape.of)}
    return marks.difference(*(marks_of(shape.of) for shape in _families_of(_partners_of(ancestors) - ancestors)))


def has_base(kind: type) -> bool:
    """Return whether a class derives from one with fields, as which its objects could be read."""
    return any(shape is not None and shape.fields for shape in map(_shape_or_none, kind.__mro__[1:]))


def ancestors_of(declared: Sequence[Shape]) -> list[Shape]:
    """Return the classes with fields from which some classes derive, other than these and their subclasses."""
    own = tuple(shape.of for shape in declared)
    bases = (base for kind in own for base in kind.__mro__[1:-1] if not issubclass(base, own))
    return [shape for shape in map(_shape_or_none, dict.fromkeys(bases)) if shape is not None and shape.fields]


def is_in_union(kind: type) -> bool:
    """Return whether a class is a member of a known union with one that is not its subclass."""
    return any(not issubclass(partner, kind) for partner in _partners_of({kind}))


def _partners_of(classes: set[type]) -> set[type]:
    with _lock:
        return {partner for member in classes for partner in _partners.get(member, ())}


def _families_of(classes: set[type]) -> list[Shape]:
    """Return the shapes of those of the classes that have fields, and of all their subclasses."""
    bases = (shape for shape in map(_shape_or_none, classes) if shape is not None and shape.fields)
    return [shape for base in bases for shape in base.family()]


def _shape_or_none(kind: type) -> Shape | None:
    is_library = kind.__module__.partition(".")[0] in ("builtins", "typing", "pydantic", "msgspec", "sqlmodel")
    try:
        return None if is_library else shape_of(kind)
    except NameError, TypeError:
        return None


def tag_of(shape: Shape) -> tuple[str, Any] | None:
    """Return the property and the value by which a class's library tells it from other members of a union, or None."""
    if shape.library == "msgspec" and (config := shape.of.__struct_config__).tag is not None:
        return config.tag_field, config.tag
    for field in shape.fields:
        if get_origin(bare(field.kind)) is Literal and len(values := get_args(bare(field.kind))) == 1:
            return field.name, getattr(values[0], "value", values[0])
    return None
