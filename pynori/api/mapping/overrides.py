"""Finds the undeclared properties that code of a class reads into a field, such as the former name of that field.

An update keeps undeclared properties, so such a one would win over the new value at every read.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from pynori.api.document import Members
from pynori.api.mapping.codec import CLASS
from pynori.api.mapping.shapes import FieldShape, Shape
from pynori.errors import DocumentDoesNotFit

Reread = Callable[[Members], Members]  # from stored properties to those that the class writes for their object


def without_overrides(shape: Shape, members: Members, changed: Iterable[FieldShape], reread: Reread) -> Members:
    """The properties without those that are only old copies of changed fields.

    Raises: DocumentDoesNotFit if a property overrides a changed field and holds more than its old value.
    """
    if shape.is_passive or shape.library != "pydantic":  # other libraries show their classes only declared fields
        return members
    undeclared = [name for name in members if name not in shape.by_name and not name.endswith(CLASS)]
    if not undeclared:
        return members
    actual = _reading(members, reread)
    for field in changed:
        for name in undeclared:
            if name not in members or actual is None or actual.get(field.name) == members.get(field.name):
                continue
            others = {other: text for other, text in members.items() if other != name}
            intended = _reading(others, reread)
            if intended is None or intended.get(field.name) == actual.get(field.name):
                continue
            if members[name] != actual.get(field.name):
                raise DocumentDoesNotFit(
                    f"`{field.attribute}` cannot be updated, because {shape.of.__name__} computes it from the stored "
                    f"property '{name}'. Put the whole object, which drops that property."
                )
            members, actual = others, intended
    return members


def _reading(members: Members, reread: Reread) -> Members | None:
    """None if the class refuses them. A validator that needs a missing key may raise KeyError."""
    try:
        return reread(members)
    except (DocumentDoesNotFit, LookupError):
        return None
