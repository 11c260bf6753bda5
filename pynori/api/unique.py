"""Unique fields: how they are declared, and how a write is checked against them.

A *declaration* is an index of a fixed form (`definition_of`), so it is replicated, backed up and copied like any other
index. A transaction *claims* the values that its documents have in those fields (`claims_of`). `check` then queries the
index for an *owner*, which is another document that already has such a value.

The documents are the only record of which values are taken. So a value is free again as soon as its document is gone,
for whatever reason, and documents from before the declaration count too.

This module takes no locks. The backend must keep other writers of the same values out between the check and the write
(`embed/unique_writes.py`, `client/reservations.py`).
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any, NamedTuple

import msgspec

from pynori import limits
from pynori.api.backend import Backend, Command, Load, Operations, Query, Rules, Transaction
from pynori.api.document import is_due, members_of
from pynori.api.names import folded, quoted
from pynori.api.queries import waiting
from pynori.api.records import ReceivedDocument, metadata_of
from pynori.api.results import read_answer, received
from pynori.api.values import moment_of, to_json
from pynori.documents.wire import UNIQUE_PREFIX, unique_mark
from pynori.errors import DocumentConflict, DuplicateValue, InvalidArgument, RequestTimeout

NAME_LENGTH_MAX = 100  # of the part of an index name that spells the collection and the fields


class Value(NamedTuple):
    """The value of one unique rule in a document, in a canonical form, so that equal values compare equal."""

    collection: str  # in lower case
    fields: tuple[str, ...]
    parts: tuple[str, ...]  # The canonical form of each field's value. A time is converted to UTC.
    spellings: tuple[str, ...] = ()  # The original strings of the times that are equal only if they are spelt alike.


class Claim(NamedTuple):
    """The document that claims a value, and the JSON of each of the value's fields."""

    id: str
    texts: list[msgspec.Raw]


class _Owner(NamedTuple):
    """A stored document that has a value which a transaction claims."""

    document: ReceivedDocument
    value: Value


class _Found(msgspec.Struct, rename="pascal"):
    results: list[msgspec.Raw]
    is_stale: bool = False


# ---- declarations


def definition_of(collection: str, fields: Sequence[str]) -> dict[str, Any]:
    """Return the definition of the index that declares some fields unique together. It names them v0, v1 and so on."""
    spelt = "/".join([collection, *fields])
    name = re.sub(r"[^A-Za-z0-9_/-]", "_", spelt)[:NAME_LENGTH_MAX]
    values = ", ".join(f"v{position} = d[{to_json(field).decode()}]" for position, field in enumerate(fields))
    return {
        "Name": UNIQUE_PREFIX + (name if name == spelt else f"{name}-{unique_mark(spelt)}"),
        "Maps": [f"from d in docs[{to_json(collection).decode()}] select new {{ {values} }}"],
        "Fields": {f"v{position}": {"Indexing": "Exact"} for position in range(len(fields))},
    }


def rules_of(definitions: Iterable[Mapping[str, Any]]) -> Rules:
    """Return the unique rules that some indexes declare. An index must have exactly the name and map of a
    declaration.
    """
    rules: Rules = {}
    for index in (definition for definition in definitions if definition["Name"].startswith(UNIQUE_PREFIX)):
        with contextlib.suppress(msgspec.DecodeError, ValueError):
            texts = re.findall(r'"(?:\\.|[^"\\])*"', "".join(index["Maps"]))
            collection, *fields = map(msgspec.json.decode, texts)
            expected = definition_of(collection, fields)
            if (expected["Name"], expected["Maps"]) == (index["Name"], list(index["Maps"])):
                rules.setdefault(folded(collection), {})[tuple(fields)] = expected["Name"]
    return rules


def declare(backend: Backend, collection: str, fields: Sequence[str]) -> str | None:
    """Declare some fields unique together. Return the name of the new index, or None if they were already declared.

    Raises InvalidArgument if another index has that name, and the errors of `put_indexes`.
    """
    if tuple(fields) in backend.unique_fields().get(folded(collection), ()):
        return None
    definition = definition_of(collection, fields)
    name: str = definition["Name"]
    rivals = [index for index in backend.indexes() if index["Name"].lower() == name.lower()]
    if rivals and tuple(fields) not in rules_of(rivals).get(folded(collection), ()):
        raise InvalidArgument(f"a unique field needs the index name '{name}', which another index has. Rename that.")
    backend.put_indexes([definition])
    return name


# ---- writes


def claims_of(backend: Backend, rules: Rules, transaction: Transaction) -> dict[Value, Claim]:
    """Return the unique values that a transaction writes, each with the document that claims it.

    The result is empty if the transaction changes no unique value. Raises DuplicateValue if two of its documents have
    the same value.
    """
    # Only the last command for each document counts. A put without an id is known by its position.
    last_commands = {
        folded(command.id) or str(position): command for position, command in enumerate(transaction.commands)
    }
    ruled_puts = [
        (key, command, collection, members_of(command.body))
        for key, command in last_commands.items()
        if command.body is not None and (collection := folded(metadata_of(command.body).collection or "")) in rules
    ]
    if not ruled_puts or _values_are_unchanged(
        backend, [(command, rules[name], members) for _, command, name, members in ruled_puts]
    ):
        return {}
    claims: dict[Value, Claim] = {}
    for key, command, collection, members in ruled_puts:
        for fields in rules[collection]:
            if (value := _value_of(backend, collection, fields, members, strictly=True)) is not None:
                claim = Claim(command.id or key, [members[name] for name in fields])
                if value in claims:
                    backend.require_versions(transaction)
                    raise duplicate(value, claim, claims[value].id)
                claims[value] = claim
    return claims


def _values_are_unchanged(
    backend: Backend, writes: list[tuple[Command, Iterable[tuple[str, ...]], dict[str, Any]]]
) -> bool:
    """Return whether each write replaces a known version of its document, and leaves its unique fields unchanged.

    A write that renews an expired version does not count. That version has given up its values, and another node may
    already have given them to another document, so the write has to claim them again.
    """
    if not all(command.expected for command, _, _ in writes):
        return False
    try:
        texts = read_answer(backend.ask([Load(tuple(command.id for command, _, _ in writes))])[0]).results
    except DocumentConflict:  # a document in conflict has no values, so its resolution claims them
        return False
    versions = {
        (folded(version.id), version.change_vector): version.json for version in map(received, texts) if version
    }
    for command, rules, members in writes:
        stored = versions.get((folded(command.id), command.expected or ""))
        if stored is None:
            return False
        if is_due(stored) and not is_due(command.body or b"{}"):
            return False
        stored_members = members_of(stored)
        if any(stored_members.get(name) != members.get(name) for fields in rules for name in fields):
            return False
    return True


def _value_of(
    backend: Backend, collection: str, fields: tuple[str, ...], members: dict[str, Any], strictly: bool
) -> Value | None:
    """Return the canonical value of some fields of a document.

    Return None if one of them is missing or null, which any number of documents may share. A list or an object gives
    None too, or with `strictly` raises InvalidArgument.
    """
    parts, spellings = [], []
    for name in fields:
        value = _decode(members.get(name, b"null"))
        if type(value) is str and value[4:5] != "-":  # The usual case: a string that cannot be a timestamp.
            parts.append(repr(value))
            continue
        if isinstance(value, dict | list) and strictly:
            raise InvalidArgument(f"the unique field '{name}' must hold a string or a number, got {value!r:.60}")
        if value is None or isinstance(value, dict | list):
            return None
        if (moment := moment_of(value)) is not None and 1 < moment.year < 9999:
            has_zone = datetime.fromisoformat(value).tzinfo is not None
            if not has_zone or (collection, name) in backend.spelt_fields:
                spellings.append(value)
            value = moment.astimezone(UTC).isoformat()
        # As a fraction, 1 and 1.0 are equal. The limit on the exponent keeps that fraction small.
        is_number = type(value) in (int, Decimal) and abs(Decimal(value).adjusted()) < 400
        parts.append(str(value.as_integer_ratio()) if is_number else repr(value))
    return Value(collection, fields, tuple(parts), tuple(spellings))


def simple_value(collection: str, fields: tuple[str, ...], values: list[str | int]) -> Value:
    """Return what `_value_of` would for small integers and for strings that are not timestamps, without
    decoding JSON.
    """
    parts = [repr(value) if type(value) is str else f"({value}, 1)" for value in values]
    return Value(collection, fields, tuple(parts))


_decode = msgspec.json.Decoder(float_hook=Decimal).decode


def are_alike(
    backend: Backend, collection: str, fields: tuple[str, ...], first: dict[str, Any], second: dict[str, Any]
) -> bool:
    """Return whether two documents have the same value in some unique fields. Missing values are never the same."""
    texts = ({name: to_json(document[name]) for name in fields if name in document} for document in (first, second))
    one, other = (_value_of(backend, folded(collection), fields, members, strictly=False) for members in texts)
    return one is not None and one == other


def check(
    ask: Callable[[Query], bytes],
    backend: Backend,
    rules: Rules,
    transaction: Transaction,
    claims: dict[Value, Claim],
    timeout_ms: int,
) -> None:
    """Raise DuplicateValue if a document outside the transaction has one of the claimed values. `ask` runs a query.

    Also raises RequestTimeout if the index does not catch up in time, and IndexDoesNotExist if it has been deleted.
    """
    rewritten = {folded(command.id) for command in transaction.commands}
    owners = []
    for collection, fields in dict.fromkeys((claimed.collection, claimed.fields) for claimed in claims):
        texts = [
            claim.texts for value, claim in claims.items() if (value.collection, value.fields) == (collection, fields)
        ]
        condition = " and ".join(f"v{position} in ($v{position})" for position in range(len(fields)))
        parameters = {
            f"v{position}": [claimed_texts[position] for claimed_texts in texts] for position in range(len(fields))
        }
        index = quoted(rules[collection][fields])
        body = {"Query": f"from index {index} where {condition}", "QueryParameters": parameters}
        result = msgspec.json.decode(ask(Query(msgspec.json.encode({**body, **waiting(timeout_ms)}))), type=_Found)
        if result.is_stale:
            raise RequestTimeout(f"the index of the unique field {', '.join(fields)} is still stale. Retry the write.")
        for text in result.results:
            value = _value_of(backend, collection, fields, members_of(text), strictly=False)
            if value is not None and value in claims and folded(metadata_of(text).id or "") not in rewritten:
                owners.append(_Owner(ReceivedDocument.of(text), value))
    if owners and (owner := _release_expired(backend, owners)) is not None:
        backend.require_versions(transaction)
        raise duplicate(owner.value, claims[owner.value], owner.document.id)


def _release_expired(backend: Backend, owners: list[_Owner]) -> _Owner | None:
    """Delete the owners if all have expired. Return one that keeps its value, or None if all values are free now.

    Ignoring an expired owner would not be enough: a write that renews it may have begun before the expiry, without a
    check. The deletion makes that write fail. If the renewal came first, reading the owners again shows it.
    """
    for attempt in range(limits.UPDATE_TRIES_MAX):
        if live := [owner for owner in owners if not is_due(owner.document.json)]:
            return live[0]
        if attempt == 0 and not _is_expiration_enabled(backend.operations):
            break
        documents = {folded(owner.document.id): owner.document for owner in owners}
        backend.delete_expired(list(documents.values()))
        texts = read_answer(backend.ask_latest(Load(tuple(document.id for document in documents.values())))).results
        latest = {folded(document.id): document for document in map(received, texts) if document is not None}
        owners = [
            _Owner(document, owner.value)
            for owner in owners
            if (document := latest.get(folded(owner.document.id))) is not None and _has(backend, document, owner.value)
        ]
        if not owners:
            return None
    return owners[0]


def _has(backend: Backend, document: ReceivedDocument, value: Value) -> bool:
    return _value_of(backend, value.collection, value.fields, members_of(document.json), strictly=False) == value


def _is_expiration_enabled(operations: Operations) -> bool:
    configuration = operations.configuration("Expiration")
    return configuration is not None and not configuration.get("Disabled")


def duplicate(value: Value, claim: Claim, owner: str) -> DuplicateValue:
    shown = ", ".join(bytes(text).decode()[:60] for text in claim.texts)
    message = f"{', '.join(value.fields)} must be unique, got {shown}, which document '{owner}' already has"
    return DuplicateValue(message, owner, list(value.fields))
