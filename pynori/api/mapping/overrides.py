"""Keeps the code of a class that upgrades old documents from overriding the new values of an update.

An update keeps all other properties as they are stored. A validator that reads a field from its former name, or
converts documents with an old version number, would then put the old value back at every read.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from pynori.api.document import Members
from pynori.api.mapping.codec import CLASS
from pynori.api.mapping.shapes import FieldShape, Shape
from pynori.errors import DocumentDoesNotFit

Reread = Callable[[Members], Members]  # from stored properties to those that the class writes for their object


def without_overrides(shape: Shape, members: Members, changed: Iterable[FieldShape], reread: Reread) -> Members:
    """The properties to store so that the changed fields are read as after a `put`. Usually `members` itself.

    Raises: DocumentDoesNotFit if a property overrides a changed field and holds more than its old value.
    """
    actual = None if shape.is_passive else _reading(members, reread)
    if actual is None:
        return members
    names = [field.name for field in changed]
    altered = [name for name in names if actual.get(name) != members.get(name)]
    if not altered:
        return members
    others = {name: text for name, text in actual.items() if name in shape.by_name and name not in names}
    upgraded = members | others
    for name in altered:
        upgraded = _without_copies(shape, upgraded, name, reread)
    intended = _reading(upgraded, reread)
    if intended is None or all(intended.get(name) == actual.get(name) for name in altered):
        return members
    return _with_stored_texts(upgraded, members, others, reread)


def _without_copies(shape: Shape, members: Members, field_name: str, reread: Reread) -> Members:
    """Drops the properties that the class does not write, and from which it takes the value of a field."""
    actual = _reading(members, reread)
    if actual is None:
        return members
    unwritten = [name for name in members if name not in shape.by_name or name not in actual]
    for name in unwritten:
        if actual.get(field_name) == members.get(field_name):
            break
        if name == field_name or name.endswith(CLASS):
            continue
        remaining = {other: text for other, text in members.items() if other != name}
        intended = _reading(remaining, reread)
        if intended is None or intended.get(field_name) == actual.get(field_name):
            continue
        if members[name] != actual.get(field_name):
            raise DocumentDoesNotFit(
                f"`{field_name}` cannot be updated, because {shape.of.__name__} computes it from the stored "
                f"property '{name}'. Put the whole object, which drops that property."
            )
        members, actual = remaining, intended
    return members


def _with_stored_texts(upgraded: Members, stored: Members, names: Iterable[str], reread: Reread) -> Members:
    """Gives fields their stored texts back where that changes no value, since those may hold unknown properties."""
    intended = _reading(upgraded, reread)
    for name in names:
        if name in stored and stored[name] != upgraded[name]:
            candidate = upgraded | {name: stored[name]}
            if _reading(candidate, reread) == intended:
                upgraded = candidate
    return upgraded


def _reading(members: Members, reread: Reread) -> Members | None:
    """None if the class refuses them. A validator that needs a missing key may raise KeyError."""
    try:
        return reread(members)
    except (DocumentDoesNotFit, LookupError):
        return None
