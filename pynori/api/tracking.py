"""What a session remembers of an object, to tell later whether and how it has changed."""

from __future__ import annotations

from typing import Any

from pynori.api.backend import Command
from pynori.api.collection import Collection
from pynori.api.document import METADATA, Document, decode, own_metadata
from pynori.api.hooks import DocumentEvent
from pynori.api.records import Stored, Written
from pynori.api.values import to_json

Differences = dict[str, tuple[Any, Any]]  # by property, its value before and now; None where it is absent


class Tracked:
    """One object of a session. stored: what it was read from; None: the session has not read it."""

    def __init__(self, id: str, value: Any, collection: Collection[Any], stored: Stored | None) -> None:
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
        self._stored = stored
        self._saved = None if stored is None else self._state()

    def _state(self) -> dict[str, bytes]:
        """The JSON text of each property."""
        members = self.collection.model.members(self.value) | {METADATA: self.metadata}
        return {name: to_json(each) for name, each in members.items()}

    @property
    def has_changed(self) -> bool:
        return self._state() != self._saved

    def differences(self) -> Differences:
        before, now = self._saved or {METADATA: b"{}"}, self._state()
        return {
            name: (decode(before.get(name, b"null")), decode(now.get(name, b"null")))
            for name in before | now
            if before.get(name) != now.get(name)
        }

    def event(self) -> DocumentEvent:
        return DocumentEvent(self.id, self.value, self.metadata)

    def command(self) -> Command:
        model = self.collection.model
        members = model.members(self.value) | {METADATA: self.metadata}
        if self._stored is not None:
            members = model.over(members, self._stored)
        return Command(self.id, self.collection.body_for(self.value, members, self.id), self.expected)

    def note_saved(self, written: Written) -> None:
        self.expected = written.change_vector
        self._saved = self._state()
        if isinstance(self.value, Document):
            self.value.note(written)
