"""Keeps a migration that moves documents to another collection from losing what their collection guarantees.

The generated numbers go along. Unique rules and a schema belong to the collection, since an archive may well hold what
its source must not. But a migration that moves everything is a rename, and would end them, so it is refused.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from pynori.api import schemas
from pynori.api.backend import Backend
from pynori.api.keys import key_of
from pynori.api.migrations.workspace import Move
from pynori.api.names import folded
from pynori.documents.numbers import id_prefix
from pynori.documents.unique_rules import UniqueRule
from pynori.errors import InvalidArgument


def pass_numbers_on(backend: Backend, moves: Iterable[Move]) -> None:
    """Have each collection that takes over keys skip the numbers of their source, also those of deleted documents."""
    prefixes: dict[tuple[str, str], None] = {}
    for move in moves:
        old_prefix = id_prefix(move.collection)
        new_prefix = id_prefix(move.new_collection)
        if move.id == move.new_id or key_of(old_prefix, move.id) == key_of(new_prefix, move.new_id):
            prefixes[old_prefix, new_prefix] = None
    for old_prefix, new_prefix in prefixes:
        backend.pass_numbers_on(old_prefix, new_prefix)


def targets_of(moves: Iterable[Move], collection: str) -> set[str]:
    """Return the collections to which documents of one have moved."""
    return {move.new_collection for move in moves if folded(move.collection) == folded(collection)}


def find_lost_rule(
    backend: Backend, rules: Sequence[UniqueRule], collection: str, targets: Iterable[str]
) -> InvalidArgument | None:
    """Return the error for emptying a collection into others, if one of them lacks its unique rules or a schema."""
    for target in sorted(targets):
        for title, declaration, removal in _list_lost_rules(backend, rules, collection, target):
            return InvalidArgument(
                f"the migration leaves no document in '{collection}', and moves some to '{target}', which lacks "
                f"{title}. First {declaration} '{target}' or, to end that rule, {removal}."
            )
    return None


def _list_lost_rules(
    backend: Backend, rules: Sequence[UniqueRule], collection: str, target: str
) -> Iterator[tuple[str, str, str]]:
    """Yield the title of each rule that a target lacks, how to declare it there, and how to remove it."""
    kept_paths = [set(rule.paths) for rule in rules if folded(rule.collection) == folded(target)]
    for rule in rules:
        if folded(rule.collection) == folded(collection) and set(rule.paths) not in kept_paths:
            yield (
                f"the unique rule on {list(rule.fields)}",
                "pass it to unique= of",
                f"call delete_index('{rule.name}')",
            )
    definitions = schemas.stored_definitions(backend.operations)
    validated = {folded(name) for name, definition in definitions.items() if not definition.get("Disabled")}
    if folded(collection) in validated and folded(target) not in validated:
        yield "a schema", "call set_schema() on", f"call remove_schema() on '{collection}'"
