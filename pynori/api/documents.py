"""The documents of one collection, as all parts of the API reach them: by key, by query, and the one `update`.

A key without a slash is short, be it a string, an integer or a UUID. It names the document of the collection that has
it as its id, with or without the collection's prefix. Which of the two a new document gets is fixed by the released
API: a string stays as it is, and everything else gets the prefix.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Any, Generic, TypeVar
from uuid import UUID

import msgspec

from pynori import limits
from pynori.api import queries
from pynori.api.backend import Command, Connected, Load, running_transactions
from pynori.api.computed import are_plain
from pynori.api.document import METADATA, Document, Members, body_of, members_of, stored_members
from pynori.api.mapping.merging import Baseline, merged_members
from pynori.api.mapping.shapes import shape_of
from pynori.api.models import DICTS, Key, Model
from pynori.api.names import folded
from pynori.api.records import ReceivedDocument
from pynori.api.results import Results, fresh_answer, read_answer, received
from pynori.api.values import to_json
from pynori.documents.numbers import id_prefix
from pynori.errors import DocumentDoesNotExist, InvalidArgument, InvalidJson

if TYPE_CHECKING:
    from pynori.api.querying.assignments import Assignments
    from pynori.api.querying.paths import FieldPath
    from pynori.api.records import Stored, Written

T = TypeVar("T")
Change = Callable[[Any], object]


class Documents(Generic[T]):
    """name: "" stands for all collections, and knows no short keys."""

    def __init__(self, database: Connected, name: str, model: Model[T]) -> None:
        self.database = database
        self.name = name
        self.model = model
        self.prefix = id_prefix(name)
        self._short_size_max = limits.ID_SIZE_BYTES_MAX - len(self.prefix.encode(errors="replace")) if name else 0
        self._ending = b"," + body_of({}, name)[1:]  # of the text of a document

    @cached_property
    def root(self) -> FieldPath:
        """Where the paths of fields begin."""
        from pynori.api.querying.paths import FieldPath

        return FieldPath(self.model.kind, self.prefix, self.model.kind)

    # ---- ids

    def id_of(self, key: Key) -> str:
        if isinstance(key, str):
            return key if type(key) is str else str.__str__(key)
        if not self.name or isinstance(key, bool) or not (isinstance(key, UUID) or hasattr(key, "__index__")):
            kinds = "a string, an integer or a UUID" if self.name else "a string"
            raise InvalidArgument(f"an id must be {kinds}, got {key!r:.60}")
        return f"{self.prefix}{key if isinstance(key, UUID) else int(key)}"

    def ids_for(self, key: Key) -> tuple[str, ...]:
        """The ids that a key may stand for, the first one first."""
        id = key if type(key) is str else self.id_of(key)
        if not isinstance(key, str):
            return id, id[len(self.prefix) :]
        return (id, self.prefix + id) if "/" not in id and self._is_short(id) else (id,)

    def _is_short(self, id: str) -> bool:
        return 0 < (len(id) if id.isascii() else len(id.encode(errors="replace"))) <= self._short_size_max

    def existing_id(self, key: Key, is_for_write: bool = False) -> str:
        """The id of the document that a key names, or else the id that a new one gets."""
        if len(ids := self.ids_for(key)) == 1:
            return ids[0]
        (usual, other), database = ids, self.database
        if not database.backend.is_local:
            found = self.find_many([key], is_for_write)[0]
        else:
            found = database.read(other) and self.find(key, database.read)
        return usual if found is None or folded(found.id) == folded(usual) else other

    def place_of(self, key: Key) -> tuple[str, str]:
        """Return the id under which a short key is written, and its other id, or "" if a document has that.

        The write must check that the other id is still free, or two writers could each create one of the two.
        """
        usual, other = self.ids_for(key)
        if (under_other := self._read_unless_expired(other)) is None:
            return usual, other
        if not self.holds(under_other):
            return usual, ""
        if (under_usual := self._read_unless_expired(usual)) is None:
            return other, usual
        return usual if self.holds(under_usual) else other, ""

    def _read_unless_expired(self, id: str) -> Stored | None:
        stored = self.database.backend.read_latest(id)
        return None if stored is None or self.sweep(stored) else stored

    def sweep(self, stored: Stored) -> bool:
        """Delete a document of this collection if it has expired, so that a write can check that its id is free."""
        return folded(stored.collection) == folded(self.name) and self.database.sweep(stored)

    def given_id(self, value: Any, key: Key | None) -> str:
        """The id under which a value is to be stored; one that ends with a slash still needs a number."""
        key = self.given_key(value, key)
        return self.prefix if key is None else self.existing_id(key, is_for_write=True)

    def given_key(self, value: Any, key: Key | None) -> Key | None:
        if key is None:
            key = self.own_key(value)
        elif not isinstance(key, str) and (own := self.model.fixed_key_of(value)) not in (None, key):
            # It would be read with its own id, and its next put would replace that document.
            raise InvalidArgument(f"the id must match the object's own id {own}, got {key}")
        return None if key == "" else key

    def own_key(self, value: Any) -> Key | None:
        key = self.model.key_of(value, self.name)
        if isinstance(key, str) and key.endswith(("/", "|")):
            if folded(key) != folded(self.prefix):
                raise InvalidArgument(f"the id must not end with '{key[-1]}', got {key!r:.60}")
            return None
        return key

    # ---- reads

    def holds(self, stored: Stored) -> bool:
        """A document that has expired is gone, although the next sweep has yet to delete it."""
        if self.name and stored.collection != self.name and folded(stored.collection) != folded(self.name):
            return False
        return not self.has_expired(stored)

    def has_expired(self, stored: Stored) -> bool:
        return self.database.has_expired(stored)

    def find(self, key: Key, read: Callable[[str], Stored | None]) -> Stored | None:
        id = key if type(key) is str else self.id_of(key)
        stored = read(id)
        # find() is faster than `in`, which first tries to take its operand for an integer.
        is_usual = stored is not None and stored.collection == self.name and stored.json.find(b'"@expires"') < 0
        if is_usual or (stored is not None and self.holds(stored)):
            return stored
        if len(ids := self.ids_for(key)) == 1:
            return None
        stored = read(ids[1])
        return stored if stored is not None and self.holds(stored) else None

    def guard(self, keys: Iterable[Key], versions: Iterable[Stored | None]) -> None:
        """Let the transaction in whose function these keys were read, if there is one, depend on the results."""
        if (running := self.database.running_transaction()) is None:
            return
        for key, stored in zip(keys, versions, strict=True):
            if stored is not None:
                self.database.note_read(stored)
                continue
            for id in self.ids_for(key):
                other = self.database.backend.read_latest(id)  # it may have expired, or be in another collection
                running.note_outside(id, "" if other is None or self.holds(other) else other.change_vector)

    def guard_included(self, included: Mapping[str, msgspec.Raw]) -> None:
        """The same for the documents that a query has included, by id."""
        if (running := self.database.running_transaction()) is not None:
            for id, text in included.items():
                running.note_outside(id, "" if (stored := received(text)) is None else stored.change_vector)

    def required(self, key: Key) -> Stored:
        stored = self.find(key, self.database.backend.read_latest)
        if stored is None:
            raise self.missing(key)
        return stored

    def missing(self, key: Key) -> DocumentDoesNotExist:
        return DocumentDoesNotExist(f"document '{self.id_of(key)}' does not exist{self.name and ' in '}{self.name}")

    def find_many(self, keys: Iterable[Key], is_for_write: bool = False) -> list[Stored | None]:
        """Read documents in one request. For a write, that goes to where the write will go."""
        wanted = [self.ids_for(each) for each in keys]
        load = Load(tuple({folded(id): id for ids in wanted for id in ids}.values()))
        if not wanted:
            return []
        backend = self.database.backend
        text = backend.ask_latest(load) if is_for_write else backend.ask([load])[0]
        stored = map(received, read_answer(text).results)
        found = {folded(each.id): each for each in stored if each is not None and self.holds(each)}
        return [found.get(folded(ids[0])) or found.get(folded(ids[-1])) for ids in wanted]

    def translated(self, text: str, parameters: Mapping[str, Any]) -> str:
        if not self.model.shapes:
            return text
        from pynori.api.querying.translation import translated

        return translated(self.model, text, parameters)

    def query(self, text: str, parameters: Mapping[str, Any], page_size: int | None = None) -> Results[T]:
        options = self.database.options
        request = queries.request(self.translated(text, parameters), parameters, options, page_size)
        answer = fresh_answer(self.database.backend.ask([request])[0], options)
        if running_transactions.get():
            self.database.note_read(*map(ReceivedDocument.of, answer.results))
            self.guard_included(answer.includes)
        return Results(answer, self.model.read, self.model.kind)

    # ---- writes

    def body_for(self, value: Any, members: Members | bytes, id: str) -> bytes:
        """members: or the result of `Model.usual_text`."""
        if isinstance(members, bytes):
            if (attribute := self.model.id_attribute) is None or getattr(value, attribute, None) == id:
                return members[:-1] + self._ending
            members = members_of(members)
        self.model.note_id(value, members, id)
        return body_of(members, self.name)

    def update(
        self,
        key: Key,
        change: Change | Mapping[Any, Any] | None,
        fields: Mapping[str, Any],
        expected: str | None = None,
    ) -> tuple[Written, bytes]:
        """Write what `changed` makes of a document; returns that too. After a conflict, threads try in turn."""
        if isinstance(change, Mapping):
            fields, change = {**change, **fields}, None
        elif change is not None and not callable(change):
            raise InvalidArgument(f"update() expects a function or a dict of fields, got {change!r:.60}")
        assignments, fields = self.divided(fields)

        def attempt() -> tuple[Written, bytes]:
            stored = self.required(key)
            body = self.with_renewed_defaults(stored, self.changed(stored, change, fields, assignments=assignments))
            command = Command(stored.id, body, stored.change_vector if expected is None else expected)
            return self.database.put(command), body

        return attempt() if expected is not None else self.database.backend.retried(self.id_of(key), attempt)

    def divided(self, fields: Mapping[Any, Any]) -> tuple[Assignments | None, Mapping[str, Any]]:
        """The new values of an update for `changed`: as a function if they need the object, or else as they are."""
        if not are_plain(fields):
            from pynori.api.querying.assignments import Assignments

            return Assignments(self.root, fields), {}
        for name in fields:
            self.model.field(name)  # a misspelt one fails before any request
        return None, fields

    def changed(
        self,
        stored: Stored,
        change: Change | None,
        fields: Mapping[str, Any],
        model: Model[Any] | None = None,
        assignments: Assignments | None = None,
    ) -> bytes:
        """The text of a document with fields set and a function applied. All else stays as it is stored."""
        model = model or self.model
        members, metadata = stored_members(stored.json)
        if fields:
            members = model.with_fields(members, fields, stored.id)
        if assignments is not None:
            members = assignments.apply(model, members, model.read(stored), stored.id)
        if change is not None:
            if fields or assignments is not None:
                metadata |= members_of(members.pop(METADATA, b"{}"))
                stored = ReceivedDocument.written(stored, body_of(members | {METADATA: metadata}, stored.collection))
            value = model.read(stored)
            baseline, known = Baseline(members, model.dump(value)), _metadata_of(value)
            result = _result_of(change, value, model)
            members = model.with_changes(baseline, result, stored.id, result is not value)
            if isinstance(result, Document):
                metadata = merged_members(metadata, known, _metadata_of(result))
        if METADATA in members:
            metadata |= members_of(members.pop(METADATA))
        return body_of(members | {METADATA: metadata}, stored.collection)

    def with_renewed_defaults(self, stored: Stored, body: bytes) -> bytes:
        """A new text of a document, such that the object which an update returns equals that of the next read."""
        if not self.model.renews_defaults:
            return body
        members, metadata = stored_members(body)
        return body_of(self.model.with_renewed_defaults(members, stored.id) | {METADATA: metadata}, stored.collection)

    def object_of(self, written: Written, body: bytes) -> T:
        """The object of the version that was just written."""
        return self.model.read(ReceivedDocument.written(written, body))


def _metadata_of(value: Any) -> Members:
    return members_of(to_json(value.metadata)) if isinstance(value, Document) else {}


def _result_of(change: Change, value: Any, model: Model[Any]) -> Any:
    """The value after the function of an update. What it returns by accident must not replace the document."""
    parts = _parts_of(value)
    returned = change(value)
    if returned is None or returned is value:
        return value
    if id(returned) in parts | _parts_of(value) or (isinstance(returned, Mapping) and not returned):
        raise InvalidArgument(
            "an update function must return None or the new object, got a part of the document or an empty dict. "
            "pop(), get() and setdefault() return such values; call them in a function that returns None."
        )
    if model is DICTS and isinstance(returned, str | bytes):
        try:
            return members_of(returned.encode() if isinstance(returned, str) else returned)
        except InvalidJson:
            pass
    classes = tuple(dict if each.library == "typed dict" else each.of for each in model.shapes)
    if isinstance(returned, classes) if classes else isinstance(returned, Mapping) or shape_of(type(returned)):
        return returned
    raise InvalidArgument(f"an update function must return None or the new object, got {returned!r:.60}")


def _parts_of(value: Any) -> dict[int, Any]:
    """By their ids, the objects and JSON strings inside a value, at any depth."""
    found: dict[int, Any] = {}
    waiting = [value]
    while waiting:
        each = waiting.pop()
        if id(each) in found or type(each) in (int, float, bool) or (type(each) is str and "{" not in each):
            continue
        found[id(each)] = each
        if isinstance(each, dict | list | tuple):
            waiting += each.values() if isinstance(each, dict) else each
        elif each is not None and (shape := shape_of(type(each))) is not None:
            waiting += [shape.value_of(each, field) for field in shape.fields]
    return found
