"""Decides which member of a union reads an object without a mark. **Invariant:** it is never guessed."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Annotated, Any, get_args, get_origin

from pynori.api.mapping.contents import content_of
from pynori.api.mapping.relatives import tag_of
from pynori.api.mapping.shapes import FieldShape, Shape, bare, options_of, shape_of
from pynori.api.mapping.type_variables import expand


class AmbiguousObject(ValueError):
    """An object fits several classes equally. No other reading may be tried in its place."""


def has_untagged_union(kind: Any) -> bool:
    """Return whether a kind contains, at any depth, a union of classes that no tag field or function tells apart."""
    kinds = [kind]
    for outer in kinds:
        choices = _choices_in(outer)
        tags = [tag_of(shape) for choice in choices if (shape := shape_of(options_of(choice)[0]))]
        if len(tags) > 1 and any(tag is None or tags.count(tag) > 1 for tag in tags):
            return True
        for option in options_of(outer):
            kinds += [inner for inner in _kinds_in(option) if inner not in kinds]
    return False


def _choices_in(kind: Any) -> list[Any]:
    """Return the members of a union. Those among which a function decides count as one."""
    if get_origin(kind) is Annotated and _has_function(get_args(kind)[1:]):
        return [kind]
    if options_of(kind) == [kind]:
        return [kind]
    if (definition := expand(kind)) is not kind:
        return _choices_in(definition)
    return [choice for member in get_args(bare(kind)) for choice in _choices_in(member)]


def _has_function(notes: Sequence[Any]) -> bool:
    return any(
        type(part).__name__ == "Discriminator"
        for note in notes
        for part in (note, getattr(note, "discriminator", None))
    )


def _kinds_in(kind: Any) -> list[Any]:
    """Return the annotations of the values directly inside a value."""
    if (shape := shape_of(kind)) is not None:
        return [inner for field in ([shape.root] if shape.root else shape.fields) for inner in _kinds_of(shape, field)]
    if (content := content_of(kind)) is not None:
        return [content]
    return list(get_args(bare(kind)))


def _kinds_of(shape: Shape, field: FieldShape) -> list[Any]:
    """Return the annotation of a field, or each of its members if a function decides among them."""
    if not field.is_stored:
        return []
    info = shape.of.model_fields[field.attribute] if shape.library == "pydantic" else None
    return options_of(field.kind) if info and _has_function([info, *info.metadata]) else [field.kind]


def is_guessed(model: Shape, field: FieldShape) -> bool:
    """Return whether pydantic may have to guess the class of an object in a field of a model."""
    return any(map(has_untagged_union, _kinds_of(model, field)))


def choose_member(fitting: Sequence[Shape], names: Collection[str]) -> Shape:
    """Return the class for an object with these properties, among those that it fits. Raises AmbiguousObject."""
    if len({shape.of for shape in fitting}) == 1 or all(shape.library == "typed dict" for shape in fitting):
        return fitting[0]
    counts = [count_known(shape, names) for shape in fitting]
    closest = [shape for shape, count in zip(fitting, counts, strict=True) if count == max(counts)]
    if len(closest) > 1:
        titles = " and ".join(shape.of.__name__ for shape in closest)
        raise AmbiguousObject(f'an object without a mark fits {titles}. Set "@class" in old objects with a migration.')
    return closest[0]


def count_known(shape: Shape, names: Collection[str]) -> int:
    return sum(any(name in names for name in (field.name, *field.other_names)) for field in shape.fields)
