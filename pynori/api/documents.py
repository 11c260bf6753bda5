"""The internal interface to the documents of one collection, which `Collection`, sessions and selections share.

It resolves keys to ids, reads documents by key or by query, and has the one implementation of `update`. It hides the
documents of other collections, and those that have expired but are not deleted yet.

A *short key* is an integer, a UUID, or a string without a slash. It names the document of the collection whose id is
that key, either with or without the collection's prefix: `7` names `products/7` or `7`. A new document gets the *usual*
id, and the second one is the *other* id. The API fixes which is which: a string stays as it is, and an integer
or a UUID gets the prefix.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Any
from uuid import UUID

import msgspec

from pynori import limits
from pynori.api import edits, queries
from pynori.api.backend import Command, Edited, Load
from pynori.api.computed import are_plain
from pynori.api.connected import Connected, running_transactions
from pynori.api.document import METADATA, Document, Members, body_of, members_of, stored_members
from pynori.api.edit_types import NeedsClient
from pynori.api.mapping.former_names import report_missed_name
from pynori.api.mapping.identities import Baseline
from pynori.api.mapping.merging import merged_members
from pynori.api.mapping.shapes import shape_of
from pynori.api.models import DICTS, Key, Model
from pynori.api.names import folded
from pynori.api.records import ReceivedDocument
from pynori.api.results import Results, fresh_answer, read_answer, received
from pynori.api.values import to_json
from pynori.api.write_order import stop_if_cancelled
from pynori.documents.edits import Plan
from pynori.documents.numbers import id_prefix
from pynori.errors import DocumentDoesNotExist, InvalidArgument, InvalidJson

if TYPE_CHECKING:
    from pynori.api.expiries import Expiries
    from pynori.api.querying.assignments import Assignments
    from pynori.api.querying.paths import FieldPath
    from pynori.api.records import Stored, Written

Change = Callable[[Any], object]


class Documents[T]:
    """The documents of the collection `name`. The name "" stands for all collections, and has no short keys."""

    expiries: Expiries | None = None  # set for the session of a transaction

    def __init__(self, database: Connected, name: str, model: Model[T]) -> None:
        self.database = database
        self.name = name
        self.model = model
        self.prefix = id_prefix(name)
        self._short_size_max = limits.ID_SIZE_BYTES_MAX - len(self.prefix.encode(errors="replace")) if name else 0
        # The last bytes of each document's JSON: a comma, the metadata with the collection, and the closing brace.
        self._ending = b"," + body_of({}, name)[1:]

    @cached_property
    def root(self) -> FieldPath:
        """The path of the whole document, from which the paths of its fields are built."""
        from pynori.api.querying.paths import FieldPath

        return FieldPath(self.model.kind, self.prefix, self.model.kind)

    def with_expiries(self, expiries: Expiries | None) -> Documents[T]:
        """Return these documents as a transaction sees them."""
        if expiries is None:
            return self
        view: Documents[T] = object.__new__(Documents)  # `copy` takes several times as long
        vars(view).update(vars(self))
        view.expiries = expiries
        return view

    # ---- ids

    def id_of(self, key: Key) -> str:
        """Return the usual id for a key. Raises InvalidArgument if the key is not of a suitable type."""
        if isinstance(key, str):
            return key if type(key) is str else str.__str__(key)
        if not self.name or isinstance(key, bool) or not (isinstance(key, UUID) or hasattr(key, "__index__")):
            kinds = "a string, an integer or a UUID" if self.name else "a string"
            raise InvalidArgument(f"an id must be {kinds}, got {key!r:.60}")
        return f"{self.prefix}{key if isinstance(key, UUID) else int(key)}"

    def ids_for(self, key: Key) -> tuple[str, ...]:
        """Return the ids that a key may name: the usual one, and for a short key also the other one."""
        id = key if type(key) is str else self.id_of(key)
        if not isinstance(key, str):
            return id, id[len(self.prefix) :]
        return (id, self.prefix + id) if "/" not in id and self._is_short(id) else (id,)

    def _is_short(self, id: str) -> bool:
        """Return whether a string is not empty, and is short enough to be an id with the collection's prefix too."""
        return 0 < (len(id) if id.isascii() else len(id.encode(errors="replace"))) <= self._short_size_max

    def existing_id(self, key: Key, is_for_write: bool = False) -> str:
        """Return the id of the document that a key names or, if there is none, the id that a new one would get."""
        if len(ids := self.ids_for(key)) == 1:
            return ids[0]
        usual, other = ids
        database = self.database
        if not database.backend.is_local:
            existing = self.find_many([key], is_for_write)[0]
        else:
            # The other id is nearly always free, and then the usual one need not be read.
            existing = database.read(other) and self.find(key, database.read, is_for_write)
        return usual if existing is None or folded(existing.id) == folded(usual) else other

    def place_of(self, key: Key) -> tuple[str, str]:
        """Return the id under which to write a short key, and its second id if that is free, or else "".

        The write must check that the second id is still free, or two writers could each create one of the two.
        """
        usual, other = self.ids_for(key)
        if (under_other := self._read_unless_expired(other)) is None:
            return usual, other
        if not self.is_in_collection(under_other):
            return usual, ""
        if (under_usual := self._read_unless_expired(usual)) is None:
            return other, usual
        return (usual if self.is_in_collection(under_usual) else other), ""

    def _read_unless_expired(self, id: str) -> Stored | None:
        stored = self.database.backend.read_latest(id)
        return None if stored is None or self.sweep(stored) else stored

    def sweep(self, stored: Stored) -> bool:
        """Delete a document of this collection if it has expired, so that a write can check that its id is free."""
        return self.is_in_collection(stored) and bool(self.database.sweep(stored))

    def given_id(self, value: Any, key: Key | None) -> str:
        """Return the id under which to store a value. If it ends with a slash, a number has yet to be generated."""
        key = self.given_key(value, key)
        return self.prefix if key is None else self.existing_id(key, is_for_write=True)

    def given_key(self, value: Any, key: Key | None) -> Key | None:
        """Return the key that the caller has given, or else the value's own, or None if an id has to be generated."""
        if key is None:
            key = self.own_key(value)
        elif not isinstance(key, str) and (fixed_key := self.model.fixed_key_of(value)) not in (None, key):
            # The object would be read back with its own id, and its next put would replace the document with that id.
            raise InvalidArgument(f"the id must match the object's own id {fixed_key}, got {key}")
        return None if key == "" else key

    def own_key(self, value: Any) -> Key | None:
        """Return the key that a value carries, or None if it has none or only the collection's prefix."""
        key = self.model.key_of(value, self.name)
        if isinstance(key, str) and key.endswith(("/", "|")):
            if folded(key) != folded(self.prefix):
                raise InvalidArgument(f"the id must not end with '{key[-1]}', got {key!r:.60}")
            return None
        return key

    # ---- reads

    def holds(self, stored: Stored, is_for_write: bool = False) -> bool:
        """Return whether a stored document belongs to this collection and has not expired, by `settle_expiry`."""
        if not self.is_in_collection(stored):
            return False
        return not (self.settle_expiry([stored], is_for_write) if is_for_write else self.has_expired(stored))

    def is_in_collection(self, stored: Stored) -> bool:
        return stored.collection == self.name or not self.name or folded(stored.collection) == folded(self.name)

    def settle_expiry(
        self, versions: Iterable[Stored], is_for_write: bool, before_deletion: Callable[[], None] | None = None
    ) -> set[str]:
        """Return the ids of those documents that count as gone.

        For a write, the database deletes them now. For a transaction, it does before the commit (`expiries.py`).
        """
        ids = [stored.id for stored in versions if self.has_expired(stored)]
        if ids and is_for_write and self.expiries is None and not self.database.is_in_transaction():
            if before_deletion is not None:
                before_deletion()
            return self.database.confirm_expired(ids)
        return set(ids)

    def has_expired(self, stored: Stored) -> bool:
        return self.database.has_expired(stored, self.expiries)

    def find(self, key: Key, read: Callable[[str], Stored | None], is_for_write: bool = False) -> Stored | None:
        """Return the document of this collection that a key names, or None. `read` reads one document by its id."""
        id = key if type(key) is str else self.id_of(key)
        stored = read(id)
        # find() is faster than `in`, which first tries to take its operand for an integer.
        is_usual = stored is not None and stored.collection == self.name and stored.json.find(b'"@expires"') < 0
        if is_usual or (stored is not None and self.holds(stored, is_for_write)):
            return stored
        if len(ids := self.ids_for(key)) == 1:
            return None
        stored = read(ids[1])
        return stored if stored is not None and self.holds(stored, is_for_write) else None

    def guard(self, keys: Iterable[Key], versions: Iterable[Stored | None]) -> None:
        """Inside the function of a transaction, make its commit check that these keys still give these results.

        For a key that gave None, all ids that it may name are checked. Outside a transaction, this does nothing.
        """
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
        """Do what `guard` does for the documents that a query has included, which are given by id."""
        if (running := self.database.running_transaction()) is not None:
            for id, text in included.items():
                running.note_outside(id, "" if (stored := received(text)) is None else stored.change_vector)

    def required(self, key: Key) -> Stored:
        """Return the latest version of the document that a key names. Raises DocumentDoesNotExist."""
        stored = self.find(key, self.database.backend.read_latest, is_for_write=True)
        if stored is None:
            raise self.missing(key)
        return stored

    def missing(self, key: Key) -> DocumentDoesNotExist:
        return DocumentDoesNotExist(f"document '{self.id_of(key)}' does not exist{self.name and ' in '}{self.name}")

    def find_many(self, keys: Iterable[Key], is_for_write: bool = False) -> list[Stored | None]:
        """Read the documents of some keys in one request. With `is_for_write`, ask the node that the write will
        go to.
        """
        ids_by_key = [self.ids_for(key) for key in keys]
        load = Load(tuple({folded(id): id for ids in ids_by_key for id in ids}.values()))
        if not ids_by_key:
            return []
        backend = self.database.backend
        text = backend.ask_latest(load) if is_for_write else backend.ask([load])[0]
        versions = list(filter(self.is_in_collection, filter(None, map(received, read_answer(text).results))))
        expired_ids = self.settle_expiry(versions, is_for_write)
        by_id = {folded(stored.id): stored for stored in versions if stored.id not in expired_ids}
        return [by_id.get(folded(ids[0])) or by_id.get(folded(ids[-1])) for ids in ids_by_key]

    def translated(self, text: str, parameters: Mapping[str, Any]) -> str:
        """Return an RQL query adapted to the collection's class, if it has one (`querying/translation.py`)."""
        if not self.model.shapes:
            return text
        from pynori.api.querying.translation import translated

        return translated(self.model, text, parameters)

    def require_current_names(self, text: str) -> None:
        """Raise InvalidQuery, or warn, if an RQL query would miss a value that a document has under a former name."""
        if not self.model.shapes:
            return
        from pynori.api.querying.translation import former_names_probe

        if not (probe := former_names_probe(self.model, text)):
            return
        if ids := Documents(self.database, self.name, DICTS).query(probe, {}, 1).ids:
            report_missed_name(
                self.model.kind,
                f"document '{ids[0]}' has a field of the query under a former name, which RQL follows only in the "
                "tests of `where`. Use field expressions, or migrate the collection.",
            )

    def query(self, text: str, parameters: Mapping[str, Any], page_size: int | None = None) -> Results[T]:
        self.require_current_names(text)
        guards = self.database.query_guards() if running_transactions.get() else None
        options = self.database.options if guards is None else guards.options
        request = queries.request(self.translated(text, parameters), parameters, options, page_size)
        ask = self.database.backend.ask if guards is None else guards.ask
        answer = fresh_answer(ask([request])[0], options)
        results = Results(answer, self.model.read, self.model.kind, text)
        if guards is not None:
            self.database.note_read(*map(ReceivedDocument.of, answer.results))
            self.guard_included(answer.includes)
            guards.guard_total_at_use(request, answer, results)
        return results

    # ---- writes

    def body_for(self, value: Any, members: Members | bytes, id: str) -> bytes:
        """Return the JSON with which to store a value under an id, and write that id into the value's own field for it.

        `members` is the result of `Model.members`, or the bytes from its fast path `Model.usual_text`.
        """
        if isinstance(members, bytes):
            if (attribute := self.model.id_attribute) is None or getattr(value, attribute, None) == id:
                return members[:-1] + self._ending
            members = members_of(members)
        stop_if_cancelled(begins_write=False)
        self.model.note_id(value, members, id)
        return body_of(members, self.name)

    def update(
        self,
        key: Key,
        change: Change | Mapping[Any, Any] | None,
        fields: Mapping[str, Any],
        expected: str | None = None,
    ) -> tuple[Written, bytes]:
        """Change a document, and return the result of the write and the new JSON.

        Unless the writer can do that by itself, the document is read, passed through `changed`, and written. Without an
        `expected` change vector, this is repeated if another write intervenes.
        """
        if callable(change):
            stop_if_cancelled(begins_write=True)  # A function that has begun runs to its end, with its effects.
        if isinstance(change, Mapping):
            fields = {**change, **fields}
            change = None
        elif change is not None and not callable(change):
            raise InvalidArgument(f"update() expects a function or a dict of fields, got {change!r:.60}")
        assignments, fields = self.divided(fields)
        if change is None and expected is None and (edited := self.edit(key, assignments, fields)) is not None:
            if edited.written is None:
                raise self.missing(key)
            return edited.written, edited.json

        def attempt() -> tuple[Written, bytes]:
            stored = self.required(key)
            body = self.with_renewed_defaults(stored, self.changed(stored, change, fields, assignments=assignments))
            command = Command(stored.id, body, stored.change_vector if expected is None else expected)
            return self.database.put(command), body

        return attempt() if expected is not None else self.database.backend.retried(self.id_of(key), attempt)

    def edit(self, key: Key, assignments: Assignments | None, fields: Mapping[str, Any]) -> Edited | None:
        """Have the writer apply a result of `divided`. Return None if that is left to the client."""
        if not edits.are_possible(self.database):
            return None
        try:
            plan = self.update_plan(assignments, fields)
        except NeedsClient:
            return None
        plan.rewrites = True
        return edits.send(self.database, self.name, plan, ids=list(self.ids_for(key)))

    def update_plan(self, assignments: Assignments | None, fields: Mapping[str, Any]) -> Plan:
        """Return the writer's plan for a result of `divided`. Raises NeedsClient."""
        if assignments is None:
            return edits.update_plan(self.model, fields)
        from pynori.api.querying.edit_plans import assignments_plan

        return assignments_plan(self.model, assignments)

    def divided(self, fields: Mapping[Any, Any]) -> tuple[Assignments | None, Mapping[str, Any]]:
        """Prepare the new values of an update for `changed`.

        If they are constants for top-level fields, return (None, fields). If any is nested or computed, return (an
        `Assignments` for all of them, {}).
        """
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
        """Return the JSON of a document after setting `fields`, applying `assignments` and calling `change`, in that
        order.

        Everything else stays as it is stored. `model` replaces the collection's own.
        """
        model = model or self.model
        members, metadata = stored_members(stored.json)
        if fields:
            members = model.with_fields(members, fields, stored.id, keeps_items=True)
        if assignments is not None:
            members = assignments.apply(model, members, model.read(stored), stored.id)
        if change is not None:
            if fields or assignments is not None:
                metadata |= members_of(members.pop(METADATA, b"{}"))
                stored = ReceivedDocument.written(stored, body_of(members | {METADATA: metadata}, stored.collection))
            value = model.read(stored)
            before = model.dump(value)
            baseline = Baseline(members, before, model.layout(value, members, before))
            metadata_before = _metadata_of(value)
            result = _result_of(change, value, model)
            members = model.with_changes(baseline, result, stored.id, is_new=result is not value)
            if isinstance(result, Document):
                metadata = merged_members(metadata, metadata_before, _metadata_of(result))
        if METADATA in members:
            metadata |= members_of(members.pop(METADATA))
        return body_of(members | {METADATA: metadata}, stored.collection)

    def with_renewed_defaults(self, stored: Stored, body: bytes) -> bytes:
        """Add to a document's new JSON the missing fields whose default differs at each read, such as a UUID.

        The object that an update returns then equals the one that the next read returns.
        """
        if not self.model.renews_defaults:
            return body
        members, metadata = stored_members(body)
        return body_of(self.model.with_renewed_defaults(members, stored.id) | {METADATA: metadata}, stored.collection)

    def object_of(self, written: Written, body: bytes) -> T:
        """Return the object for the version that was just written."""
        return self.model.read(ReceivedDocument.written(written, body))


def _metadata_of(value: Any) -> Members:
    return members_of(to_json(value.metadata)) if isinstance(value, Document) else {}


def _result_of(change: Change, value: Any, model: Model[Any]) -> Any:
    """Call the function of an update, and return the object to store: the one that it returns, or else `value`.

    A result that looks accidental, such as that of `lambda d: d.pop("x")`, is refused, so that it cannot replace the
    document.
    """
    parts_before = _parts_of(value)
    returned = change(value)
    if returned is None or returned is value:
        return value
    if id(returned) in parts_before | _parts_of(value) or (isinstance(returned, Mapping) and not returned):
        raise InvalidArgument(
            "an update function must return None or the new object, got a part of the document or an empty dict. "
            "pop(), get() and setdefault() return such values; call them in a function that returns None."
        )
    if model is DICTS and isinstance(returned, str | bytes):
        try:
            return members_of(returned.encode() if isinstance(returned, str) else returned)
        except InvalidJson:
            pass
    classes = tuple(dict if shape.library == "typed dict" else shape.of for shape in model.shapes)
    if classes:
        is_acceptable = isinstance(returned, classes)
    else:
        is_acceptable = isinstance(returned, Mapping) or shape_of(type(returned)) is not None
    if is_acceptable:
        return returned
    raise InvalidArgument(f"an update function must return None or the new object, got {returned!r:.60}")


def _parts_of(value: Any) -> dict[int, Any]:
    """Return the objects inside a value at any depth, and the strings that may be JSON objects, by their `id()`."""
    parts: dict[int, Any] = {}
    waiting = [value]
    while waiting:
        part = waiting.pop()
        if id(part) in parts or type(part) in (int, float, bool) or (type(part) is str and "{" not in part):
            continue
        parts[id(part)] = part
        if isinstance(part, dict | list | tuple):
            waiting += part.values() if isinstance(part, dict) else part
        elif part is not None and (shape := shape_of(type(part))) is not None:
            waiting += [shape.value_of(part, field) for field in shape.fields]
    return parts
