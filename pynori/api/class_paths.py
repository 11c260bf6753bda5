"""Lists the fields of a class and of those within it, with the places in a document at which each may be stored.

A path is as in `FormerName`. A renamed field leads to its objects under each of its names. A class within itself is not
entered again. The path that leads back to it is a `Repeat`.
"""

from __future__ import annotations

from contextlib import suppress
from functools import lru_cache
from typing import Any, Final, NamedTuple, get_args

from pynori.api.mapping import shapes
from pynori.api.mapping.contents import stored_options
from pynori.api.mapping.history import marks_of
from pynori.api.mapping.relatives import tag_of
from pynori.api.mapping.shapes import FieldShape, Shape
from pynori.documents.classes import ANY_KEY, CLASS, FormerName, Repeat, distinct
from pynori.documents.unique_rules import Path

_PATH_COUNT_MAX: Final = 2_000  # Classes that refer to each other have exponentially many paths.


class ClassField(NamedTuple):
    """A field of one class at one path."""

    current: FormerName  # says where it is and which objects have it. Its `name` is the present one.
    former_names: tuple[str, ...]
    names_in_class: frozenset[str]  # the present names of all fields of its class


class _Class(NamedTuple):
    path: Path
    shape: Shape
    is_declared: bool  # It is not a subclass of the one in the annotation.


class _Visit(NamedTuple):
    path: Path
    kind: Any
    outer: tuple[tuple[Any, Path], ...]  # the annotations on the way, each with its path


class _Walk:
    """Finds the classes at each path of one annotation, shallow ones first."""

    def __init__(self, kind: Any) -> None:
        self.classes: list[_Class] = []
        self._repeats: dict[Path, set[Path]] = {}  # by the path of the class that is within itself
        waiting = [_Visit((), kind, ())]
        for visit in waiting:
            if len(waiting) > _PATH_COUNT_MAX:
                break
            for option in stored_options(visit.kind):
                waiting += self._enter(visit, option)

    def _enter(self, visit: _Visit, option: Any) -> list[_Visit]:
        """Note the classes of one member of an annotation, and return the annotations within it."""
        path = visit.path
        for earlier, earlier_path in visit.outer:
            if earlier == option:
                self._repeats.setdefault(earlier_path, set()).add(path[len(earlier_path) :])
                return []
        outer = (*visit.outer, (option, path))
        if shapes.is_mapping(option) and shapes.shape_of(option) is None:
            return [_Visit((*path, ANY_KEY), shapes.item_of(option), outer)]
        item_count = max(1, len(get_args(shapes.bare(option)))) if shapes.is_sequence(option) else 0  # for a tuple
        inner = [_Visit(path, shapes.item_of(option, position), outer) for position in range(item_count)]
        kinds: dict[str, list[Any]] = {}
        for shape in _family_of(option):
            self.classes.append(_Class(path, shape, shape is shapes.shape_of(option)))
            for field in shape.fields:
                for name in (field.name, *_former_names_of(field)):
                    if field.kind not in kinds.setdefault(name, []):
                        kinds[name].append(field.kind)
                        inner.append(_Visit((*path, name), field.kind, outer))
        return inner

    def repeats_at(self, path: Path) -> tuple[Repeat, ...]:
        """Return the repeats of the classes on the way to an object, and of its own."""
        loops = ((depth, sorted(self._repeats.get(path[:depth], ()))) for depth in range(len(path) + 1))
        return tuple(Repeat(depth, loop) for depth, paths in loops for loop in paths if loop)


@lru_cache(shapes.CLASSES_CACHED)
def fields_within(kind: Any, owns_unmarked: bool) -> list[ClassField]:
    """`owns_unmarked` says whether a document without a mark may be of the declared class."""
    walk = _Walk(kind)
    fields = []
    for path, shape, is_declared in walk.classes:
        tag_name, tags = _tags_of(shape)
        if is_declared and (owns_unmarked or path):
            tags += (None,)
        repeats = walk.repeats_at(path)
        names = frozenset(field.name for field in shape.fields)
        for field in shape.fields:
            current = FormerName((*path, field.name), field.name, repeats, tag_name, tags)
            fields.append(ClassField(current, _former_names_of(field), names))
    return fields


def _former_names_of(field: FieldShape) -> tuple[str, ...]:
    """Return every other name from which a field is read, unless no class can have stored it under that."""
    return field.other_names if field.has_history else ()


def _tags_of(shape: Shape) -> tuple[str, tuple[str | int | None, ...]]:
    """Return the property that tells the objects of a class from others, and its values in them."""
    if (tag := tag_of(shape)) is not None and type(tag[1]) in (str, int):
        return tag[0], (tag[1],)
    return CLASS, distinct((shape.of.__name__, *marks_of(shape.of)))


def _family_of(kind: Any) -> list[Shape]:
    """Return a class and its subclasses."""
    with suppress(NameError):  # No object of a class whose annotations cannot be resolved is ever written.
        if (base := shapes.shape_of(kind)) is not None:
            return [shape for shape in base.family() if shape.fields]
    return []
