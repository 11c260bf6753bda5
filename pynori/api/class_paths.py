"""Lists the fields of a class and of those within it, with the places in a document at which each may be stored.

A path is as in `FormerName`. A renamed field leads to its objects under each of its names. A class within itself is not
entered again. The path that leads back to it is a `Repeat`. Only the classes that lead to a former name are entered,
since a large model has far more paths than classes.

The list may lack places, as of a loop within a loop, but leaves out an object whose class is in doubt. So the
writer refuses no valid write, and what it lets pass is refused by the next read (`mapping/former_names.py`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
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

# Classes that all refer to each other have exponentially many paths. The shortest ones are taken.
_PATH_COUNT_MAX: Final = 128
_REPEAT_COUNT_MAX: Final = 8  # of one path
_FORM_COUNT_MAX: Final = 16  # of a generic class, which may contain itself with ever longer type arguments


class ClassField(NamedTuple):
    """A field of one class at one path."""

    current: FormerName  # says where it is and which objects have it. Its `name` is the present one.
    former_names: tuple[str, ...]
    names_in_class: frozenset[str]  # the present names of all fields of its class


class _Class(NamedTuple):
    shape: Shape
    takes_unmarked: bool  # An object without a mark can only be of this class, as far as its annotation says.
    is_alone: bool  # No annotation on the way allows another kind of object, apart from subclasses.


@lru_cache(shapes.CLASSES_CACHED)
def fields_within(kind: Any, owns_unmarked: bool, recorded_paths: frozenset[Path]) -> list[ClassField]:
    """Return the fields of the objects that lead to a former name, or lie on the way to one of `recorded_paths`.

    `owns_unmarked` says whether a document without a mark may be of the declared class.
    """
    own_paths = {(*path, ANY_KEY) for path in _Walk(kind, frozenset()).classes}
    walk = _Walk(kind, recorded_paths | own_paths)  # This one also finds the other classes at those paths.
    fields = []
    for path, classes in walk.classes.items():
        repeats = walk.repeats_at(path)
        is_certain = owns_unmarked and walk.has_one_meaning(path)
        for shape, takes_unmarked, _ in classes:
            tag_name, tags = _tags_of(shape)
            if takes_unmarked and is_certain:
                tags += (None,)
            names = frozenset(field.name for field in shape.fields)
            for field in shape.fields:
                current = FormerName((*path, field.name), field.name, repeats, tag_name, tags)
                fields.append(ClassField(current, _former_names_of(shape, field), names))
    return fields


class _Walk:
    """Finds the classes at each path of one annotation, shallow ones first."""

    def __init__(self, kind: Any, recorded_paths: frozenset[Path]) -> None:
        self.classes: dict[Path, list[_Class]] = {}
        self._repeats: dict[Path, set[Path]] = {}  # by the path of the class that is within itself
        self._paths_in_doubt: set[Path] = set()  # those with a repeat that may lead to other objects too
        self._leading = _classes_leading_to_former_names(kind)
        self._recorded = {path[:length] for path in recorded_paths for length in range(len(path))}
        waiting = list(_classes_in(kind, ()))
        for path, found in waiting:
            if self._enter(path, found):
                for field in found.shape.fields:
                    for name in (field.name, *_former_names_of(found.shape, field)):
                        waiting += _classes_in(field.kind, (*path, name))

    def _enter(self, path: Path, found: _Class) -> bool:
        """Note a class at a path, and return whether to go on with its fields."""
        for outer_path in (path[:length] for length in range(len(path))):
            if any(found.shape is outer.shape for outer in self.classes.get(outer_path, ())):
                self._repeats.setdefault(outer_path, set()).add(path[len(outer_path) :])
                if not (found.is_alone and self._agree_on(path)):
                    self._paths_in_doubt.add(outer_path)
                return False
        has_room = path in self.classes or len(self.classes) < _PATH_COUNT_MAX
        is_wanted = (found.shape in self._leading and has_room) or path in self._recorded
        if not is_wanted or found in self.classes.get(path, ()):
            return False
        self.classes.setdefault(path, []).append(found)
        return True

    def has_one_meaning(self, path: Path) -> bool:
        """Return whether only one annotation applies at a path, and wherever its repeats lead."""
        outer_paths = (path[:length] for length in range(len(path) + 1))
        return self._paths_in_doubt.isdisjoint(outer_paths) and self._agree_on(path)

    def _agree_on(self, path: Path) -> bool:
        """Return whether all classes on the way to a path agree on what is there."""
        for length in range(len(path)):
            outer_classes = self.classes.get(path[:length], [])
            fields = (field for outer in outer_classes for field in outer.shape.fields)
            kinds = [field.kind for field in fields if path[length] in (field.name, *field.other_names)]
            if not all(outer.is_alone for outer in outer_classes) or any(kind != kinds[0] for kind in kinds):
                return False
        return True

    def repeats_at(self, path: Path) -> tuple[Repeat, ...]:
        """Return the repeats of the classes on the way to an object, and of its own."""
        loops = ((depth, loop) for depth in range(len(path) + 1) for loop in self._repeats.get(path[:depth], ()))
        shortest = sorted((len(loop), depth, loop) for depth, loop in loops)[:_REPEAT_COUNT_MAX]
        return tuple(Repeat(depth, loop) for _, depth, loop in shortest)


def _classes_leading_to_former_names(kind: Any) -> set[Shape]:
    """Return the classes within an annotation that have a former name, or contain one that does."""
    holders: dict[Shape, list[Shape]] = {found.shape: [] for _, found in _classes_in(kind, ())}  # of each class
    listed = list(holders)
    form_counts: Counter[type] = Counter()
    for shape in listed:
        for inner in {found.shape for field in shape.fields for _, found in _classes_in(field.kind, ())}:
            if inner not in holders and form_counts[inner.of] < _FORM_COUNT_MAX:
                form_counts[inner.of] += 1
                listed.append(inner)
            holders.setdefault(inner, []).append(shape)
    leading = [shape for shape in listed if any(_former_names_of(shape, field) for field in shape.fields)]
    for shape in leading:
        leading += set(holders[shape]).difference(leading)
    return set(leading)


def _classes_in(
    kind: Any, path: Path, outer: tuple[Any, ...] = (), is_alone: bool = True
) -> Iterator[tuple[Path, _Class]]:
    """Yield the classes of an annotation and of its items, with their subclasses and the paths of their objects."""
    options = stored_options(kind)
    is_alone = is_alone and sum(map(_may_hold_objects, options)) == 1
    for option in (option for option in options if option not in outer):
        if shapes.is_mapping(option) and shapes.shape_of(option) is None:
            yield from _classes_in(shapes.item_of(option), (*path, ANY_KEY), (*outer, option), is_alone)
        elif shapes.is_sequence(option):
            items = [shapes.item_of(option, index) for index in range(max(1, len(get_args(shapes.bare(option)))))]
            holding = [item for item in items if any(map(_may_hold_objects, stored_options(item)))]
            for item in holding:  # A tuple may have several kinds.
                yield from _classes_in(item, path, (*outer, option), is_alone and holding.count(item) == len(holding))
        for shape in _family_of(option):
            yield path, _Class(shape, is_alone and shape is shapes.shape_of(option), is_alone)


def _may_hold_objects(option: Any) -> bool:
    return option is Any or shapes.is_mapping(option) or shapes.is_sequence(option) or bool(_family_of(option))


def _former_names_of(shape: Shape, field: FieldShape) -> tuple[str, ...]:
    """Return every other name under which a class may have stored a field. That of another field is only a default."""
    return tuple(name for name in field.other_names if name not in shape.shared_names) if field.has_history else ()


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
