"""What a session remembers of an object, to tell later whether and how it has changed."""

from __future__ import annotations

from typing import Any

import msgspec

from pynori.api.backend import Command
from pynori.api.document import METADATA, Document, Members, body_of, decode, members_of, own_metadata, stored_members
from pynori.api.documents import Documents
from pynori.api.hooks import DocumentEvent
from pynori.api.mapping.merging import merged_members
from pynori.api.records import Stored, Written
from pynori.api.values import to_json

Differences = dict[str, tuple[Any, Any]]  # by property, its value before and now; None where it is absent


class Tracked:
    """One object of a session. stored: what it was read from; None: the session has not read it."""

    def __init__(self, id: str, value: Any, collection: Documents[Any], stored: Stored | None) -> None:
        self.id = id
        self.value = value
        self.collection = collection
        self.expected = None if stored is None else stored.change_vector
        self.metadata: dict[str, Any]
        if isinstance(value, Document):
            self.metadata = value.metadata
        elif stored is None:
            self.metadata = collection.model.members(value).get(METADATA, {})
        else:
            self.metadata = own_metadata(stored.json)
        self.is_generated = False
        self._text = None if stored is None else stored.json  # of the stored version
        self._saved = None if stored is None else self._state()
        self._saved_value = value

    def _state(self) -> Members:
        """The JSON text of each property."""
        return self.collection.model.dump(self.value) | {METADATA: msgspec.Raw(to_json(self.metadata))}

    @property
    def has_changed(self) -> bool:
        return self._state() != self._saved

    def differences(self) -> Differences:
        before, now = self._saved or {METADATA: msgspec.Raw(b"{}")}, self._state()
        return {
            name: (decode(before.get(name, b"null")), decode(now.get(name, b"null")))
            for name in before | now
            if before.get(name) != now.get(name)
        }

    def event(self) -> DocumentEvent:
        return DocumentEvent(self.id, self.value, self.metadata)

    def command(self) -> Command:
        model = self.collection.model
        if self._text is None or self._saved is None:
            body = self.collection.body_for(self.value, model.members(self.value) | {METADATA: self.metadata}, self.id)
            return Command(self.id, body, self.expected, False, self.is_generated)
        (members, metadata), before = stored_members(self._text), dict(self._saved)
        metadata = merged_members(metadata, members_of(before.pop(METADATA)), members_of(to_json(self.metadata)))
        members = model.with_changes(members, before, self.value, self.id, self.value is not self._saved_value)
        return Command(self.id, body_of(members | {METADATA: metadata}, self.collection.name), self.expected)

    def note_saved(self, written: Written, body: bytes | None) -> None:
        self.expected, self._text = written.change_vector, body
        self._saved, self._saved_value = self._state(), self.value
        if isinstance(self.value, Document):
            self.value.note(written)
