"""Checks a write against unique rules where no single writer sees all documents.

A transaction *claims* the values that its documents have (`claims_of`). `check` then queries the index of each rule for
an *owner*, which is another document that already has such a value. `reservations.py` keeps other clients out between
the check and the write.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import msgspec

from pynori.api.backend import Backend, Command, Load, Transaction
from pynori.api.document import members_of
from pynori.api.names import folded
from pynori.api.records import ReceivedDocument, metadata_of
from pynori.api.results import read_answer, received
from pynori.api.unique_values import Value, texts_of, value_of
from pynori.documents.unique_rules import UniqueRule
from pynori.errors import DocumentConflict, DuplicateValue, unique_container_error

# Returns the JSON of at least the documents that have one of some values of a rule.
Find = Callable[[UniqueRule, list[list[msgspec.Raw]]], list[msgspec.Raw]]


class Claim(NamedTuple):
    """The document that claims a value, and the JSON of each of the value's fields."""

    id: str
    texts: list[bytes]


class _RuledPut(NamedTuple):
    id: str  # A put without an id is known by its position.
    command: Command
    rules: list[UniqueRule]
    members: dict[str, Any]


class _Owner(NamedTuple):
    """A stored document that has a value which a transaction claims."""

    document: ReceivedDocument
    value: Value


def claims_of(backend: Backend, rules: Sequence[UniqueRule], transaction: Transaction) -> dict[Value, Claim]:
    """Return the unique values that a transaction writes, each with the document that claims it.

    The result is empty if the transaction changes no unique value. Raises DuplicateValue if two of its documents have
    the same value.
    """
    puts = _ruled_puts(rules, transaction)
    if not puts or _values_are_unchanged(backend, puts):
        return {}
    claims: dict[Value, Claim] = {}
    for put in puts:
        for rule in put.rules:
            claim = Claim(put.id, texts_of(rule, put.members))
            if (value := value_of(rule, put.members)) is None:
                if error := unique_container_error(rule.fields, claim.texts):
                    raise error
            elif value in claims:
                backend.require_versions(transaction)
                raise duplicate(value, claim, claims[value].id)
            else:
                claims[value] = claim
    return claims


def _ruled_puts(rules: Sequence[UniqueRule], transaction: Transaction) -> list[_RuledPut]:
    """Return the last command for each document, if it is a put into a collection with rules."""
    last_commands = {
        folded(command.id) or str(position): command for position, command in enumerate(transaction.commands)
    }
    puts = []
    for key, command in last_commands.items():
        if command.body is None:
            continue
        collection = folded(metadata_of(command.body).collection or "")
        if own_rules := [rule for rule in rules if folded(rule.collection) == collection]:
            puts.append(_RuledPut(command.id or key, command, own_rules, members_of(command.body)))
    return puts


def _values_are_unchanged(backend: Backend, puts: list[_RuledPut]) -> bool:
    """Return whether each put replaces a known version of its document, and leaves its unique fields unchanged."""
    if not all(put.command.expected for put in puts):
        return False
    try:
        texts = read_answer(backend.ask([Load(tuple(put.id for put in puts))])[0]).results
    except DocumentConflict:  # a document in conflict has no values, so its resolution claims them
        return False
    versions = {
        (folded(version.id), version.change_vector): version.json for version in map(received, texts) if version
    }
    for put in puts:
        stored = versions.get((folded(put.id), put.command.expected or ""))
        if stored is None:
            return False
        if folded(metadata_of(stored).collection or "@empty") != folded(put.rules[0].collection):
            return False  # The values of a document that moves are new to this collection.
        stored_members = members_of(stored)
        if any(texts_of(rule, stored_members) != texts_of(rule, put.members) for rule in put.rules):
            return False
    return True


def check(find: Find, backend: Backend, transaction: Transaction, claims: dict[Value, Claim]) -> None:
    """Raise DuplicateValue if a document outside the transaction has one of the claimed values."""
    owners = []
    for rule in dict.fromkeys(claimed.rule for claimed in claims):
        rewritten = {
            folded(command.id)
            for command in transaction.commands
            if command.only_collection is None or folded(command.only_collection) == folded(rule.collection)
        }
        values = [list(map(msgspec.Raw, claim.texts)) for value, claim in claims.items() if value.rule == rule]
        for text in find(rule, values):
            value = value_of(rule, members_of(text))
            if value is not None and value in claims and folded(metadata_of(text).id or "") not in rewritten:
                owners.append(_Owner(ReceivedDocument.of(text), value))
    if owners:
        owner = owners[0]
        backend.require_versions(transaction)
        raise duplicate(owner.value, claims[owner.value], owner.document.id)


def duplicate(value: Value, claim: Claim, owner: str) -> DuplicateValue:
    return DuplicateValue.of(value.rule.name, value.rule.fields, claim.texts, owner)
