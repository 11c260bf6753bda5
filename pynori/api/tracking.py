"""What a session remembers about each of its objects, to tell later whether and how the object has changed.

Changes are detected by comparing JSON: the object is dumped when it is read or sent, and again when the session looks
for changes. A save then merges only those changes into the stored JSON (`mapping/identities.py`), so that unknown
properties survive.
"""

from __future__ import annotations

import copy
from collections.abc import Mapping
from decimal import Decimal
from types import MemberDescriptorType
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from pynori.api.backend import Command
from pynori.api.document import (
    METADATA,
    Document,
    Members,
    body_of,
    carried_metadata,
    decode,
    expiry_in,
    members_of,
    own_metadata,
    stored_members,
)
from pynori.api.documents import Documents
from pynori.api.hooks import DocumentEvent
from pynori.api.increments import add_amounts, decode_exactly, has_long_number
from pynori.api.keys import is_key_of
from pynori.api.mapping.identities import Baseline
from pynori.api.mapping.layouts import Layout
from pynori.api.mapping.merging import merged_members
from pynori.api.mapping.shapes import set_field
from pynori.api.records import Stored, Written
from pynori.api.values import to_json
from pynori.errors import DocumentDoesNotFit, InvalidArgument

if TYPE_CHECKING:
    from pynori.api.querying.assignments import Assignments

Differences = dict[str, tuple[Any, Any]]  # by property, its value before and now; None where it is absent
_ENCODINGS_MAX = 4  # An object may never give the same JSON twice, as when a serializer reads the clock.


class State(msgspec.Struct, frozen=True, gc=False):
    """The JSON of an object and that of its metadata, at one time."""

    text: bytes
    metadata: bytes

    @property
    def members(self) -> Members:
        return members_of(self.text) | {METADATA: msgspec.Raw(self.metadata)}

    def is_all_of(self, document: bytes) -> bool:
        """Return whether the JSON of a document has exactly these properties, followed by its metadata."""
        return document.startswith(self.text[:-1] + b',"@metadata":')


class Put(NamedTuple):
    """The command that saves an object, and the state of the object from which it was built."""

    command: Command
    state: State
    layout: Layout | None


class Tracked:
    """One object of a session. `stored` is the version that it was read from, or None for an object that was put.

    `expected` is the change vector that its write will expect: "" if the document must be new, and None for no check.
    """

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
        self._id_field = collection.model.id_field_of(value) if collection.model.shapes else None
        self._metadata_source = value if isinstance(value, Document) else None  # A later put may replace `value`.
        self._has_kept_expiry = False  # The last save may have stored another expiry than that of `metadata`.
        self._saved: State | None = None  # The `_state` when it was last read or saved. None if it never was.
        self._unparsed: bytes | None = None  # the stored version, until `_baseline` is needed
        self._parsed: Baseline | None = None
        self._layout: Layout | None = None  # of the object at the time of `_saved`
        self._baseline_value = value
        self._stored_metadata: Members = {}  # It is set when the stored version is parsed.
        self._is_assigned = False  # an update by fields has changed the text, though perhaps not the object
        self._is_all = False  # The document has never had anything that the object lacks.
        if stored is not None:
            state = self._state()
            self._is_all = state.is_all_of(stored.json)
            self._note_version(stored.json, state, self._layout_for(stored.json, state))

    def replace_value(self, value: Any, collection: Documents[Any]) -> None:
        """Take another object that the program has put under this id."""
        self.value = value
        self.collection = collection
        self._id_field = collection.model.id_field_of(value)

    def _layout_for(self, text: bytes, state: State) -> Layout | None:
        model = self.collection.model
        return model.layout(self.value, text, state.members) if model.shapes and not state.is_all_of(text) else None

    def _note_version(self, text: bytes, state: State, layout: Layout | None) -> None:
        """Record that a state of the object corresponds to this stored JSON."""
        self._unparsed = text
        self._saved = state
        self._layout = layout
        self._is_assigned = False
        self._baseline_value = self.value

    @property
    def _baseline(self) -> Baseline | None:
        """The stored version, or what an update by fields has made of it. Only a changed object needs it."""
        if self._unparsed is not None and self._saved is not None:
            members, self._stored_metadata = stored_members(self._unparsed)
            before = self._saved.members
            del before[METADATA]
            self._parsed = Baseline(members, before, self._layout)
            self._unparsed = None
        return self._parsed

    def _note_baseline(self, stored: Members, before: Members) -> None:
        """Replace the baseline, which must have been read."""
        self._parsed = Baseline(stored, before, self.collection.model.layout(self.value, stored, before))
        self._baseline_value = self.value

    def _state(self) -> State:
        return State(self.collection.model.text(self.value), to_json(self.metadata))

    @property
    def has_changed(self) -> bool:
        return self.changed_state() is not None

    def changed_state(self) -> State | None:
        """Return the present state for `prepare_put`, or None if there is nothing to save."""
        state = self._state()
        saved = self._saved
        if self._is_assigned or saved is None:
            return state
        # Another order of the properties is no change.
        return None if state == saved or state.members == saved.members else state

    def differences(self) -> Differences:
        before = (self._saved or State(b"{}", b"{}")).members
        now = self._state().members
        return {
            name: (decode(before.get(name, b"null")), decode(now.get(name, b"null")))
            for name in before | now
            if before.get(name) != now.get(name)
        }

    def event(self) -> DocumentEvent:
        return DocumentEvent(self.id, self.value, self.metadata)

    def prepare_put(self, state: State | None) -> Put:
        """Return the put that saves the object. An earlier result of `changed_state` spares one encoding.

        An asyncio save may run in a thread while a task edits the object. The object is then encoded again.
        """
        state = state or self._state()
        if self.collection.model.shapes:
            self._require_own_id()
        if self._needs_no_merge(state):
            return Put(Command(self.id, state.text[:-1] + self.collection.ending, self.expected), state, None)
        for _ in range(_ENCODINGS_MAX - 1):
            try:
                put = self._put(state)
            except DocumentDoesNotFit:
                if (later_state := self._state()) == state:
                    raise
            else:
                if (later_state := self._state()) == state:
                    return put
            state = later_state
        return self._put(state)  # The state was taken first, so a further edit still counts as a change.

    def _require_own_id(self) -> None:
        """Raise InvalidArgument if the program has changed the object's id field, which cannot move its document."""
        key = self.collection.model.id_field_of(self.value)
        if key != self._id_field and not is_key_of(self.collection.prefix, key, self.id):
            raise InvalidArgument(
                f"a save cannot change the id of '{self.id}'. Put a copy of the object, whose id field has the new "
                "id or, for a generated one, none."
            )

    def _needs_no_merge(self, state: State) -> bool:
        """Return whether the stored version has nothing that the object lacks, and its new JSON can replace that."""
        saved = self._saved
        return (
            saved is not None
            and self._unparsed is not None
            and self.value is self._baseline_value
            and not self._has_kept_expiry
            and self._is_all
            and state.metadata == saved.metadata
            and self.collection.ending == b',"@metadata":%b}' % state.metadata
            and state.text != b"{}"
            and b'"@metadata"' not in state.text
            and _keeps_order(saved, state)
            and self.collection.model.replaces_plainly(self.value, state.text)
        )

    def _put(self, state: State) -> Put:
        command = self._command(state)
        assert command.body is not None
        return Put(command, state, self._layout_for(command.body, state))

    def _command(self, state: State) -> Command:
        model = self.collection.model
        if self._saved is None:
            source = self._metadata_source
            carried = (
                carried_metadata(source) if source is not None and self.metadata is source.metadata else self.metadata
            )
            members = model.members(self.value) | {METADATA: carried}
            put = self.collection.command_for(self.value, members, self.id, self.expected, self.is_generated)
            return self.collection.with_twin(put)
        after = state.members
        del after[METADATA]
        members = self._members(after)
        metadata = self._stored_metadata
        if state.metadata != self._saved.metadata:
            metadata = merged_members(metadata, members_of(self._saved.metadata), members_of(state.metadata))
        keeps_expiry = self._has_kept_expiry and expiry_in(decode(self._saved.metadata)) == expiry_in(self.metadata)
        body = body_of(members | {METADATA: metadata}, self.collection.name)
        return Command(self.id, body, self.expected, keeps_expiry=keeps_expiry)

    def _members(self, after: Members) -> Members:
        """Return the properties to store for the object, whose `dump` is `after`."""
        if (baseline := self._baseline) is None:
            return after
        is_new = self.value is not self._baseline_value
        return self.collection.model.with_changes(baseline, self.value, after, self.id, is_new)

    def _unchecked_members(self) -> Members:
        """As `_members`, but also for an object that is not valid, since an update may be about to repair it."""
        after = self.collection.model.dump(self.value)
        try:
            return self._members(after)
        except DocumentDoesNotFit:
            return after if self._baseline is None else self._baseline.merged(after, self.value)

    def check(self, assignments: Assignments) -> None:
        """Raise whatever `assign` would raise, without changing the object."""
        assignments.apply(self.collection.model, self._unchecked_members(), copy.copy(self.value), self.id)

    def assign(self, assignments: Assignments) -> None:
        """Update fields of the object, and of the text that will be stored."""
        model = self.collection.model
        members = assignments.apply(model, self._unchecked_members(), self.value, self.id)
        if METADATA in members:
            self.metadata.update(decode(bytes(members.pop(METADATA))))
            self.value.pop(METADATA)
        members = model.with_renewed_defaults(members, self.id, self.value)
        model.refresh(self.value, members, self.id)
        if self._baseline is not None:
            self._is_assigned |= members != self._baseline.stored
            self._note_baseline(members, model.dump(self.value))

    def update(self, assignments: Assignments) -> None:
        """As `assign`, but a failure leaves the object unchanged."""
        self.check(assignments)
        self.assign(assignments)

    def increment(self, amounts: Mapping[str, Any]) -> None:
        from pynori.api.querying.assignments import Assignments

        collection = self.collection
        # As in `Collection.increment`, the stored numbers of a dict count as decimals only if floats would not do.
        if collection.model.shapes or not self._needs_decimals(amounts):
            self.update(Assignments(collection.root, add_amounts(self.value, amounts)))
            return
        exact_names = {name for name in amounts if Decimal in (type(amounts[name]), type(self.value.get(name)))}
        sums = add_amounts(decode_exactly(body_of(self._unchecked_members(), collection.name)), amounts)
        self.update(Assignments(collection.root, sums))
        # The stored text has all digits, and the dict goes on having floats where the program has used no Decimal.
        for name in sums.keys() - exact_names:
            if isinstance(sums[name], Decimal):
                self.value[name] = float(sums[name])
        if self._baseline is not None:
            self._note_baseline(self._baseline.stored, collection.model.dump(self.value))

    def _needs_decimals(self, amounts: Mapping[str, Any]) -> bool:
        if any(isinstance(amount, Decimal) for amount in amounts.values()):
            return True
        names = [name for name in amounts if type(self.value.get(name)) is float]
        return bool(names) and has_long_number(self._unchecked_members(), names)

    def note_saved(self, written: Written, put: Put) -> None:
        assert put.command.body is not None
        self.expected = written.change_vector
        self._has_kept_expiry = put.command.keeps_expiry
        self._is_all = self._is_all and put.state.is_all_of(put.command.body)
        self._note_version(put.command.body, put.state, put.layout)
        if isinstance(self.value, Document):
            self.value.note(written)


def _keeps_order(before: State, after: State) -> bool:
    """Return whether an object still begins with the properties that it had, in their order."""
    names = list(members_of(before.text))
    return list(members_of(after.text))[: len(names)] == names


def replace_state(value: Any, fresh: Any) -> None:
    """Make an object equal to a newer one of its document, in place."""
    if isinstance(value, dict) and isinstance(fresh, dict):
        value.clear()
        value.update(fresh)
    elif type(value) is not type(fresh):
        raise DocumentDoesNotFit(f"the document is now a {type(fresh).__name__}, not a {type(value).__name__}")
    if hasattr(value, "__dict__"):
        vars(value).clear()
        vars(value).update(getattr(fresh, "__dict__", {}))
    for base in type(value).__mro__:
        for name, member in vars(base).items():
            if isinstance(member, MemberDescriptorType) and name != "__dict__" and hasattr(fresh, name):
                set_field(value, name, getattr(fresh, name))
