"""Unique fields: the values that a transaction claims, and the query that finds who has them already.

The documents are the only record, so a value is free again however its document has gone, and documents from before
the declaration count. A backend must keep other claimants of the same values out between the check and the write.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import UTC
from decimal import Decimal
from typing import Any, NamedTuple

import msgspec

from pynori.api.backend import Operations, Query, Transaction
from pynori.api.document import is_due, members_of
from pynori.api.names import folded, quoted
from pynori.api.queries import waiting
from pynori.api.records import metadata_of
from pynori.api.values import moment_of, to_json
from pynori.errors import DuplicateValue, InvalidArgument, RequestTimeout


class Value(NamedTuple):
    collection: str  # in lower case
    fields: tuple[str, ...]
    parts: tuple[str, ...]  # one spelling of what each field holds


class Claim(NamedTuple):
    id: str
    texts: list[msgspec.Raw]


class _Found(msgspec.Struct, rename="pascal"):
    results: list[msgspec.Raw]
    is_stale: bool = False


def claims_of(transaction: Transaction) -> dict[Value, Claim]:
    """Raises: DuplicateValue, when two documents of the transaction have one value."""
    claims: dict[Value, Claim] = {}
    for place, command in {folded(each.id) or str(at): each for at, each in enumerate(transaction.commands)}.items():
        if command.body is None:
            continue
        collection = folded(metadata_of(command.body).collection or "")
        for fields in transaction.unique.get(collection, ()):
            members = members_of(command.body)
            if (value := _value_of(collection, tuple(fields), members, strictly=True)) is not None:
                claim = Claim(command.id or place, [members[name] for name in fields])
                if value in claims:
                    raise duplicate(value, claim, claims[value].id)
                claims[value] = claim
    return claims


def _value_of(collection: str, fields: tuple[str, ...], members: dict[str, Any], strictly: bool) -> Value | None:
    """None: a field has no value, which any number of documents may share."""
    parts = []
    for name in fields:
        value = _decode(members.get(name, b"null"))
        if isinstance(value, dict | list) and strictly:
            raise InvalidArgument(f"the unique field '{name}' must hold a string or a number, got {value!r:.60}")
        if value is None or isinstance(value, dict | list):
            return None
        if (moment := moment_of(value)) is not None and 1 < moment.year < 9999:
            value = moment.astimezone(UTC).isoformat()
        is_number = type(value) in (int, Decimal) and abs(Decimal(value).adjusted()) < 400
        parts.append(str(value.as_integer_ratio()) if is_number else repr(value))
    return Value(collection, fields, tuple(parts))


_decode = msgspec.json.Decoder(float_hook=Decimal).decode


def are_alike(fields: tuple[str, ...], first: dict[str, Any], second: dict[str, Any]) -> bool:
    """Whether the properties of two documents have one value in some fields."""
    texts = ({name: to_json(each[name]) for name in fields if name in each} for each in (first, second))
    one, other = (_value_of("", fields, each, strictly=False) for each in texts)
    return one is not None and one == other


def check(
    ask: Callable[[Query], bytes], operations: Operations, transaction: Transaction, claims: dict[Value, Claim],
    timeout_ms: int,
) -> None:  # fmt: skip
    """Raises: DuplicateValue; RequestTimeout, when the index lags."""
    rewritten = {folded(each.id) for each in transaction.commands}
    for collection, fields in dict.fromkeys(each[:2] for each in claims):
        texts = [claim.texts for value, claim in claims.items() if value[:2] == (collection, fields)]
        condition = " and ".join(f"exact({quoted(name)} in ($v{at}))" for at, name in enumerate(fields))
        parameters = {f"v{at}": [each[at] for each in texts] for at in range(len(fields))}
        body = {"Query": f"from {quoted(collection)} where {condition}", "QueryParameters": parameters}
        found = msgspec.json.decode(ask(Query(msgspec.json.encode(body | waiting(timeout_ms)))), type=_Found)
        if found.is_stale:
            raise RequestTimeout(f"the index of the unique field {', '.join(fields)} is still stale. Retry the write.")
        for text in found.results:
            id, value = metadata_of(text).id or "", _value_of(collection, fields, members_of(text), strictly=False)
            if (
                value is not None
                and value in claims
                and folded(id) not in rewritten
                and not _has_expired(text, operations)
            ):
                raise duplicate(value, claims[value], id)


def _has_expired(text: msgspec.Raw, operations: Operations) -> bool:
    known = operations.configuration("Expiration") if is_due(bytes(text)) else None
    return known is not None and not known.get("Disabled")


def duplicate(value: Value, claim: Claim, owner: str) -> DuplicateValue:
    shown = ", ".join(bytes(each).decode()[:60] for each in claim.texts)
    message = f"{', '.join(value.fields)} must be unique, got {shown}, which document '{owner}' already has"
    return DuplicateValue(message, owner, list(value.fields))
