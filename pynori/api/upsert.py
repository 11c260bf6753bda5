"""Implements `Collection.upsert`, which replaces the document that has a unique value, or else creates one.

A database with one writer does that by itself (`upsert_in_database`). Elsewhere, or if it declines, `Upsert` does it.
The object is first written as a document of its own. If that is refused as a duplicate, the error names the *owner*,
which is the document that has the value. The owner is then read, and replaced only if it is still in that version,
since another writer may change it meanwhile. After such a conflict, the upsert starts again.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable
from contextlib import suppress
from datetime import MAXYEAR, MINYEAR
from functools import partial
from typing import Any, Final

import msgspec

from pynori.api.backend import Command, Transaction
from pynori.api.document import Members, body_of, members_of
from pynori.api.documents import Documents
from pynori.api.keys import Key, bare_id_of, is_same_id
from pynori.api.names import folded, is_possible_id
from pynori.api.query_guards import QueryGuards
from pynori.api.querying.conditions import AllOf
from pynori.api.querying.edit_plans import ticks_of
from pynori.api.querying.finding import find_clause
from pynori.api.querying.lookups import Lookup
from pynori.api.querying.matching import Matching
from pynori.api.records import ReceivedDocument, Stored
from pynori.api.unique_values import are_alike, texts_of, value_of
from pynori.api.values import moment_of
from pynori.api.write_order import stop_if_cancelled
from pynori.documents.edits import Tree
from pynori.documents.finds import ALL_MATCHES, TESTS_MAX, ColumnReading, FindPlan, ListRule, with_page
from pynori.documents.unique_rules import Path, UniqueRule, UpsertRequest
from pynori.errors import (
    AlreadyExists,
    CollectionMismatch,
    ConcurrencyError,
    DocumentConflict,
    DocumentDoesNotFit,
    DuplicateValue,
    KeyCollision,
)

_ANY_VALUE: Final = ListRule.LISTS_AND_SCALARS
_OPERAND_LENGTH_MAX: Final = 512  # A plan has a limited size, so a longer string is found by its beginning.


def upsert_in_database(
    documents: Documents[Any], rule: UniqueRule, value: Any, members: Members, key: Key | None, new_id: str
) -> str | None:
    """Leave an upsert to the database, and return the id. None means that nothing was written.

    A new document gets its `key` or, without one, `new_id`.
    """
    database = documents.database
    model = documents.model
    database.declare(documents.name)
    id = new_id if key is None else documents.id_of(key)
    if not is_possible_id(id):  # A put has the error for it.
        return None
    free_id = id if key is None else bare_id_of(documents.prefix, key)
    body = documents.body_for(value, dict(members), id)
    id_field, kept_field = model.id_fields()
    request = UpsertRequest(documents.name, rule.paths, msgspec.Raw(body), id, free_id, id_field, kept_field)
    upserted = None
    try:
        if not database.needs_check(Command(id, body)):
            stop_if_cancelled(begins_write=True)
            upserted = database.backend.upsert(request)
    finally:
        if upserted is None and key is None:  # The value must not keep an id under which it may not be stored.
            model.forget_id(value)
    if upserted is None:
        return None
    if upserted.kept_json:
        model.note_fixed_id(value, {}, {kept_field: upserted.kept_json.encode()})
    model.note_id(value, {}, upserted.id, documents.prefix)
    return upserted.id


class Upsert:
    """One call of `Collection.upsert`, by a unique rule, for a value whose JSON has these `members`."""

    def __init__(self, documents: Documents[Any], rule: UniqueRule, value: Any, members: Members) -> None:
        self._documents = documents
        self._database = documents.database
        self._rule = rule
        self._fields = rule.fields
        self._value = value
        self._members = members
        self._unconfirmed: dict[str, str] = {}  # the id and change vector of an owner that may not have the value
        self._has_lost_race = False
        self._lacks_number = documents.model.numbers_ids and documents.own_key(value) is None

    def run(self, put_alone: Callable[[], str]) -> str:
        """Write the value, and return its id. `put_alone` writes it under its own id, or a new one."""
        # After a conflict, concurrent upserts in this process share a lock under this name, as updates of one document
        # do.
        lock_name = f"{self._documents.name} by {self._fields}"
        return self._database.backend.retried(lock_name, partial(self._attempt, put_alone))

    def put_under(self, key: Key, put: Callable[[str | None], str]) -> str:
        """Write the value under its own key, and return the id. `put` does so with an expected change vector.

        Replacing a document that has another value may be a rename or a collision of ids, so that gives a warning.
        """
        documents = self._documents
        if not any(map(is_possible_id, documents.ids_for(key))):  # The put has the error for it.
            return put("")
        try:
            [id], _ = documents.places_of([key], reads_all=True)
            stored = self._database.backend.read_latest(id)
        except DocumentConflict:  # The put resolves it.
            return put(None)
        if stored is None or not is_same_id(id, stored):
            return put("")
        # The put itself refuses a document of another collection.
        if not documents.is_in_collection(stored) or self._has_value(stored):
            return self._replace(id, {id: stored.change_vector}, {})
        # This names an owner that has the value by default, which a find of the stored values would miss.
        command = Command(id, documents.body_for(self._value, dict(self._members), id))
        self._database.check_defaults(
            Transaction([command]), QueryGuards(self._database.backend, self._database.options)
        )
        if (owner := self._find_owner()) is not None:
            return self._replace(owner.id, {owner.id: owner.change_vector}, members_of(owner.json))
        if value_of(self._rule, members_of(stored.json)) is not None:
            message = (
                f"upsert() replaces document '{stored.id}', which has the object's id and another value of "
                f"{', '.join(self._fields)}. Clear the id to create a document, or use put() to replace this one."
            )
            warnings.warn(message, RuntimeWarning, stacklevel=1)
        return self._replace(id, {id: stored.change_vector}, {})

    def _has_value(self, stored: Stored) -> bool:
        """Return whether a document has the object's value, or the same None, as it is stored or as it is read."""
        theirs = members_of(stored.json)
        if are_alike(self._rule, theirs, self._members):
            return True
        model = self._documents.model
        if model.shapes:
            with suppress(DocumentDoesNotFit):
                theirs = model.dump(model.read(stored))
        defaults = self._database.defaults_under(self._rule)
        theirs = defaults | theirs
        ours = defaults | self._members
        return are_alike(self._rule, theirs, ours) or texts_of(self._rule, theirs) == texts_of(self._rule, ours)

    def _attempt(self, put_alone: Callable[[], str]) -> str:
        """Try the upsert once, and return the id. Raises ConcurrencyError if it has to start again."""
        try:
            return put_alone()
        except DuplicateValue as error:
            if error.has_more_owners and tuple(error.fields) == self._fields:
                raise
            duplicate = error
        except AlreadyExists, CollectionMismatch, KeyCollision:  # The object's own id counts only without an owner.
            if (owner := self._find_owner()) is None:
                raise
            return self._replace(owner.id, {owner.id: owner.change_vector}, members_of(owner.json))
        id = duplicate.document_id
        owner = self._database.backend.read_latest(id)
        version = {id: "" if owner is None else owner.change_vector}
        owner_members = {} if owner is None else members_of(owner.json)
        if not are_alike(self._rule, owner_members, self._members):
            # The owner may have changed since the error. It may also have the value by default, or on another node.
            # If the same error occurs again without a change of the owner, it is about this version.
            if version != self._unconfirmed:
                self._unconfirmed = version
                raise ConcurrencyError(f"document '{id}' keeps changing")
            # The error may name another rule, such as that of a former name, and still be about the owner.
            is_owner = owner is not None and value_of(self._rule, self._members) is not None and self._has_value(owner)
            if tuple(duplicate.fields) != self._fields and not is_owner:
                raise duplicate
        return self._replace(id, version, owner_members)

    def _find_owner(self) -> Stored | None:
        """Return the owner. Raises DuplicateValue if there are several."""
        if value_of(self._rule, self._members) is None:
            return None
        tests = list(map(partial(_test_for, self._rule), self._rule.paths, texts_of(self._rule, self._members)))
        plan = with_page(msgspec.json.encode(FindPlan([tests[:TESTS_MAX]], takes_archived=True)), ALL_MATCHES)
        matching = Matching(self._documents, AllOf([]), self._database.options, is_for_write=True)
        candidates = map(ReceivedDocument.of, matching.ask(Lookup(find_clause(plan))).results)
        owners = (stored for stored in candidates if are_alike(self._rule, members_of(stored.json), self._members))
        live = [stored for stored in owners if self._documents.is_in_collection(stored)]
        if len(live) > 1:
            error = DuplicateValue.of(self._rule.name, self._fields, texts_of(self._rule, self._members), live[0].id)
            error.has_more_owners = True
            raise error
        return live[0] if live else None

    def _replace(self, id: str, version: dict[str, str], theirs: Members) -> str:
        """Write the value over the owner, whose members are `theirs`, if that still has the given version."""
        model = self._documents.model
        members = dict(self._members)
        if self._lacks_number:  # An attempt to create a document may have left the number of another id here.
            members.pop(model.id_fields()[1], None)
        model.note_fixed_id(self._value, members, theirs)
        body = self._documents.body_for(self._value, members, id)
        # The first try passes the version as a separate check, so that the write is also checked against other
        # documents, and notices duplicates from before the declaration. After a lost race, the command itself expects
        # the version. That skips the check if the unique values are unchanged, and is quick enough to get in between
        # frequent updates.
        command = Command(id, body, version[id] if self._has_lost_race else None)
        try:
            return self._database.write(Transaction([command], {} if self._has_lost_race else version))[0].id
        except ConcurrencyError:
            self._has_lost_race = True
            own_members = members_of(body_of(self._members, self._documents.name))
            model.note_fixed_id(self._value, members, own_members)  # the next attempt begins with its own id
            raise


def _test_for(rule: UniqueRule, path: Path, text: bytes) -> Tree:
    """Return the test of a find that passes at least the documents with this JSON in a field of a rule."""
    value = msgspec.json.decode(text) if text.startswith(b'"') else msgspec.Raw(text)
    moment = moment_of(value) if rule.compares_times(path) else None
    if moment is not None and MINYEAR < moment.year < MAXYEAR:
        ticks = ticks_of(moment)
        return (path, ColumnReading.TIME, False, False, None), "range", (ticks, ticks, True, True), _ANY_VALUE
    column = path, ColumnReading.FOLDED if rule.ignores_case else ColumnReading.JSON, False, False, None
    if isinstance(value, str) and rule.ignores_case:
        value = folded(value)
    if isinstance(value, str) and len(value) > _OPERAND_LENGTH_MAX:
        return column, "starts", [value[:_OPERAND_LENGTH_MAX]], _ANY_VALUE
    return column, "in", [value], _ANY_VALUE
