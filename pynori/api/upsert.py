"""Implements `Collection.upsert`, which replaces the document that has a unique value, or else creates one.

A database with one writer does that by itself (`upsert_in_database`). Elsewhere, or if it declines, `Upsert` does it.
The object is first written as a document of its own. If that is refused as a duplicate, the error names the *owner*,
which is the document that has the value. The owner is then read, and replaced only if it is still in that version,
since another writer may change it meanwhile. After such a conflict, the upsert starts again.

A rule may read more than its caller does, such as a former name or type of the field. An owner is replaced
only if the caller reads the same value in it.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from datetime import MAXYEAR, MINYEAR
from functools import partial
from itertools import product, takewhile
from typing import Any, Final
from uuid import UUID

import msgspec

from pynori.api.backend import Transaction
from pynori.api.document import Members, body_of, members_of
from pynori.api.documents import Documents
from pynori.api.keys import Key, is_same_id
from pynori.api.names import folded, is_possible_id
from pynori.api.querying.conditions import AllOf
from pynori.api.querying.edit_plans import ticks_of
from pynori.api.querying.finding import find_clause
from pynori.api.querying.lookups import Lookup
from pynori.api.querying.matching import Matching
from pynori.api.records import ReceivedDocument, Stored
from pynori.api.rule_readings import readings_of, rule_as_read
from pynori.api.values import moment_of, to_json
from pynori.api.write_order import stop_if_cancelled
from pynori.documents.classes import ClassRecord
from pynori.documents.edits import Tree
from pynori.documents.finds import ALL_MATCHES, BRANCHES_MAX, TESTS_MAX, ColumnReading, FindPlan, ListRule, with_page
from pynori.documents.unique_rules import (
    FieldReading,
    FieldType,
    Path,
    UniqueRule,
    UpsertRequest,
    have_one_value,
    value_under,
)
from pynori.errors import (
    AlreadyExists,
    CollectionMismatch,
    ConcurrencyError,
    DocumentConflict,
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
    free_id = id if key is None else documents.other_id_of(key)
    command = documents.command_for(value, dict(members), id)
    if command.keeps_expiry:  # The body depends on the document that it replaces.
        return None
    assert command.body is not None
    id_field, kept_field = model.id_fields()
    request = UpsertRequest(
        documents.name,
        rule.paths,
        msgspec.Raw(command.body),
        id,
        free_id,
        id_field,
        kept_field,
        model.has_relatives,
        readings_of(model.kind, rule.paths),
    )
    upserted = None
    try:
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

    def __init__(
        self, documents: Documents[Any], rule: UniqueRule, record: ClassRecord, value: Any, members: Members
    ) -> None:
        self._documents = documents
        self._database = documents.database
        self._rule = rule
        self._own_rule = rule_as_read(documents.model.kind, rule, record)
        self._fields = rule.fields
        self._value = value
        self._members = members
        self._unique_value = value_under(rule, to_json(members))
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

        Raises AlreadyExists if that document has another value, since the object may be a copy with the old id.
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
        if (owner := self._find_owner()) is not None:
            return self._replace(owner.id, {owner.id: owner.change_vector}, members_of(owner.json))
        if value_under(self._rule, stored.json) is not None:
            raise AlreadyExists(
                f"upsert() would replace document '{stored.id}', which has the object's id and another value of "
                f"{', '.join(self._fields)}. Give the object no id or a free one, or use put() to replace that."
            )
        return self._replace(id, {id: stored.change_vector}, {})

    def _has_value(self, stored: Stored) -> bool:
        """Return whether a document has the object's value. Missing values are never the same."""
        return self._unique_value is not None and value_under(self._rule, stored.json) == self._unique_value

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
        if owner is None or not self._has_value(owner):
            # The owner may have changed since the error. It may also have the value on another node.
            # If the same error occurs again without a change of the owner, it is about this version.
            if version != self._unconfirmed:
                self._unconfirmed = version
                raise ConcurrencyError(f"document '{id}' keeps changing")
            if tuple(duplicate.fields) != self._fields:
                raise duplicate
        return self._replace(id, version, owner_members)

    def _find_owner(self) -> Stored | None:
        """Return the owner. Raises DuplicateValue if there are several."""
        if self._unique_value is None:
            return None
        branches = _branches_for(self._rule, self._members)
        plan = with_page(msgspec.json.encode(FindPlan(branches, takes_archived=True)), ALL_MATCHES)
        matching = Matching(self._documents, AllOf([]), self._database.options, is_for_write=True)
        candidates = map(ReceivedDocument.of, matching.ask(Lookup(find_clause(plan))).results)
        live = [stored for stored in candidates if self._has_value(stored) and self._documents.is_in_collection(stored)]
        if len(live) > 1:
            texts = [_text_at(self._members, path) for path in self._rule.paths]
            error = DuplicateValue.of(self._rule.name, self._fields, texts, live[0].id)
            error.has_more_owners = True
            raise error
        return live[0] if live else None

    def _require_own_reading(self, id: str, owner_json: bytes) -> None:
        """Raise DuplicateValue if a document has the value only by a name or a type that the caller lacks."""
        json = to_json(self._members)
        if have_one_value(self._rule, json, owner_json) and not have_one_value(self._own_rule, json, owner_json):
            name = self._rule.name
            error = DuplicateValue(
                f"upsert() does not replace document '{id}', which has the same value under the rule '{name}' only by "
                f"a conversion or another name of {', '.join(self._fields)}. Use the class or, if the rule is "
                f"outdated, remove it with db.delete_index('{name}') and declare it again.",
                id,
                list(self._fields),
            )
            error.rule = name
            raise error

    def _replace(self, id: str, version: dict[str, str], theirs: Members) -> str:
        """Write the value over the owner, whose members are `theirs`, if that still has the given version."""
        model = self._documents.model
        self._documents.require_own_class(id)
        if theirs:
            self._require_own_reading(id, to_json(theirs))
        members = dict(self._members)
        if self._lacks_number:  # An attempt to create a document may have left the number of another id here.
            members.pop(model.id_fields()[1], None)
        model.note_fixed_id(self._value, members, theirs)
        # The first try passes the version as a separate check, so that the write is also checked against other
        # documents, and notices duplicates from before the declaration. After a lost race, the command itself expects
        # the version. That skips the check if the unique values are unchanged, and is quick enough to get in between
        # frequent updates.
        command = self._documents.command_for(self._value, members, id, version[id] if self._has_lost_race else None)
        try:
            return self._database.write(Transaction([command], {} if self._has_lost_race else version))[0].id
        except ConcurrencyError:
            self._has_lost_race = True
            own_members = members_of(body_of(self._members, self._documents.name))
            model.note_fixed_id(self._value, members, own_members)  # the next attempt begins with its own id
            raise


def _branches_for(rule: UniqueRule, members: Members) -> list[list[Tree]]:
    """Return the branches of a find whose results include all documents with the same value under a rule."""
    branches: list[list[Tree]] = [[]]
    for path, reading in list(rule.readings_by_path.items())[:TESTS_MAX]:
        paths = (path, *reading.other_paths)
        text = _text_at(members, path)
        if text == b"null" or len(branches) * len(paths) > BRANCHES_MAX or _is_default(rule, path, text):
            continue
        if all(tests := [_test_for(rule, reading, other, text, rule.compares_times(path)) for other in paths]):
            branches = [[*branch, test] for branch, test in product(branches, tests)]
    return branches


def _text_at(members: Members, path: Path) -> bytes:
    """Return the JSON of a field, or else null."""
    text = to_json(members.get(path[0]))
    if len(path) == 1:
        return text
    return _text_at(members_of(text), path[1:]) if text.startswith(b"{") else b"null"


def _is_default(rule: UniqueRule, path: Path, text: bytes) -> bool:
    reading = rule.readings_by_path[path]
    if not reading.default:
        return False
    alone = UniqueRule("", (("v",),), rule.ignores_case, frozenset([("v",)]), (reading,))
    return value_under(alone, b'{"v":%b}' % text) == value_under(alone, b"{}")


def _test_for(rule: UniqueRule, reading: FieldReading, path: Path, text: bytes, compares_times: bool) -> Tree:
    """Return a test that passes at least the documents with this JSON under a path, or None if there is none."""
    value = msgspec.json.decode(text) if text.startswith(b'"') else msgspec.Raw(text)
    moment = moment_of(value) if compares_times or reading.type in (FieldType.DATE, FieldType.DATETIME) else None
    if moment is not None and MINYEAR < moment.year < MAXYEAR:
        ticks = ticks_of(moment)
        return (path, ColumnReading.TIME, False, False, None), "range", (ticks, ticks, True, True), _ANY_VALUE
    typed_column = path, reading.column_reading, False, False, None
    if reading.type in (FieldType.INTEGER, FieldType.FLOAT, FieldType.DECIMAL) and not isinstance(value, str):
        return typed_column, "in", [value], _ANY_VALUE
    if reading.type is FieldType.UUID and isinstance(value, str):
        with suppress(ValueError):
            return typed_column, "in", [str(UUID(value))], _ANY_VALUE
    if reading.type is FieldType.BASE64 and isinstance(value, str):
        # Spellings differ only in their last digit, their padding, and the digits that are not letters or numbers.
        common_start = "".join(takewhile(str.isalnum, value.rstrip("=")[:-1]))[:_OPERAND_LENGTH_MAX]
        return (typed_column, "starts", [common_start], _ANY_VALUE) if common_start else None
    if reading.column_reading is not ColumnReading.JSON or reading.type in (FieldType.TIME_OF_DAY, FieldType.DURATION):
        return None
    column = path, ColumnReading.FOLDED if rule.ignores_case else ColumnReading.JSON, False, False, None
    if isinstance(value, str) and rule.ignores_case:
        value = folded(value)
    if isinstance(value, str) and len(value) > _OPERAND_LENGTH_MAX:
        return column, "starts", [value[:_OPERAND_LENGTH_MAX]], _ANY_VALUE
    return column, "in", [value], _ANY_VALUE
