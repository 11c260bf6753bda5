"""Finds the annotation of each part of a column, over all members of a union and all subclasses of a class."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any, Literal, NewType, Union, cast, get_args
from uuid import UUID

from pynori.api.mapping import shapes
from pynori.api.mapping.history import marks_of
from pynori.api.mapping.marks import sole_shape_marked

SCALARS = (int, float, str, bytes, bytearray, Decimal, date, time, timedelta, UUID)


def classes_of(kind: Any) -> list[shapes.Shape]:
    return list(filter(None, map(shapes.shape_of, shapes.options_of(kind))))


def family_of(kind: Any) -> list[shapes.Shape]:
    return [shape for base in classes_of(kind) for shape in base.family()]


def member_kind(kind: Any, name: str) -> Any:
    """Return the annotation of a property of the objects or mappings that `kind` describes."""
    fields = [shape.by_name[name].kind for shape in family_of(kind) if name in shape.by_name]
    return _union(fields + [shapes.item_of(option) for option in shapes.options_of(kind) if shapes.is_mapping(option)])


def item_kind(kind: Any) -> Any:
    """Return the annotation that covers all items of the sequences that `kind` describes."""
    sequences = filter(shapes.is_sequence, shapes.options_of(kind))
    return _union([item for option in sequences for item in get_args(shapes.bare(option)) if item is not ...])


def excludes_objects(kind: Any) -> bool:
    """Return whether an annotation certainly has no value that is stored as an object."""
    return all(
        shapes.is_a(option, (*SCALARS, Enum)) or shapes.is_sequence(option) or shapes.origin_of(option) is Literal
        for option in shapes.options_of(kind)
    )


def current_mark(kind: Any, mark: Any) -> Any:
    """Return the present mark of the class that has or had a mark. Any other value is returned as it is."""
    shape = sole_shape_marked(classes_of(kind), mark) if isinstance(mark, str) else None
    return mark if shape is None else marks_of(shape.of)[0]


def _union(kinds: list[Any]) -> Any:
    distinct = [kind for position, kind in enumerate(kinds) if kind not in kinds[:position]]
    if len(distinct) <= 1:
        return distinct[0] if distinct else Any
    return cast("Any", Union)[tuple(map(_hashable, distinct))]


def _hashable(kind: Any) -> Any:
    """Return an equivalent annotation that `Union` can hash, whatever metadata it has."""
    try:
        hash(kind)
    except TypeError:
        return cast("Any", NewType)("Option", kind)
    return kind


def kinds_within(kind: Any) -> Iterator[Any]:
    """As `shapes.types_within`, but with the fields of subclasses."""
    seen: set[shapes.Shape] = set()
    pending = [kind]
    while pending:
        for inner in shapes.types_within(pending.pop(), seen):
            yield inner
            # Type arguments are visited anyway. Passed on to subclasses, they might grow without end.
            pending += [shape.of for shape in family_of(inner) if shapes.shape_of(shape.of) not in seen]


def may_have_decimals(kind: Any) -> bool:
    return any(inner is Decimal for inner in kinds_within(kind))
