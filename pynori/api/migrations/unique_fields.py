"""Keeps unique rules in force when a migration renames their fields, or else refuses the migration.

A `Rename` says where a field goes, so its rules are copied. Of a function, only the results are known.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

from pynori.api.connected import Connected
from pynori.api.document import METADATA, decode
from pynori.api.migrations.definitions import Migration
from pynori.api.migrations.rename import Rename
from pynori.api.migrations.workspace import Workspace
from pynori.api.names import folded
from pynori.documents.unique_rules import Path, UniqueRule, value_under
from pynori.errors import InvalidArgument, PynoriError


def renamed_rules(rules: Sequence[UniqueRule], rename: Rename) -> Iterator[UniqueRule]:
    """Yield each rule of a renamed field under its new name."""
    for rule in rules:
        moved = {path: rename._in_collection(rule.collection).path_after(path) for path in rule.paths}
        if tuple(moved.values()) != rule.paths:
            yield rule.renamed(moved)


def known_rules(database: Connected) -> list[UniqueRule]:
    """Return the unique rules of all collections, also those that the program's next write will declare."""
    rules = [rule for rule in database.pending_declarations() if isinstance(rule, UniqueRule)]
    with suppress(PynoriError):  # A restricted token may not list the indexes.
        rules += database.backend.unique_rules()
    return list({(folded(rule.collection), rule.paths): rule for rule in rules}.values())


class LapseCheck:
    """Refuses a function that puts other fields in the place of a unique one."""

    def __init__(self, migration: Migration, rules: Sequence[UniqueRule]) -> None:
        self._migration = migration
        self._rules = [] if isinstance(migration.change, Rename) else rules

    def check(self, workspace: Workspace) -> None:
        """Look at the changes of a workspace before they are stored. Raises InvalidArgument."""
        for rule in self._rules:
            collection = folded(rule.collection)
            for key, change in workspace.changes.items():
                stored = workspace.stored.get(key)
                if stored is None or change.body is None or folded(change.collection) != collection:
                    continue
                if new_paths := self._unguarded_paths(rule, stored.json, change.body):
                    raise self._refusal(rule, change.id, new_paths)

    def _unguarded_paths(self, rule: UniqueRule, before: bytes, after: bytes) -> set[Path]:
        """Return the fields that a document has gained while it has lost its value, unless one of them is unique."""
        stored_rule = UniqueRule(rule.collection, rule.paths)  # without defaults and other names
        if value_under(stored_rule, after) is not None or value_under(stored_rule, before) is None:
            return set()
        document = decode(after)
        if any(_is_null(document, path) for path in rule.paths):  # The value was cleared, and the field remains.
            return set()
        new_paths = set(_filled_paths(document, ())) - set(_filled_paths(decode(before), ()))
        siblings = (other for other in self._rules if folded(other.collection) == folded(rule.collection))
        return set() if any(new_paths.intersection(other.paths) for other in siblings) else new_paths

    def _refusal(self, rule: UniqueRule, id: str, new_paths: set[Path]) -> InvalidArgument:
        new_fields = sorted(".".join(path) for path in new_paths)
        return InvalidArgument(
            f"the migration '{self._migration.name}' takes '{id}' out of the unique rule on {list(rule.fields)}, and "
            f"adds {new_fields}, where duplicates are allowed. If it renames the field, use a Rename, or pass the new "
            f"name to unique= of '{rule.collection}' first. Otherwise remove the rule '{rule.name}'."
        )


def _is_null(value: object, path: Path) -> bool:
    """Return whether a field is present and null."""
    if not path:
        return value is None
    return isinstance(value, dict) and path[0] in value and _is_null(value[path[0]], path[1:])


def _filled_paths(value: object, path: Path) -> Iterator[Path]:
    """Yield the paths of the fields that are not null, also those of nested objects."""
    if not isinstance(value, dict):
        return
    for name, member in value.items():
        if member is not None and name != METADATA:
            yield (*path, name)
            yield from _filled_paths(member, (*path, name))
