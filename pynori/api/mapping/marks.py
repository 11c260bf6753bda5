"""Decides which class the *mark* of an object names. The mark is the value of its property `@class`.

Several classes may have one mark, since it is the name of the class by default. A class that has been defined again,
as in a notebook, gives way to its new definition. The others are *rivals*. An object is read as a rival only if that
has a field for each of its properties, and is stored only if it would be read as its own class.

Only classes that the program has already defined are considered. Nothing is imported because of a document.
"""

from __future__ import annotations

import sys
import warnings
from collections.abc import Collection, Sequence
from functools import lru_cache
from typing import Any

from pynori.api.mapping.contents import shapes_within
from pynori.api.mapping.history import has_declared_mark, marks_of
from pynori.api.mapping.relatives import class_named, has_base, is_in_union, relatives_of, viewed_by
from pynori.api.mapping.shapes import CLASSES_CACHED, Shape, shape_of
from pynori.api.values import registered
from pynori.documents.classes import CLASS as CLASS

CLASS_SUFFIX = b'@class"'  # Searching JSON for this finds both `@class` and `NAME@class`.


def can_be_marked(shape: Shape) -> bool:
    is_tagged_struct = shape.library == "msgspec" and shape.of.__struct_config__.tag is not None
    has_own_form = shape.root is not None or CLASS in shape.by_name or registered(shape.of)
    return not (shape.library == "typed dict" or is_tagged_struct or has_own_form)


def mark_among_relatives(kind: type) -> str | None:
    """Return the mark without which an object could be taken for a relative outside its default collection, if any."""
    shape = shape_of(kind) if has_base(kind) or is_in_union(kind) else None
    return marks_of(kind)[0] if shape is not None and can_be_marked(shape) else None


def shape_marked(declared: Sequence[Shape], mark: Any, names: Collection[str]) -> Shape:
    """Return the class that reads an object with a mark and with properties of these names. Raises ValueError."""
    rivals = _rivals(declared, mark)
    if len(rivals) == 1:
        return rivals[0]
    if not rivals:
        return _view_for(declared, str(mark))
    readers = [shape for shape in rivals if _knows(shape, names)]
    if not readers or _coexist(declared, readers):
        raise _ambiguity(mark, rivals)
    return readers[0]


def sole_shape_marked(declared: Sequence[Shape], mark: str) -> Shape | None:
    """Return the class that has a mark, or None unless there is exactly one."""
    rivals = _rivals(declared, mark)
    return rivals[0] if len(rivals) == 1 else None


def mark_to_store(declared: Sequence[Shape], shape: Shape) -> str:
    """Return the mark for an object of a class. Raises ValueError if it could be taken for that of another class."""
    mark = marks_of(shape.of)[0]
    rivals = _rivals(declared, mark)
    if rivals == [shape]:
        return mark
    if _coexist(declared, rivals):
        raise _ambiguity(mark, rivals)
    reader = shape_marked(declared, mark, shape.by_name)
    is_redefined = _title(reader) == _title(shape) and _is_bound(reader) and _knows(reader, shape.by_name)
    if reader.of is not shape.of and not is_redefined:
        raise _ambiguity(mark, [shape, reader])
    return mark


def marks_in_root(declared: Sequence[Shape]) -> list[str]:
    """Return the marks that belong to the value of a sole root model, rather than to the model."""
    if len(declared) > 1 or (root := declared[0].root) is None:
        return []
    family = (shape for base in shapes_within(root.kind) for shape in base.family() if shape.root is None)
    return ["bytes", *(mark for shape in family for mark in marks_of(shape.of))]


def _rivals(declared: Sequence[Shape], mark: Any) -> list[Shape]:
    """Return the classes with a mark: the declared ones, and then their subclasses from the newest to the oldest."""
    rivals = []
    waiting: list[type] = []
    newer_classes: list[type] = []
    for base in dict.fromkeys(declared):  # A union may have one generic class with different arguments.
        if mark not in marks_of(base.of):
            waiting += base.of.__subclasses__()
        elif (shape := shape_of(base.of)) is not None and shape not in rivals:  # A mark has no type arguments.
            rivals.append(shape)
    while waiting:
        subclass = waiting.pop()
        waiting += subclass.__subclasses__()
        shape = shape_of(subclass) if mark in marks_of(subclass) else None
        if (
            shape is not None
            and shape not in rivals
            and not any(_replaces(newer, shape, mark) for newer in newer_classes)
        ):
            rivals.append(shape)
        newer_classes.append(subclass)
    return rivals


def _replaces(kind: type, older: Shape, mark: str) -> bool:
    """Return whether a class is a new definition of one that has a mark. `slots=True` makes such a definition too."""
    if kind.__name__ != older.of.__name__ or kind.__module__ != older.of.__module__ or _is_bound(older):
        return False
    if (newer := shape_of(kind)) is None or (has_declared_mark(older.of) and mark not in marks_of(kind)):
        return False
    is_draft = older.library == "attrs" and "__attrs_attrs__" not in vars(older.of)
    has_same_fields = is_draft or newer.by_name.keys() == older.by_name.keys()
    return has_same_fields or (_title(newer) == _title(older) and _is_bound(newer))


def _is_bound(shape: Shape) -> bool:
    """Return whether the name of a class leads to it, from its module or from the main one."""
    for module in (shape.of.__module__, "__main__"):
        holder: Any = sys.modules.get(module)
        for name in shape.of.__qualname__.split("."):
            holder = getattr(holder, "__dict__", {}).get(name)
        if holder is shape.of:
            return True
    return False


def _coexist(declared: Sequence[Shape], rivals: Sequence[Shape]) -> bool:
    """Return whether several rivals are evidently in use, unlike the classes that a function has left behind."""
    modules = {shape.of.__module__ for shape in rivals}
    classes = {shape.of for shape in declared}
    return len(modules) > 1 or sum(shape.of in classes or _is_bound(shape) for shape in rivals) > 1


def _knows(shape: Shape, names: Collection[str]) -> bool:
    known = {name for field in shape.fields for name in (field.name, *field.other_names)}
    return all(name in known or "@" in name for name in names)


def _title(shape: Shape) -> str:
    return f"{shape.of.__module__}.{shape.of.__qualname__}"


def _ambiguity(mark: str, rivals: Sequence[Shape]) -> ValueError:
    titles = " and ".join(map(_title, rivals))
    return ValueError(f"the classes {titles} have the same mark {mark!r}. Give each its own with @pynori.marked().")


def _view_for(declared: Sequence[Shape], mark: str) -> Shape:
    """Return the declared class if it may read an object of another class. Raises ValueError."""
    shape, *others = declared
    if not others and mark in relatives_of(declared):
        if mark in viewed_by(shape):
            return shape
    elif not others and not any(has_declared_mark(kind) for member in shape.family() for kind in member.of.__mro__):
        _warn_if_unknown(shape, mark)
        return shape
    marks = dict.fromkeys(marks_of(member.of)[0] for base in declared for member in base.family())
    raise ValueError(
        f"`{CLASS}` must be one of {', '.join(marks)}, got {mark!r}. If that class was renamed, "
        "use @pynori.marked(formerly=...)."
    )


@lru_cache(CLASSES_CACHED)
def _warn_if_unknown(shape: Shape, mark: str) -> None:
    if class_named(mark, shape.of) is None:
        message = (
            f"an object of the unknown class {mark!r} is read as {shape.of.__name__}. Change it with update(), since "
            "put() would drop its mark and its other fields."
        )
        warnings.warn(message, RuntimeWarning, stacklevel=1)
