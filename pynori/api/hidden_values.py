"""Records the former names of a class, and refuses a class that would miss the values under a recorded one.

**Invariant:** a former name stays in the catalog while a document depends on it. Meanwhile the writer lets no write
hide a value under it (`ext/pynori_core/writer/former_names.pyx`), and a class that reads only one of the two names is
refused at its first call.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from pynori.api.mapping import shapes
from pynori.api.mapping.contents import stored_options
from pynori.api.mapping.history import marks_of
from pynori.api.mapping.marks import CLASS
from pynori.api.mapping.relatives import tag_of
from pynori.api.mapping.shapes import FieldShape, Shape
from pynori.api.models import Model
from pynori.documents.classes import ClassRecord, FormerName, distinct
from pynori.documents.unique_rules import Path
from pynori.errors import InvalidArgument

_ANY_KEY: Final = "*"  # in a path, for the keys of a mapping
_PATH_COUNT_MAX: Final = 10_000  # Classes that refer to each other have exponentially many paths.


class UnreadName(NamedTuple):
    """Says that the field of a class at `path` is not read from `name`, although documents may have it there."""

    path: Path
    name: str
    former_names: tuple[str, ...] = ()  # that the class does read
    marks: frozenset[str | None] | None = None  # of the objects with that field, with None for unmarked ones; or all

    def is_in(self, document: Any) -> bool:
        """Return whether the class would miss a value of a document."""
        for holder in _holders(document, self.path[:-1]):
            mark = holder.get(CLASS)
            is_own = self.marks is None or (mark if isinstance(mark, str) else None) in self.marks
            lacks_field = holder.keys().isdisjoint((self.path[-1], *self.former_names))
            if is_own and lacks_field and holder.get(self.name) is not None:
                return True
        return False

    def refusal(self, id: str) -> InvalidArgument:
        stored_path = ".".join((*self.path[:-1], self.name))
        read_path = ".".join(self.path)
        return InvalidArgument(
            f"the field '{read_path}' is renamed, and document '{id}' has its value in '{stored_path}', which the "
            f"class does not read. Annotate the field with Formerly({self.name!r}), or first migrate with "
            f"Rename({stored_path!r}, {read_path!r})."
        )


def find_unread_names(model: Model[Any], record: ClassRecord, owns_unmarked: bool) -> list[UnreadName]:
    """Return the recorded names of renamed fields that a class does not read together."""
    fields = _fields_by_path(model.kind) if record.former_names else {}
    unread = []
    for path, former_names in fields.items():
        for name in _linked_names(record, path, former_names):
            # Another field has its own value, unless it has taken over a name that this one has given up.
            if (*path[:-1], name) not in fields or FormerName(path, name) in record.former_names:
                unread.append(UnreadName(path, name, former_names, _marks_with(model, path, owns_unmarked)))
    return unread


def _linked_names(record: ClassRecord, path: Path, former_names: tuple[str, ...]) -> list[str]:
    """Return the further names that a field has had before or after those of a class, through any number of renames."""
    pairs = [(former.name, former.path[-1]) for former in record.former_names if former.path[:-1] == path[:-1]]
    names = [path[-1], *former_names]
    for name in names:
        names += distinct(other for pair in pairs if name in pair for other in pair if other not in names)
    return names[1 + len(former_names) :]


def _marks_with(model: Model[Any], field_path: Path, owns_unmarked: bool) -> frozenset[str | None]:
    """Return the marks of the classes that have a field."""
    marks: set[str | None] = set()
    for path, shape, is_declared in _classes_within(model.kind):
        if path == field_path[:-1] and any(field.name == field_path[-1] for field in shape.fields):
            marks.update((shape.of.__name__, *marks_of(shape.of)))
            if tag_of(shape) is not None or (is_declared and (owns_unmarked or path)):
                marks.add(None)
    return frozenset(marks)


def with_former_names(record: ClassRecord, model: Model[Any], drops_others: bool) -> ClassRecord:
    """Add the former names of a class. With `drops_others`, they replace the recorded ones of its fields.

    A name that the class has given to another field is dropped in any case. The caller has found no `UnreadName`.
    """
    fields = _fields_by_path(model.kind)
    kept = (
        former
        for former in record.former_names
        if former.path not in fields or not (drops_others or former.path_before in fields)
    )
    shared_pairs = _pairs_in_one_class(model.kind)
    own = (FormerName(path, name) for path, names in fields.items() for name in names)
    wanted = distinct((*kept, *(former for former in own if former not in shared_pairs)))
    return record if set(wanted) == set(record.former_names) else replace(record, former_names=wanted)


@lru_cache(shapes.CLASSES_CACHED)
def _fields_by_path(kind: Any) -> dict[Path, tuple[str, ...]]:
    """Return the former names of each field, shallow ones first."""
    names: dict[Path, tuple[str, ...]] = {}
    for path, shape, _ in _classes_within(kind):
        for field in shape.fields:
            field_path = (*path, field.name)
            names[field_path] = distinct((*names.get(field_path, ()), *field.former_names))
    return names


@lru_cache(shapes.CLASSES_CACHED)
def _pairs_in_one_class(kind: Any) -> set[FormerName]:
    """Return the former names that a relative has as a field beside the current one. Its objects need both."""
    fields = _fields_by_path(kind)
    return {
        FormerName((*path, field.name), name)
        for path, shape, _ in _classes_within(kind)
        for field in shape.fields
        for name in fields[(*path, field.name)]
        if any(other.name == name for other in shape.fields)
    }


def _classes_within(kind: Any) -> Iterator[tuple[Path, Shape, bool]]:
    """Yield the classes of the objects at each path, and whether each is the declared one and not a subclass.

    Shallow ones come first. A class within itself is not entered again.
    """
    waiting: list[tuple[Path, Any, tuple[Any, ...]]] = [((), kind, ())]
    for path, inner, outer in waiting:
        if len(waiting) > _PATH_COUNT_MAX:
            break
        for option in (option for option in stored_options(inner) if option not in outer):
            if shapes.is_mapping(option) and shapes.shape_of(option) is None:
                waiting.append(((*path, _ANY_KEY), shapes.item_of(option), (*outer, option)))
            elif shapes.is_sequence(option):
                waiting.append((path, shapes.item_of(option), (*outer, option)))
            fields: dict[str, FieldShape] = {}
            for shape in _family_of(option):
                yield path, shape, shape is shapes.shape_of(option)
                fields |= {field.name: field for field in shape.fields}
            waiting += [((*path, name), field.kind, (*outer, option)) for name, field in fields.items()]


def _family_of(kind: Any) -> list[Shape]:
    """Return a class and its subclasses."""
    with suppress(NameError):  # No object of a class whose annotations cannot be resolved is ever written.
        if (base := shapes.shape_of(kind)) is not None:
            return [shape for shape in base.family() if shape.fields]
    return []


def _holders(value: Any, path: Sequence[str]) -> Iterator[dict[str, Any]]:
    """Yield the objects at a path, on which a list stands for its items."""
    if isinstance(value, list):
        for item in value:
            yield from _holders(item, path)
    elif isinstance(value, dict) and not path:
        yield value
    elif isinstance(value, dict):
        for inner in value.values() if path[0] == _ANY_KEY else [value.get(path[0])]:
            yield from _holders(inner, path[1:])
