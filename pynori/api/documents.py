"""The internal interface to the documents of one collection, which `Collection`, sessions and selections share.

It resolves keys to ids, reads documents by key or by query, and has the one implementation of `update`. It hides the
documents of other collections.

`keys.py` says which ids a key may name, and what a *bare id* is.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Any

import msgspec

from pynori.api import edits, keys, queries
from pynori.api.backend import Command, Edited
from pynori.api.computed import are_plain
from pynori.api.connected import Connected, running_transactions
from pynori.api.document import (
    METADATA,
    Document,
    Members,
    body_of,
    has_stored_id,
    members_of,
    metadata_for,
    replacing_metadata,
    stored_members,
)
from pynori.api.edit_types import NeedsClient
from pynori.api.forwardings import later_names
from pynori.api.keys import Key, ids_for, is_same_id
from pynori.api.mapping.former_names import report_missed_name
from pynori.api.mapping.identities import Baseline
from pynori.api.mapping.merging import merged_members
from pynori.api.mapping.shapes import shape_of
from pynori.api.models import DICTS, Model
from pynori.api.names import folded, is_possible_id
from pynori.api.records import ReceivedDocument
from pynori.api.results import Results, fresh_answer, received
from pynori.api.values import to_json
from pynori.api.write_order import stop_if_cancelled
from pynori.documents.edits import Plan
from pynori.documents.numbers import id_prefix
from pynori.documents.prefixes import twin_of
from pynori.errors import CollectionMismatch, DocumentDoesNotExist, InvalidArgument, InvalidJson

if TYPE_CHECKING:
    from pynori.api.querying.assignments import Assignments
    from pynori.api.querying.paths import FieldPath
    from pynori.api.records import Stored, Written

Change = Callable[[Any], object]


class Documents[T]:
    """The documents of the collection `name`. The name "" stands for all collections, whose keys are ids."""

    def __init__(self, database: Connected, name: str, model: Model[T]) -> None:
        self.database = database
        self.name = name
        self.model = model
        self.prefix = id_prefix(name) if name else ""
        # The last bytes of each document's JSON: a comma, the metadata with the collection, and the closing brace.
        self.ending = b"," + body_of({}, name)[1:]

    @cached_property
    def root(self) -> FieldPath:
        """The path of the whole document, from which the paths of its fields are built."""
        from pynori.api.querying.paths import FieldPath

        return FieldPath(self.model.kind, self.prefix, self.model.kind)

    # ---- ids

    def id_of(self, key: Key) -> str:
        return keys.id_of(self.prefix, key)

    def ids_for(self, key: Key) -> tuple[str, ...]:
        return ids_for(self.prefix, key)

    def new_id(self, prefix: str, waiting_in: object = None) -> str:
        """Generate an id, as `Backend.new_id` does. Its key is an integer if the class asks for one."""
        return self.database.backend.new_id(prefix, waiting_in, not self.model.numbers_ids)

    def existing_id(self, key: Key, is_for_write: bool = False, is_for_put: bool = False) -> str:
        """Return the id of the document that a key names or, if there is none, the id under which to write it."""
        if len(ids := self.ids_for(key)) == 1:
            return ids[0]
        database = self.database
        if database.backend.is_local and not any(map(database.read, ids)):
            return self.id_of(key)
        versions = database.backend.load(ids, is_for_write)
        own = self._own_among(versions)
        if is_for_put:
            self._refuse_moved([key], own, versions)
        return self._id_among(key, own)

    def _id_among(self, key: Key, versions: Mapping[str, Stored]) -> str:
        """Return the id under which to write a key, given the collection's documents by their folded ids."""
        if (stored := self._only_named(key, versions)) is not None:
            return stored.id
        other_id = keys.other_id_of(self.prefix, key)
        # The writer refuses an id that has another spelling, and names that.
        return other_id if folded(other_id) in versions else self.id_of(key)

    def _refuse_moved(self, put_keys: Iterable[Key], own: Mapping[str, Stored], versions: Mapping[str, Stored]) -> None:
        """Raise CollectionMismatch for a key whose document a rename has moved away. `own` is a part of `versions`.

        A program that still uses the old name would otherwise store its change as a second document.
        """
        if len(own) == len(versions):
            return
        names = set(map(folded, later_names(self.database.backend, self.name)))
        moved = {id: stored for id, stored in versions.items() if folded(stored.collection) in names}
        for key in put_keys:
            ids = self.ids_for(key)
            if (stored := _first_named(ids, moved)) is not None and _first_named(ids, own) is None:
                raise CollectionMismatch(
                    f"document '{stored.id}' has moved from '{self.name}' to '{stored.collection}'. Put it there or, "
                    f"for a new document, pass the id '{self.id_of(key)}'."
                )

    def _own_among(self, versions: Mapping[str, Stored]) -> dict[str, Stored]:
        return {id: stored for id, stored in versions.items() if self.is_in_collection(stored)}

    def _only_named(self, key: Key, versions: Mapping[str, Stored]) -> Stored | None:
        """Return the document that a write by a key means. Raises KeyCollision if the key cannot tell."""
        ids = self.ids_for(key)
        stored = _first_named(ids, versions)
        if stored is not None and not isinstance(key, str):
            other = _first_named((id for id in ids if folded(id) != folded(stored.id)), versions)
            if other is not None:
                raise keys.ambiguous_key(key, stored.id, other.id)
        return stored

    def twin_of(self, id: str, is_generated: bool = False) -> str:
        """Return the twin that the put of an id has to check, or "".

        The check makes a put a transaction of two shards, so they have it only for a generated number, which would
        otherwise take the key of a stored document.
        """
        twin_id = "" if self.database.backend.is_sharded and not is_generated else twin_of(self.prefix, id)
        return twin_id if is_possible_id(twin_id) else ""

    def other_id_of(self, key: Key) -> str:
        """Return the id that should be free when a key gets a new document, or ""."""
        return keys.other_id_of(self.prefix, key) or self.twin_of(keys.id_of(self.prefix, key))

    def with_twin(self, put: Command) -> Command:
        """Return a put for `twins.write`. A tagged id needs no check, since its generator has skipped the twins."""
        if put.expected or (put.is_generated and not self.model.numbers_ids):
            return put
        return msgspec.structs.replace(put, twin_id=self.twin_of(put.id, put.is_generated))

    def places_of(self, given_keys: Sequence[Key], reads_all: bool) -> tuple[list[str], dict[str, str]]:
        """Return the ids under which to write some keys, and the checks that their other ids are still free.

        Without the checks, two writers could each create one of a key's ids. The other id is nearly always free, and
        then the document that the write replaces is not read, unless `reads_all` is set. Raises KeyCollision if a key
        names a pair, or if the writes would create one.
        """
        other_ids = list(map(self.other_id_of, given_keys))
        pairs = [(key, other_id) for key, other_id in zip(given_keys, other_ids, strict=True) if other_id]
        if not reads_all:
            used = self._read_any([other_id for _, other_id in pairs])
            pairs = [(key, other_id) for key, other_id in pairs if folded(other_id) in used]
        used = self._read_any([id for key, other_id in pairs for id in (*self.ids_for(key), other_id)])
        own = self._own_among(used)
        self._refuse_moved(given_keys, own, used)
        ids = [self._id_among(key, own) if own else self.id_of(key) for key in given_keys]
        checks = {}
        written_ids = set(ids)
        for key, id, other_id in zip(given_keys, ids, other_ids, strict=True):
            unused_id = self.id_of(key) if own and folded(id) == folded(other_id) else other_id
            has_twin = unused_id in written_ids or (own and _first_named([unused_id], own) is not None)
            if has_twin and folded(id) not in own:
                raise keys.twin_collision(id, unused_id)
            if folded(unused_id) not in used and is_possible_id(unused_id):
                checks[unused_id] = ""
        return ids, checks

    def _read_any(self, ids: Sequence[str]) -> dict[str, Stored]:
        """Read documents of any collection, by folded id."""
        return self.database.backend.load(ids) if ids else {}

    def given_id(self, value: Any, key: Key | None) -> str:
        """Return the id under which to store a value. If it ends with a slash, a number has yet to be generated."""
        key = self.given_key(value, key)
        return self.prefix if key is None else self.existing_id(key, is_for_write=True, is_for_put=True)

    def given_key(self, value: Any, key: Key | None) -> Key | None:
        """Return the key that the caller has given, or else the value's own, or None if an id has to be generated."""
        if key is None:
            return self.own_key(value)
        if key == "":
            raise InvalidArgument("the id must not be empty. Pass None to use the object's own id or a generated one.")
        if isinstance(key, str):
            if key.endswith(("/", "|")) and not keys.asks_for_number(self.prefix, key):
                self.require_whole(key)
            return self._as_own_id(value, key)
        if (fixed_key := self.model.fixed_key_of(value)) not in (None, key):
            # The object would be read back with its own id, and its next put would replace the document with that id.
            raise InvalidArgument(f"the id must match the object's own id {fixed_key}, got {key}")
        return key

    def own_key(self, value: Any) -> Key | None:
        """Return the key that a value carries, or None if it has none or only the collection's prefix."""
        key = self.model.key_of(value, self.name)
        if isinstance(key, str) and key.endswith(("/", "|")):
            if folded(key) == folded(self.prefix):
                return None
            self.require_whole(key)
        return self._as_own_id(value, key) if isinstance(key, str) else key

    def _as_own_id(self, value: Any, key: str) -> str:
        """Return a key as an `OwnId` if it is the bare id with which the value was read from this collection."""
        if not isinstance(value, Document) or key != value.id or keys.has_prefix(self.prefix, key):
            return key
        return keys.OwnId(key) if folded(value.collection) == folded(self.name) and has_stored_id(value) else key

    def refuse_other_collection(self, id: str) -> None:
        """Raise CollectionMismatch if another collection has an id in any spelling."""
        stored = self.database.backend.head(id) if is_possible_id(id) else None
        if stored is not None and not self.is_in_collection(stored):
            raise CollectionMismatch(
                f"the id '{id}' is taken by document '{stored.id}' of the collection '{stored.collection}'. "
                "Use another key."
            ) from None

    def require_whole(self, key: Key) -> None:
        """Raise InvalidArgument for a string that asks for a generated id, such as `products/2027/`."""
        if (id := self.id_of(key)).endswith(("/", "|")):
            raise InvalidArgument(
                f"the id must not end with '{id[-1]}', got {key!r:.60}. "
                f"Pass the key without '{self.prefix}' or, for a generated id, none."
            )

    # ---- reads

    def is_in_collection(self, stored: Stored) -> bool:
        return stored.collection == self.name or not self.name or folded(stored.collection) == folded(self.name)

    def find(self, key: Key, is_latest: bool = False) -> Stored | None:
        """Return the document of this collection that a key names, or None. `is_latest` bypasses caches."""
        database = self.database
        ids = (key,) if type(key) is str and key.startswith(self.prefix) else ids_for(self.prefix, key)
        read = database.backend.read_latest if is_latest else database.read
        if len(ids) > 1 and not database.backend.is_local:
            if self._is_loaded_at_once(key):
                return _first_named(ids, self._load(ids, is_latest))
            read = _once_for_all_spellings(read)
        for id in ids:
            stored = read(id)
            if stored is None or not (stored.id == id or is_same_id(id, stored)):
                continue
            if stored.collection == self.name or self.is_in_collection(stored):
                return stored
        return None

    def _is_loaded_at_once(self, key: Key) -> bool:
        """Return whether to read the ids of a key with one request, since the first is unlikely to have a document.

        A load that spans shards costs more than a request to each of them.
        """
        return isinstance(key, str) and not self.database.backend.is_sharded

    def guard(self, given_keys: Iterable[Key], versions: Iterable[Stored | None]) -> None:
        """Inside the function of a transaction, make its commit check that these keys still give these results.

        For a key that gave None, all ids that it may name are checked. Outside a transaction, this does nothing.
        """
        if (running := self.database.running_transaction()) is None:
            return
        for key, stored in zip(given_keys, versions, strict=True):
            if stored is not None:
                self.database.note_read(stored)
                continue
            for id in (ids := self.ids_for(key)):
                other = self.database.backend.read_latest(id)
                # It may be in another collection, or have another spelling.
                is_named = other is not None and _first_named(ids, {folded(id): other}) is not None
                is_new = other is not None and is_named and self.is_in_collection(other)
                running.note_outside(id, "" if other is None or is_new else other.change_vector)

    def guard_included(self, included: Mapping[str, msgspec.Raw]) -> None:
        """Do what `guard` does for the documents that a query has included, which are given by id."""
        if (running := self.database.running_transaction()) is not None:
            for id, text in included.items():
                running.note_outside(id, "" if (stored := received(text)) is None else stored.change_vector)

    def required(self, key: Key, is_for_write: bool = True) -> Stored:
        """Return the latest version of the document that a key names. Raises DocumentDoesNotExist or KeyCollision."""
        if is_for_write and not isinstance(key, str):
            stored = self._only_named(key, self._own_among(self._read_any(self.ids_for(key))))
        else:
            stored = self.find(key, is_latest=True)
        if stored is None:
            raise self.missing(key)
        return stored

    def missing(self, key: Key) -> DocumentDoesNotExist:
        return DocumentDoesNotExist(f"document '{self.id_of(key)}' does not exist{self.name and ' in '}{self.name}")

    def find_many(self, given_keys: Iterable[Key], is_for_write: bool = False) -> list[Stored | None]:
        """Read the documents of some keys in one request. With `is_for_write`, ask the node that the write will
        go to, and raise KeyCollision for a key that cannot tell two documents apart.
        """
        given_keys = list(given_keys)
        if not (ids_by_key := list(map(self.ids_for, given_keys))):
            return []
        versions = self._load([id for ids in ids_by_key for id in ids], is_for_write)
        if is_for_write:
            return [self._only_named(key, versions) for key in given_keys]
        return [_first_named(ids, versions) for ids in ids_by_key]

    def _load(self, ids: Sequence[str], is_latest: bool) -> dict[str, Stored]:
        """Return the documents of this collection that have some ids in any spelling, by their folded ids."""
        return self._own_among(self.database.backend.load(ids, is_latest))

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
        self.model.prepare()
        self.require_current_names(text)
        guards = self.database.query_guards() if running_transactions.get() else None
        options = self.database.options if guards is None else guards.options
        request = queries.request(self.translated(text, parameters), parameters, options, page_size)
        ask = self.database.backend.ask if guards is None else guards.ask
        answer = fresh_answer(ask([request])[0], options)
        results = Results(answer, self.model.read, self.model.kind, text)
        results.model = self.model
        results.homes = self.database.classes.homes
        if guards is not None:
            self.database.note_read(*map(ReceivedDocument.of, answer.results))
            self.guard_included(answer.includes)
            guards.guard_total_at_use(request, answer, results)
        return results

    # ---- writes

    def command_for(
        self, value: Any, members: Members | bytes, id: str, expected: str | None = None, is_generated: bool = False
    ) -> Command:
        """Return the put that stores a value under an id, and call `note_id`.

        `members` is the result of `Model.members`, or the bytes from its fast path `Model.usual_text`.
        """
        if isinstance(members, bytes):
            if self.model.has_key_of(value, id, self.prefix):
                return Command(id, members[:-1] + self.ending, expected, False, is_generated)
            members = members_of(members)
        stop_if_cancelled(begins_write=False)
        self.note_id(value, members, id)
        keeps_expiry = False
        if METADATA in members:
            metadata, keeps_expiry = metadata_for(members[METADATA], id, self.name)
            members = members | {METADATA: metadata}
        return Command(id, body_of(members, self.name), expected, False, is_generated, None, keeps_expiry)

    def note_id(self, value: Any, members: Members, id: str) -> None:
        """Write an id into the field that a value and its `members` have for it, unless that names the id already."""
        if not self.fits_id_field(id):
            self._require_replacement(value, members, id)
        self.model.note_id(value, members, id, self.prefix)

    def fits_id_field(self, id: str) -> bool:
        """Return False if the class has an id field `int | None` or `UUID | None` that cannot hold an id's key."""
        key_type = self.model.key_type
        return key_type is None or keys.typed_key_of(key_type, self.prefix, id) is not None

    def _require_replacement(self, value: Any, members: Members, id: str) -> None:
        """Refuse a put under a key that the id field cannot hold, unless it replaces a document and can be read."""
        _, name = self.model.id_fields()
        lacks_number = self.model.numbers_ids and to_json((members or self.model.members(value)).get(name)) == b"null"
        if lacks_number or self.find(id, is_latest=True) is None:
            expected = "an integer" if self.model.numbers_ids else "a UUID"
            raise InvalidArgument(
                f"the key must be {expected} in its usual form, like the field '{name}', "
                f"got {keys.key_of(self.prefix, id)!r:.60}"
            )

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
        self.model.prepare(writes=True)
        if not edits.are_possible(self.database) or self.may_be_unreadable(key):
            return None
        try:
            plan = self.update_plan(assignments, fields)
        except NeedsClient:
            return None
        plan.rewrites = True
        return edits.send_by_key(self.database, self.name, plan, key)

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
        model.prepare(writes=True)
        if model is self.model:
            self.require_readable_key(stored)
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
            members = model.with_changes(baseline, result, model.dump(result), stored.id, is_new=result is not value)
            if isinstance(result, Document):
                replaced = value.metadata if isinstance(value, Document) else {}
                after = replaced if result is value else replacing_metadata(result, replaced)
                metadata = merged_members(metadata, metadata_before, members_of(to_json(after)))
        if METADATA in members:
            metadata |= members_of(members.pop(METADATA))
        return body_of(members | {METADATA: metadata}, stored.collection)

    def require_own_class(self, key: Key) -> None:
        """Raise DocumentDoesNotFit before a write removes a document that belongs to a relative of the class."""
        self.model.prepare(writes=True)
        stored = self.find(key, is_latest=True) if self.model.has_relatives else None
        if stored is not None and self.is_of_relative(stored):
            self.model.read(stored)

    def is_of_relative(self, stored: Stored) -> bool:
        """Return whether a class that stands for a part of the collection has to leave out a document."""
        return self.model.has_relatives and self.model.is_foreign(stored)

    def require_readable_key(self, stored: Stored) -> None:
        """Raise DocumentDoesNotFit before an update whose result could not be read because of its key."""
        if self.may_be_unreadable(stored.id) or (self.model.numbers_ids and not self.fits_id_field(stored.id)):
            self.model.read(stored)

    def may_be_unreadable(self, key: Key) -> bool:
        """Return whether a key may name a foreign id that the class cannot hold, which the writer would not notice."""
        return self.model.has_fixed_key and isinstance(key, str) and keys.is_foreign_id(self.prefix, key)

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


def _once_for_all_spellings(read: Callable[[str], Stored | None]) -> Callable[[str], Stored | None]:
    """Return a function like `read` that makes no second request for another spelling of an id."""
    versions: dict[str, Stored | None] = {}
    return lambda id: versions[key] if (key := folded(id)) in versions else versions.setdefault(key, read(id))


def _first_named(ids: Iterable[str], versions: Mapping[str, Stored]) -> Stored | None:
    """Return the document of the first of some ids that has one. `versions` has documents by their folded ids."""
    for id in ids:
        if (stored := versions.get(folded(id))) is not None and is_same_id(id, stored):
            return stored
    return None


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
