"""Unique fields: their declarations, the values that a transaction claims, and the query for who has them already.

A declaration is an index of a fixed form, so it is replicated, backed up and copied like any other. The documents are
the only record of the values, so a value is free again however its document has gone, and documents from before the
declaration count. A backend must keep other claimants of the same values out between the check and the write.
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
    collection: str  # in lower case
    fields: tuple[str, ...]
    parts: tuple[str, ...]  # one spelling of what each field holds; of a time, that in UTC
    spellings: tuple[str, ...] = ()  # of those times that are equal only if they are spelt alike


class Claim(NamedTuple):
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
    """The index that declares fields unique together. Its entries have their values as v0, v1 and so on."""
    spelt = "/".join([collection, *fields])
    name = re.sub(r"[^A-Za-z0-9_/-]", "_", spelt)[:NAME_LENGTH_MAX]
    values = ", ".join(f"v{at} = d[{to_json(each).decode()}]" for at, each in enumerate(fields))
    return {
        "Name": UNIQUE_PREFIX + (name if name == spelt else f"{name}-{unique_mark(spelt)}"),
        "Maps": [f"from d in docs[{to_json(collection).decode()}] select new {{ {values} }}"],
        "Fields": {f"v{at}": {"Indexing": "Exact"} for at in range(len(fields))},
    }


def rules_of(definitions: Iterable[Mapping[str, Any]]) -> Rules:
    """What these indexes declare. A similar name alone declares nothing."""
    rules: Rules = {}
    for index in (each for each in definitions if each["Name"].startswith(UNIQUE_PREFIX)):
        with contextlib.suppress(msgspec.DecodeError, ValueError):
            texts = re.findall(r'"(?:\\.|[^"\\])*"', "".join(index["Maps"]))
            collection, *fields = map(msgspec.json.decode, texts)
            own = definition_of(collection, fields)
            if (own["Name"], own["Maps"]) == (index["Name"], list(index["Maps"])):
                rules.setdefault(folded(collection), {})[tuple(fields)] = own["Name"]
    return rules


def declare(backend: Backend, collection: str, fields: Sequence[str]) -> str | None:
    """Returns the name of the index if it is new. Raises: InvalidArgument, and what `put_indexes` raises."""
    if tuple(fields) in backend.unique_fields().get(folded(collection), ()):
        return None
    definition = definition_of(collection, fields)
    name: str = definition["Name"]
    rivals = [each for each in backend.indexes() if each["Name"].lower() == name.lower()]
    if rivals and tuple(fields) not in rules_of(rivals).get(folded(collection), ()):
        raise InvalidArgument(f"a unique field needs the index name '{name}', which another index has. Rename that.")
    backend.put_indexes([definition])
    return name


# ---- writes


def claims_of(backend: Backend, rules: Rules, transaction: Transaction) -> dict[Value, Claim]:
    """Raises: DuplicateValue, when two documents of the transaction have one value."""
    last = {folded(each.id) or str(at): each for at, each in enumerate(transaction.commands)}
    ruled = [
        (place, command, collection, members_of(command.body))
        for place, command in last.items()
        if command.body is not None and (collection := folded(metadata_of(command.body).collection or "")) in rules
    ]
    if not ruled or _keep_values(backend, [(each, rules[name], members) for _, each, name, members in ruled]):
        return {}
    claims: dict[Value, Claim] = {}
    for place, command, collection, members in ruled:
        for fields in rules[collection]:
            if (value := _value_of(backend, collection, fields, members, strictly=True)) is not None:
                claim = Claim(command.id or place, [members[name] for name in fields])
                if value in claims:
                    backend.require_versions(transaction)
                    raise duplicate(value, claim, claims[value].id)
                claims[value] = claim
    return claims


def _keep_values(backend: Backend, writes: list[tuple[Command, Iterable[tuple[str, ...]], dict[str, Any]]]) -> bool:
    """Whether each write replaces a known version, and leaves its unique fields as they are.

    An expired version has given up its values, and another node may already have passed them on. Its renewal
    therefore claims them again.
    """
    if not all(command.expected for command, _, _ in writes):
        return False
    try:
        texts = read_answer(backend.ask([Load(tuple(command.id for command, _, _ in writes))])[0]).results
    except DocumentConflict:  # a document in conflict has no values, so its resolution claims them
        return False
    versions = {(folded(each.id), each.change_vector): each.json for each in map(received, texts) if each}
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
    """None: a field has no value, which any number of documents may share."""
    parts, spellings = [], []
    for name in fields:
        value = _decode(members.get(name, b"null"))
        if type(value) is str and value[4:5] != "-":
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
        is_number = type(value) in (int, Decimal) and abs(Decimal(value).adjusted()) < 400
        parts.append(str(value.as_integer_ratio()) if is_number else repr(value))
    return Value(collection, fields, tuple(parts), tuple(spellings))


def simple_value(collection: str, fields: tuple[str, ...], values: list[str | int]) -> Value:
    """What `_value_of` gives for small integers, and for strings that are not timestamps."""
    parts = [repr(value) if type(value) is str else f"({value}, 1)" for value in values]
    return Value(collection, fields, tuple(parts))


_decode = msgspec.json.Decoder(float_hook=Decimal).decode


def are_alike(
    backend: Backend, collection: str, fields: tuple[str, ...], first: dict[str, Any], second: dict[str, Any]
) -> bool:
    """Whether the properties of two documents have one value in some fields."""
    texts = ({name: to_json(each[name]) for name in fields if name in each} for each in (first, second))
    one, other = (_value_of(backend, folded(collection), fields, each, strictly=False) for each in texts)
    return one is not None and one == other


def check(
    ask: Callable[[Query], bytes], backend: Backend, rules: Rules, transaction: Transaction,
    claims: dict[Value, Claim], timeout_ms: int,
) -> None:  # fmt: skip
    """Raises: DuplicateValue; RequestTimeout, when the index lags; IndexDoesNotExist, when it is deleted."""
    rewritten = {folded(each.id) for each in transaction.commands}
    owners = []
    for collection, fields in dict.fromkeys(each[:2] for each in claims):
        texts = [claim.texts for value, claim in claims.items() if value[:2] == (collection, fields)]
        condition = " and ".join(f"v{at} in ($v{at})" for at in range(len(fields)))
        parameters = {f"v{at}": [each[at] for each in texts] for at in range(len(fields))}
        index = quoted(rules[collection][fields])
        body = {"Query": f"from index {index} where {condition}", "QueryParameters": parameters}
        found = msgspec.json.decode(ask(Query(msgspec.json.encode({**body, **waiting(timeout_ms)}))), type=_Found)
        if found.is_stale:
            raise RequestTimeout(f"the index of the unique field {', '.join(fields)} is still stale. Retry the write.")
        for text in found.results:
            value = _value_of(backend, collection, fields, members_of(text), strictly=False)
            if value is not None and value in claims and folded(metadata_of(text).id or "") not in rewritten:
                owners.append(_Owner(ReceivedDocument.of(text), value))
    if owners and (owner := _release_expired(backend, owners)) is not None:
        backend.require_versions(transaction)
        raise duplicate(owner.value, claims[owner.value], owner.document.id)


def _release_expired(backend: Backend, owners: list[_Owner]) -> _Owner | None:
    """Delete the owners if all have expired. Return one that keeps its value, or None if all values are free now.

    A renewal that began before the expiry has no check, and the deletion makes it fail. It may also have come first.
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
    known = operations.configuration("Expiration")
    return known is not None and not known.get("Disabled")


def duplicate(value: Value, claim: Claim, owner: str) -> DuplicateValue:
    shown = ", ".join(bytes(each).decode()[:60] for each in claim.texts)
    message = f"{', '.join(value.fields)} must be unique, got {shown}, which document '{owner}' already has"
    return DuplicateValue(message, owner, list(value.fields))
