"""Decides which member of a union reads an object without a mark. **Invariant:** it is never guessed in silence."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any, get_args

from pynori.api.mapping.history import has_declared_mark
from pynori.api.mapping.relatives import tag_of
from pynori.api.mapping.shapes import FieldShape, Shape, bare, options_of, shape_of, types_within
from pynori.runtime.reporting.callers import warn_caller


class AmbiguousObject(ValueError):
    """An object fits several classes equally. No other reading may be tried in its place."""


def has_untagged_union(kind: Any) -> bool:
    """Return whether a kind contains, at any depth, a union of classes that no tag field tells apart."""
    classes = filter(None, map(shape_of, types_within(kind)))
    kinds = [kind, *(field.kind for shape in classes for field in shape.fields)]
    for inner in kinds:
        members = list(filter(None, map(shape_of, options_of(inner))))
        if len(members) > 1 and not all(map(tag_of, members)):
            return True
        kinds += [argument for argument in get_args(bare(inner)) if get_args(bare(argument)) and argument not in kinds]
    return False


def is_guessed(model: Shape, field: FieldShape) -> bool:
    """Return whether pydantic may have to guess the class of an object in a field of a model."""
    info = model.of.model_fields[field.attribute]
    has_function = any(type(note).__name__ == "Discriminator" for note in (info.discriminator, *info.metadata))
    return any(map(has_untagged_union, options_of(field.kind) if has_function else [field.kind]))


def choose_member(members: Sequence[Shape], fitting: Sequence[Shape], names: Collection[str]) -> Shape:
    """Return the class for an object with these properties, among those that it fits. Raises AmbiguousObject."""
    if len({shape.of for shape in fitting}) == 1 or all(shape.library == "typed dict" for shape in fitting):
        return fitting[0]
    counts = [_count_known(shape, names) for shape in fitting]
    closest = [shape for shape, count in zip(fitting, counts, strict=True) if count == max(counts)]
    titles = " and ".join(shape.of.__name__ for shape in fitting)
    message = f'an object without a mark fits {titles}. Set "@class" in the old objects with a migration.'
    if any(has_declared_mark(shape.of) for shape in members):
        if len(closest) > 1:
            raise AmbiguousObject(message)
        return closest[0]
    if closest != [fitting[0]]:
        warn_caller(f"{message} Until then, their class is guessed.")
    return fitting[0]


def _count_known(shape: Shape, names: Collection[str]) -> int:
    return sum(any(name in names for name in (field.name, *field.other_names)) for field in shape.fields)
