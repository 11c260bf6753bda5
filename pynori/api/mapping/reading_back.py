"""Checks the result of a merge (`merging.py`) by reading it back, and repairs it if it is wrong.

A changed field has two candidate texts. The *plain* one is the JSON that the class writes for the new value. The
*merged* one also keeps what only the stored JSON had, such as unknown properties. The merged text is stored only if the
class reads it as the intended value. Otherwise the parts that differ, or else the whole field, fall back to the plain
text.

A part that was merged with the wrong stored text can thus lose unknown properties, but never a declared value.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import msgspec

from pynori.api.document import Members, decode, members_of
from pynori.api.mapping.dumpers import field_text
from pynori.api.mapping.merging import with_renewed
from pynori.api.mapping.origins import Origin, corresponds, is_list, is_object, texts_of_items
from pynori.api.mapping.shapes import FieldShape, Shape, shape_of
from pynori.api.mapping.survival import loss_of
from pynori.api.values import registered, to_json
from pynori.errors import DocumentDoesNotFit


class Reading(NamedTuple):
    """An object, and its properties as its class writes them."""

    value: Any
    texts: Members


def read_back(
    shape: Shape, fields: Sequence[FieldShape], merged: Members, changed: Reading, read: Callable[[Members], Reading]
) -> tuple[Members, Any]:
    """Return the properties to store for a changed object, and the object that they are read as.

    `merged` is the result of the merge, and `fields` are those whose merged text differs from their plain one.
    `changed` is the object as the program has left it. `read` reads some properties through the class. Raises
    DocumentDoesNotFit.
    """

    def agree(field: FieldShape, expected: Reading, actual: Reading) -> bool:
        """Return whether two readings have the same value in a field, or both lack it."""
        first, second = expected.texts.get(field.name), actual.texts.get(field.name)
        if first is None or second is None or _unordered(first) != _unordered(second):
            return first is second
        return not loss_of(shape.value_of(expected.value, field), shape.value_of(actual.value, field), field.kind, True)

    # Usually the merged properties are read as intended.
    with suppress(DocumentDoesNotFit):
        actual = read(merged)
        if all(actual.texts.get(field.name) == changed.texts[field.name] for field in fields):
            return merged, actual.value
    # Otherwise start from the plain texts. Field by field, put back the merged text, or a repaired one, if it fits.
    members = merged | {field.name: changed.texts[field.name] for field in fields}
    try:
        accepted = plain = read(members)
    except DocumentDoesNotFit:  # the class cannot read what it writes, so there is nothing to fall back on
        return merged, read(merged).value
    for field in fields:
        text: msgspec.Raw = (members | merged)[field.name]
        with suppress(DocumentDoesNotFit):
            for _ in ("as merged", "repaired"):
                actual = read(members | {field.name: text})
                if agree(field, changed, actual) or agree(field, plain, actual):
                    members[field.name] = text
                    accepted = actual
                    break
                text = _repaired(text, changed.texts[field.name], actual.texts.get(field.name))
    return members, accepted.value


def _repaired(merged: msgspec.Raw, plain: msgspec.Raw, actual: msgspec.Raw | None) -> msgspec.Raw:
    """Return a merged text in which the properties that were read back wrongly are replaced by their plain text.

    `actual` is what the class writes after reading `merged`. In a list, only missing properties are added.
    """
    if actual is None:
        return plain
    if actual == plain:
        return merged
    if all(map(is_object, (merged, plain, actual))):
        members, actual_members = members_of(merged), members_of(actual)
        for name, text in members_of(plain).items():
            if actual_members.get(name) != text:
                members[name] = _repaired(members[name], text, actual_members.get(name)) if name in members else text
        return msgspec.Raw(to_json(members))
    return with_renewed(merged, plain, actual) if is_list(plain) else plain


def _unordered(text: msgspec.Raw) -> str:
    """Return a canonical form of some JSON that does not depend on the order of items and properties, for comparing
    sets.
    """
    if is_object(text):
        return "{" + ",".join(sorted(f"{name!r}:{_unordered(part)}" for name, part in members_of(text).items())) + "}"
    if is_list(text):
        return "[" + ",".join(sorted(map(_unordered, texts_of_items(text)))) + "]"
    return bytes(text).decode()


def shown_text(stored: msgspec.Raw | None, written: msgspec.Raw, has_sets: bool) -> msgspec.Raw:
    """Return the JSON that a class writes for a value that it has read, with what only the stored JSON has.

    That is unknown properties, further digits, the spelling of a time, and the order of a set.
    """
    if stored is None or stored == written:
        return written
    if has_sets and _unordered(stored) == _unordered(written):
        return stored
    if is_object(stored) and is_object(written):
        members = members_of(stored)
        for name, text in members_of(written).items():
            members[name] = shown_text(members.get(name), text, has_sets)
        return msgspec.Raw(to_json(members))
    if is_list(written):
        pairs = zip(Origin(stored, written).items, texts_of_items(written), strict=True)
        items = [text if origin is None else shown_text(origin.stored, text, has_sets) for origin, text in pairs]
        return msgspec.Raw(to_json(items))
    is_same_type = type(decode(stored)) is type(decode(written))
    return stored if is_same_type and corresponds(stored, written) else written


def with_omitted_defaults(value: Any, written: msgspec.Raw) -> msgspec.Raw:
    """Add the defaults that msgspec leaves out of a value's JSON, as of a dataclass that was read without them."""
    if not (is_object(written) or is_list(written)) or registered(type(value)):
        return written
    if isinstance(value, list | tuple) and is_list(written) and len(items := texts_of_items(written)) == len(value):
        return msgspec.Raw(to_json(list(map(with_omitted_defaults, value, items))))
    if not is_object(written):
        return written
    members = members_of(written)
    if isinstance(value, dict) and len(value) == len(members):
        members = dict(zip(members, map(with_omitted_defaults, value.values(), members.values()), strict=True))
    elif (shape := shape_of(type(value))) is not None and shape.library != "pydantic":
        for field in shape.fields:
            part = shape.value_of(value, field)
            if field.name in members:
                members[field.name] = with_omitted_defaults(part, members[field.name])
            elif part is not None and part is not msgspec.UNSET:
                members[field.name] = msgspec.Raw(field_text(shape, field, part))
    return msgspec.Raw(to_json(members))
