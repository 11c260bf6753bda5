"""Adds to a put the defaults of its unique fields, because the writer can check only what is stored.

**Invariant:** a put that gives a document new unique values stores all of them. Only documents from before can lack
one, and their values stay as they are, so `unique_defaults.py` can look for them without a race.

A put lacks a field if it updates such a document, or if its class omits defaults.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import msgspec

from pynori.api.backend import Backend, Command
from pynori.api.document import Members, members_of
from pynori.api.mapping import codec
from pynori.api.mapping.shapes import options_of, shape_of
from pynori.api.models import Model
from pynori.api.names import folded
from pynori.api.records import ReceivedDocument
from pynori.api.unique_values import texts_of
from pynori.api.values import to_json
from pynori.documents.unique_rules import UniqueRule
from pynori.errors import DocumentConflict, DocumentDoesNotFit, InvalidJson

_NO_DEFAULTS = (None, msgspec.UNSET)


def has_default(kind: Any, path: Sequence[str]) -> bool:
    """Return whether a field on a path of stored names has a constant default other than None."""
    for shape in filter(None, map(shape_of, options_of(kind))):
        if (field := shape.by_name.get(path[0])) is None:
            continue
        if codec.default_of(shape, field) not in _NO_DEFAULTS or (len(path) > 1 and has_default(field.kind, path[1:])):
            return True
    return False


def lacks_field(rule: UniqueRule, command: Command) -> bool:
    """Return whether a command puts a document under a rule, in which one of the fields is missing or null."""
    if command.body is None:
        return False
    try:
        is_covered = folded(ReceivedDocument.of(command.body).collection) == folded(rule.collection)
        return is_covered and b"null" in texts_of(rule, members_of(command.body))
    except (InvalidJson, msgspec.DecodeError):  # The write reports it.
        return False


def complete(backend: Backend, rule: UniqueRule, model: Model[Any], command: Command) -> Command:
    """Return a command with the defaults of a rule's fields, or the same command if it needs none."""
    if command.body is None or not lacks_field(rule, command):
        return command
    try:
        record = model.read(msgspec.structs.replace(ReceivedDocument.of(command.body), id=command.id))
    except DocumentDoesNotFit:
        return command
    members = members_of(command.body)
    given_texts = texts_of(rule, members)
    for path in rule.paths:
        _add_default(members, record, path)
    has_value = not any(text.startswith((b"null", b"[", b"{")) for text in texts_of(rule, members))
    if not has_value or _keeps_values(backend, rule, command, given_texts):
        return command
    return msgspec.structs.replace(command, body=to_json(members))


def _keeps_values(backend: Backend, rule: UniqueRule, command: Command, texts: Sequence[bytes]) -> bool:
    """Return whether the stored document has these texts. It may be an old duplicate, whose other fields can change."""
    if command.expected == "" or command.id[-1:] in ("", "/", "|"):
        return False
    with suppress(DocumentConflict):
        stored = backend.read_latest(command.id)
        return stored is not None and texts_of(rule, members_of(stored.json)) == texts
    return False


def _add_default(members: Members, record: Any, path: Sequence[str]) -> None:
    """Add the field at a path to the properties of an object, if they lack it and the object has its default."""
    name, *inner_path = path
    shape = shape_of(type(record))
    if shape is None or (field := shape.by_name.get(name)) is None:
        return
    value = shape.value_of(record, field)
    if name not in members:
        if field.default is None or codec.default_of(shape, field) in _NO_DEFAULTS or value != field.default():
            return
        members[name] = msgspec.Raw(bytes(codec.field_text(shape, field, value)))
    if inner_path and bytes(members[name]).startswith(b"{"):
        inner_members = members_of(members[name])
        _add_default(inner_members, value, inner_path)
        members[name] = msgspec.Raw(to_json(inner_members))
