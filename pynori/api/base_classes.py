"""Decides which documents of a collection are those of a class, given the catalog's `ClassRecord`.

**Invariant:** an unmarked document is treated as if it had the mark of the collection's *base class*. Where neither the
record nor the name of the collection tells which class that is, it is refused. A class that has no relatives is exempt:
nothing tells it from a renamed base class, or from a view that the program has asked for by the collection's name.

A marked document is never read as a relative of its class, nor by a class that shares its collection with others and
does not know the mark.

Which class may store unmarked objects thus follows from the program's text, and never from the order of writes.

The functions here send no request.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from pynori.api.mapping.history import marks_of
from pynori.api.mapping.relatives import ancestors_of, class_named, is_in_union, note_union
from pynori.api.mapping.shapes import Shape, shape_of
from pynori.api.models import Model
from pynori.api.names import folded
from pynori.documents.classes import BaseClass, ClassRecord
from pynori.errors import InvalidArgument


class Unmarked(NamedTuple):
    """What a class makes of the documents that have no mark."""

    mark: str = ""  # that of their class, if it is known and is another one
    is_readable: bool = True
    is_own: bool = False  # The class stores its objects without a mark. A union reads them as the member that fits.


OWN: Final = Unmarked(is_own=True)
UNKNOWN: Final = Unmarked(is_readable=False)


def find_unmarked(model: Model[Any], collection: str, record: ClassRecord, is_declared: bool) -> Unmarked:
    """`is_declared` says that this program has named the base class."""
    for names in (record.base_names, record.former_bases):
        if (unmarked := _under_known_base(model, set(names), is_declared or _is_admitted(model, record))) is not None:
            return unmarked
    shape, *others = model.shapes
    if others or (folded(collection) == folded(model.collection or "") and not is_among(shape, record.ancestors)):
        return OWN
    has_relatives = ancestors_of(model.shapes) or is_in_union(shape.of)
    return UNKNOWN if has_relatives or is_among(shape, {*record.marks, *record.ancestors}) else OWN


class Standing(NamedTuple):
    """What a collection's record means for one class."""

    unmarked: Unmarked = UNKNOWN
    is_member: bool = False  # The collection is meant to have objects of the class.
    is_exclusive: bool = True  # It is one class among others, so a mark that the program does not know is not its own.
    other_marks: frozenset[str] = frozenset()  # the recorded ones of the classes whose documents it leaves out


def find_standing(model: Model[Any], collection: str, record: ClassRecord, is_declared: bool) -> Standing:
    unmarked = find_unmarked(model, collection, record, is_declared)
    if len(model.shapes) > 1:
        return Standing(unmarked, is_member=True, is_exclusive=False)
    is_admitted = _is_admitted(model, record)
    is_exclusive = is_admitted or not unmarked.is_own
    other_marks = frozenset(record.marks) - model.own_names()
    is_member = is_admitted or is_declared or unmarked.is_own
    return Standing(unmarked, is_member, is_exclusive, other_marks if is_exclusive else other_marks & model.relatives())


def _under_known_base(model: Model[Any], names: set[str], is_member: bool) -> Unmarked | None:
    """Return None unless one of the names is that of the class or of a relative.

    A sibling or a superclass of the base class may be meant as a view of it or as its successor, unless `is_member`.
    """
    family = {shape.of: shape for declared in model.shapes for shape in declared.family() if is_among(shape, names)}
    others = names & model.relatives()
    if not family:
        if len(others) != 1:
            return UNKNOWN if others else None
        is_subclass = any(is_among(ancestor, others) for ancestor in ancestors_of(model.shapes))
        return Unmarked(others.pop(), is_readable=False) if is_subclass or is_member else UNKNOWN
    if others:
        return UNKNOWN
    if len(model.shapes) == 1 and model.shapes[0].of in family:
        return OWN
    marks = {marks_of(kind)[0] for kind in family}
    if len(model.shapes) > 1:
        return Unmarked(marks.pop()) if len(marks) == 1 else OWN
    return Unmarked(marks.pop()) if len(marks) == 1 and is_member else UNKNOWN


def _is_admitted(model: Model[Any], record: ClassRecord) -> bool:
    return is_among(model.shapes[0], record.marks)


def note_recorded_union(model: Model[Any], record: ClassRecord) -> None:
    """Make a class a relative of the classes of the program that the collection stores with a mark."""
    own = model.shapes[0]
    if not is_among(own, (*record.base_names, *record.marks)):
        return
    for mark in set(record.marks) - model.own_names() - model.relatives():
        kind = class_named(mark, own.of)
        if kind is not None and (shape := shape_of(kind)) is not None:
            note_union([own, shape])


def refuse_namesake(shape: Shape, collection: str, record: ClassRecord, writes: bool) -> None:
    """Raise InvalidArgument if a class may have come to the collection of another only by their equal names."""
    namesakes = [base for base in record.bases if base.name == shape.of.__name__]
    is_earlier_version = any(former.path[1:] == () and former.name in shape.by_name for former in record.former_names)
    if namesakes and not is_earlier_version and not any(_is_version_of(shape, base, writes) for base in namesakes):
        name = shape.of.__name__
        raise InvalidArgument(
            f"the collection '{collection}' belongs to {namesakes[0].module}.{name}, which has other fields than "
            f"{shape.of.__module__}.{name}. Give this class a collection of its own or, if both describe the same "
            f"documents, name that one: db.collection({name}, {collection!r})."
        )


def _is_version_of(shape: Shape, base: BaseClass, writes: bool) -> bool:
    """A class may change its module or some of its fields. One that has only recorded fields may read."""
    fields, recorded = set(shape.by_name), set(base.fields)
    if fields == recorded or (not writes and fields <= recorded):
        return True
    if any(recorded.intersection(field.other_names) for field in shape.fields):
        return True
    fields.discard("id")
    recorded.discard("id")
    return base.module == shape.of.__module__ and bool(fields & recorded or not fields or not recorded)


def base_class_of(shape: Shape) -> BaseClass:
    ancestors = tuple(ancestor.of.__name__ for ancestor in ancestors_of([shape]))
    return BaseClass(shape.of.__name__, shape.of.__module__, tuple(sorted(shape.by_name)), ancestors)


def is_among(shape: Shape, names: Iterable[str]) -> bool:
    """Return whether some names include that of a class, or one of its marks."""
    return not {shape.of.__name__, *marks_of(shape.of)}.isdisjoint(names)
