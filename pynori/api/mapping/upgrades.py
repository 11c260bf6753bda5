"""Handles updates of documents in an old form, which a validator of the class *upgrades* whenever it reads them.

An update normally stores only the fields that it sets. With such a validator, that may not be enough. Suppose that it
derives `first` and `last` from an old property `name`, and the update sets `first`. At the next read, the validator may
put the old value back, or it may see the new form and no longer supply `last`. In those cases, the upgraded fields are
stored too.

But a validator may also mask a stored value, or derive one field from another, and what it shows must then not be
stored. So a stored value is replaced only where the update would otherwise have no effect. No property is ever dropped,
since another class may need it.

Validators are opaque, so all of this is found out by trial reads (`Reread`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable

import msgspec

from pynori.api.document import Members
from pynori.api.mapping.shapes import FieldShape, Shape
from pynori.api.values import to_json
from pynori.errors import DocumentDoesNotFit

Reread = Callable[[Members], Members]  # from stored properties to those that the class writes for their object
_PROBE = msgspec.Raw(b'"a value that no document has"')


def with_upgraded_fields(
    shape: Shape, stored: Members, updated: Members, changed: Iterable[FieldShape], reread: Reread
) -> Members:
    """Return the properties to store for an update: `updated`, plus any upgraded fields that must be stored too.

    `stored` holds the properties before the update, and `changed` the fields that the update sets.

    Raises: DocumentDoesNotFit if the class takes a changed field from a property that it does not write.
    """
    before = None if shape.is_passive else _try_read(stored, reread)
    if before is None:
        return updated
    changed_names = {field.name for field in changed}
    supplied = {
        name: text
        for name, text in before.items()
        if name in shape.by_name and name not in changed_names and stored.get(name) != text
    }
    if supplied:
        second_reading = _try_read(stored | before, reread) or {}  # a validator may also change a value at every read
        stable = {name: text for name, text in supplied.items() if second_reading.get(name) == text}
        updated = _with_upgrade(shape, stored, before, updated, stable, changed_names, reread)
    # The document has properties that the class does not write, such as a former name, and one may override a field.
    if stored.keys() - (before.keys() & shape.by_name.keys()):
        _refuse_overridden(shape, before, updated, changed_names, reread)
    return updated


def _with_upgrade(
    shape: Shape,
    stored: Members,
    before: Members,
    updated: Members,
    supplied: Members,
    changed: Collection[str],
    reread: Reread,
) -> Members:
    """Return `updated` with those of the `supplied` fields that must be stored for the update to read back correctly.

    `before` is what the class reads from `stored`. `supplied` holds the unchanged fields that it reads differently from
    how they are stored.
    """
    actual = _try_read(updated, reread)
    intended = _try_read(updated | supplied, reread)
    if intended is None:
        return updated
    kept_if_supplied = [name for name in changed if intended.get(name) == updated.get(name)]
    if actual is not None and any(actual.get(name) != updated.get(name) for name in kept_if_supplied):
        return _with_needed(updated, supplied, changed, reread)  # Otherwise the next read would undo the update.
    replaces_old_form = any(stored.get(name) != before.get(name) for name in changed)
    if not replaces_old_form:
        return updated
    absent = {name: text for name, text in supplied.items() if _is_default(shape.by_name[name], stored.get(name))}
    if actual is None:
        return updated | absent
    return updated | {
        name: text
        for name, text in absent.items()
        if actual.get(name) != text and _is_default(shape.by_name[name], actual.get(name))
    }


def _is_default(field: FieldShape, text: msgspec.Raw | None) -> bool:
    """Return whether a JSON value is the field's default. None counts as a default that the class omits."""
    try:
        return text is None or (field.default is not None and to_json(field.default()) == bytes(text))
    except TypeError:
        return False


def _with_needed(updated: Members, supplied: Members, changed: Collection[str], reread: Reread) -> Members:
    """Add the supplied fields, but keep a stored value wherever replacing it makes no difference to the class.

    A stored value may hold more than the class shows.
    """

    def values_of(members: Members) -> list[msgspec.Raw | None] | None:
        reading = _try_read(members, reread)
        return None if reading is None else [reading.get(name) for name in (*changed, *supplied)]

    upgraded = updated | supplied
    intended = values_of(upgraded)
    for name in supplied:
        if name in updated and values_of(upgraded | {name: updated[name]}) == intended:
            upgraded[name] = updated[name]
    return upgraded


def _refuse_overridden(shape: Shape, before: Members, updated: Members, changed: Iterable[str], reread: Reread) -> None:
    """Raise DocumentDoesNotFit if the class would read a changed field's old value from another stored property."""
    actual = _try_read(updated, reread) or {}
    for name in changed:
        old_text = before.get(name)
        if name not in updated or updated[name] == old_text or actual.get(name) != old_text:
            continue
        declared = {other: text for other, text in before.items() if other in shape.by_name}
        as_put = _try_read(declared | {name: updated[name]}, reread)
        if as_put is None or as_put.get(name) == old_text:
            continue
        # If the class uses the other property only as a fallback for an empty value, it will keep the probe.
        with_probe = _try_read(updated | {name: _PROBE}, reread)
        if with_probe is not None and with_probe.get(name) == old_text:
            raise DocumentDoesNotFit(
                f"`{name}` cannot be updated, because {shape.of.__name__} reads it from another stored property, such "
                "as its former name. Put the whole object, which drops that property, or migrate the collection."
            )


def _try_read(members: Members, reread: Reread) -> Members | None:
    """Return the properties as the class reads and writes them back, or None if it refuses them.

    These are trial reads, for which its validators may raise anything.
    """
    try:
        return reread(members)
    except Exception:
        return None
