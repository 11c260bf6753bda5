"""Runs an upsert in a database with one writer. A server and a folder share these steps.

Each attempt is an ordinary put, so schemas, locks and transactions know its document. Before the put, the writer checks
who owns the value (`ext/pynori_core/writer/upserts.pyx`). The first attempt is under the document's own id. If
another document is the owner, the refusal names it, and the second attempt replaces it. A refusal needs no sync.
A document under the own id is replaced only if it is the owner.

No usual attempt expects a version, so other changes of the owner do not disturb it. Unusual cases are declined, and
left to the client (`api/upsert.py`).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import lru_cache
from typing import Any, Final

import msgspec
from pynori_core.documents import Batch, CommandResult, StoredDocument, key_of
from pynori_core.writer import add_owner_check, refusal_name

from pynori.documents.edits import EditDeclined
from pynori.documents.unique_rules import FieldReading, UnfitRule, UniqueRule, Upserted, UpsertRequest, have_one_value
from pynori.errors import (
    ConcurrencyError,
    DocumentConflict,
    DuplicateValue,
    InvalidArgument,
    KeyCollision,
    with_our_errors,
)

Read = Callable[[str], StoredDocument | None]
Write = Callable[[Batch], Awaitable[Sequence[CommandResult]]]
_TRIES_MAX: Final = 4  # One fails only if the value changes its owner, or the rule is being changed.
_READINGS_CACHED: Final = 1_024
_members_of = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class _Condition(msgspec.Struct, rename="pascal"):
    """The argument of `add_owner_check`."""

    rule: dict[str, Any]
    replaces: bool = False  # The put's id must be the owner's. Otherwise it must be free.
    kept_path: Sequence[str] = ()  # The put must not change this field of the owner.


async def run_upsert(request: UpsertRequest, rules: Iterable[UniqueRule], read: Read, write: Write) -> Upserted:
    """Replace the owner of a value, or else store a document. Raises EditDeclined, and the errors of a put."""
    rule = _rule_for(request, rules)
    try:
        _as_read_by_caller(rule, request.readings)
    except UnfitRule as error:
        raise EditDeclined("the caller reads a field in another way than the rule") from error
    for _ in range(_TRIES_MAX):
        try:
            return upserted_by(await _attempt(request, rule, read, write))
        except (ConcurrencyError, DocumentConflict, KeyCollision) as error:
            raise EditDeclined("an id of the upsert is in use") from error
        except InvalidArgument as error:
            if refusal_name(error.__cause__) != "outdated":
                raise
    raise EditDeclined("the rule or the owner keeps changing")


def upserted_by(results: Sequence[CommandResult]) -> Upserted:
    """Return the result of an upsert, from those of its batch."""
    position = next(position for position, result in enumerate(results) if result.kind == "PUT")
    return Upserted(results[position].id, results[position].change_vector, results[position - 1].payload.decode())


@with_our_errors
def _rule_for(request: UpsertRequest, rules: Iterable[UniqueRule]) -> UniqueRule:
    collection = key_of(request.collection)
    fitting = [rule for rule in rules if rule.paths == request.paths and key_of(rule.collection) == collection]
    if len(fitting) != 1 or not request.id or request.id.endswith(("/", "|")):
        raise EditDeclined("an upsert needs a whole id, and exactly one rule on its fields")
    if len(request.readings) not in (0, len(request.paths)):
        raise InvalidArgument(f"an upsert needs one reading for each field, got {len(request.readings)}")
    return fitting[0]


@lru_cache(_READINGS_CACHED)
def _as_read_by_caller(rule: UniqueRule, readings: tuple[FieldReading, ...]) -> UniqueRule:
    """Raises UnfitRule."""
    return rule.as_read_with(readings or [FieldReading()] * len(rule.paths))


async def _attempt(request: UpsertRequest, rule: UniqueRule, read: Read, write: Write) -> Sequence[CommandResult]:
    condition = _Condition(rule.for_writer())
    try:
        return await _write_under_own_id(request, rule, read, write)
    except DuplicateValue as error:
        if error.rule != rule.name or error.has_more_owners:
            raise
        owner_id = error.document_id
    expected = _version_to_replace(request, rule, owner_id, read)
    condition.replaces = True
    condition.kept_path = [request.kept_field] if request.kept_field else []
    return await write(_batch_of(condition, owner_id, _replacement(request, owner_id, read), "", expected))


def _version_to_replace(request: UpsertRequest, rule: UniqueRule, id: str, read: Read) -> str | None:
    """Return the change vector that the put has to expect, if any. Raises EditDeclined if the client has to judge."""
    own_rule = _as_read_by_caller(rule, request.readings)
    if not request.spares_marked and own_rule == rule:
        return None
    stored = read(id)
    if stored is None or (request.spares_marked and "@class" in _members_of(stored.json)):
        raise EditDeclined("the owner may be of another class")
    if not have_one_value(own_rule, bytes(request.document), stored.json):
        raise EditDeclined("the caller does not read the owner's value")
    return stored.change_vector


async def _write_under_own_id(
    request: UpsertRequest, rule: UniqueRule, read: Read, write: Write
) -> Sequence[CommandResult]:
    """Create the document or, if its id is in use, replace that one provided that it is the owner."""
    json = bytes(request.document)
    try:
        return await write(_batch_of(_Condition(rule.for_writer()), request.id, json, request.free_id, ""))
    except ConcurrencyError:
        if not all(_has_scalar_at(json, path) for path in rule.paths):  # The writer would check no owner.
            raise
    expected = _version_to_replace(request, rule, request.id, read)
    condition = _Condition(rule.for_writer(), replaces=True)
    return await write(_batch_of(condition, request.id, json, request.free_id, expected))


def _has_scalar_at(json: bytes, path: Sequence[str]) -> bool:
    for name in path:
        if not json.startswith(b"{"):
            return False
        json = bytes(_members_of(json).get(name, b"null"))
    return not json.startswith((b"null", b"{", b"["))


def _replacement(request: UpsertRequest, owner_id: str, read: Read) -> bytes:
    """Return the JSON with which to replace the owner."""
    changes: dict[str, Any] = {request.id_field: owner_id} if request.id_field else {}
    if request.kept_field and (owner := read(owner_id)) is not None:
        changes |= {name: text for name, text in _members_of(owner.json).items() if name == request.kept_field}
    if not changes and not request.kept_field:
        return bytes(request.document)
    members = _members_of(request.document) | changes
    if request.free_id == request.id and request.kept_field not in changes:
        members.pop(request.kept_field, None)  # Its number was generated for another id.
    return msgspec.json.encode(members)


@with_our_errors
def _batch_of(condition: _Condition, id: str, json: bytes, free_id: str, expected: str | None) -> Batch:
    batch = Batch()
    if free_id:
        batch.check(free_id, "")
    add_owner_check(batch, msgspec.json.encode(condition))
    batch.put(id, json, expected, same_spelling=True)
    return batch
