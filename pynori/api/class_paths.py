"""`ClassPaths`, which says where in a document the objects of each nested class may be stored.

A path is as in `FormerName`. A renamed field leads to its objects under each of its names. A class within itself is not
entered again. The names that lead back to it are its *repeats*.
"""

from __future__ import annotations

from contextlib import suppress
from functools import lru_cache
from typing import Any, Final, NamedTuple

from pynori.api.mapping import shapes
from pynori.api.mapping.contents import stored_options
from pynori.api.mapping.history import marks_of
from pynori.api.mapping.relatives import tag_of
from pynori.api.mapping.shapes import Shape
from pynori.documents.classes import ANY_KEY, distinct
from pynori.documents.unique_rules import Path

_PATH_COUNT_MAX: Final = 10_000  # Classes that refer to each other have exponentially many paths.


class _Class(NamedTuple):
    shape: Shape
    is_declared: bool  # It is not a subclass of the one in the annotation.


class _Visit(NamedTuple):
    path: Path
    kind: Any
    outer: tuple[tuple[Any, Path], ...]  # the annotations on the way, each with its path


class ClassPaths:
    """The classes and fields at each path of one annotation, shallow ones first. Immutable."""

    def __init__(self, kind: Any) -> None:
        self.former_names: dict[Path, tuple[str, ...]] = {}  # of every field, even if it has none
        self._classes: dict[Path, list[_Class]] = {}
        self._repeats: dict[Path, set[str]] = {}  # by the path of the class that is within itself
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
                self._repeats.setdefault(earlier_path, set()).update(path[len(earlier_path) :])
                return []
        outer = (*visit.outer, (option, path))
        if shapes.is_mapping(option) and shapes.shape_of(option) is None:
            return [_Visit((*path, ANY_KEY), shapes.item_of(option), outer)]
        inner = [_Visit(path, shapes.item_of(option), outer)] if shapes.is_sequence(option) else []
        kinds: dict[str, list[Any]] = {}
        for shape in _family_of(option):
            self._classes.setdefault(path, []).append(_Class(shape, shape is shapes.shape_of(option)))
            for field in shape.fields:
                known_names = self.former_names.get((*path, field.name), ())
                self.former_names[*path, field.name] = distinct((*known_names, *field.former_names))
                for name in (field.name, *field.former_names):
                    if field.kind not in kinds.setdefault(name, []):
                        kinds[name].append(field.kind)
                        inner.append(_Visit((*path, name), field.kind, outer))
        return inner

    def repeats_at(self, field_path: Path) -> tuple[str, ...]:
        """Return the repeats of the classes on the way to a field."""
        holder_paths = (field_path[:length] for length in range(len(field_path)))
        return tuple(sorted({name for path in holder_paths for name in self._repeats.get(path, ())}))

    def has_class_with(self, path: Path, names: set[str]) -> bool:
        """Return whether one class at a path has all of some fields."""
        return any(names <= {field.name for field in shape.fields} for shape, _ in self._classes[path])

    def marks_with(self, field_path: Path, owns_unmarked: bool) -> frozenset[str | None]:
        """Return the marks of the classes that have a field, with None if an unmarked object may be of one of them."""
        marks: set[str | None] = set()
        for shape, is_declared in self._classes[field_path[:-1]]:
            if any(field.name == field_path[-1] for field in shape.fields):
                marks.update((shape.of.__name__, *marks_of(shape.of)))
                if tag_of(shape) is not None or (is_declared and (owns_unmarked or len(field_path) > 1)):
                    marks.add(None)
        return frozenset(marks)


@lru_cache(shapes.CLASSES_CACHED)
def paths_of(kind: Any) -> ClassPaths:
    return ClassPaths(kind)


def _family_of(kind: Any) -> list[Shape]:
    """Return a class and its subclasses."""
    with suppress(NameError):  # No object of a class whose annotations cannot be resolved is ever written.
        if (base := shapes.shape_of(kind)) is not None:
            return [shape for shape in base.family() if shape.fields]
    return []
