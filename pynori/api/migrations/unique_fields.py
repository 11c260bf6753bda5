"""Keeps unique rules in force when a migration renames their fields, or warns that it cannot.

A `Rename` says where a field goes, so its rules are copied. Of a function, only the results are known.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

from msgspec.structs import replace

from pynori.api.connected import Connected
from pynori.api.document import METADATA, decode, members_of
from pynori.api.migrations.definitions import Migration
from pynori.api.migrations.rename import Rename
from pynori.api.migrations.workspace import Workspace
from pynori.api.names import folded
from pynori.api.unique_values import quick_value_of
from pynori.documents.unique_rules import Path, UniqueRule
from pynori.errors import PynoriError
from pynori.runtime.reporting.callers import warn_caller


def renamed_rules(rules: Sequence[UniqueRule], rename: Rename) -> Iterator[UniqueRule]:
    """Yield the rules that a collection lacks for the new name of a field."""
    length = len(rename.old)
    for rule in rules:
        moved = {path: rename.new + path[length:] if path[:length] == rename.old else path for path in rule.paths}
        paths = tuple(sorted(moved.values()))  # as `unique=` declares them
        renamed = replace(rule, paths=paths, time_paths=frozenset(moved[path] for path in rule.time_paths))
        if all(set(other.paths) != set(paths) for other in rules):
            yield renamed


def known_rules(database: Connected) -> list[UniqueRule]:
    """Return the unique rules of all collections, also those that the program's next write will declare."""
    rules = [rule for rule in database.pending_declarations() if isinstance(rule, UniqueRule)]
    with suppress(PynoriError):  # A restricted token may not list the indexes.
        rules += database.backend.unique_rules()
    return list({(folded(rule.collection), rule.paths): rule for rule in rules}.values())


class LapseCheck:
    """Warns, once for each rule, if a function puts other fields in the place of a unique one."""

    def __init__(self, migration: Migration, rules: Sequence[UniqueRule]) -> None:
        self._migration = migration
        self._rules = rules
        self._unreported = [] if isinstance(migration.change, Rename) else list(rules)

    def check(self, workspace: Workspace) -> None:
        """Look at the changes of a workspace before they are stored."""
        for rule in tuple(self._unreported):
            collection = folded(rule.collection)
            for key, change in workspace.changes.items():
                stored = workspace.stored.get(key)
                if stored is None or change.body is None or folded(change.collection) != collection:
                    continue
                if new_paths := self._unguarded_paths(rule, stored.json, change.body):
                    self._unreported.remove(rule)
                    self._warn(rule, change.id, new_paths)
                    break

    def _unguarded_paths(self, rule: UniqueRule, before: bytes, after: bytes) -> set[Path]:
        """Return the fields that a document has gained while it has lost its value, unless one of them is unique."""
        if quick_value_of(rule, members_of(after)) is not None or quick_value_of(rule, members_of(before)) is None:
            return set()
        document = decode(after)
        if any(_is_null(document, path) for path in rule.paths):  # The value was cleared, and the field remains.
            return set()
        new_paths = set(_filled_paths(document, ())) - set(_filled_paths(decode(before), ()))
        siblings = (other for other in self._rules if folded(other.collection) == folded(rule.collection))
        return set() if any(new_paths.intersection(other.paths) for other in siblings) else new_paths

    def _warn(self, rule: UniqueRule, id: str, new_paths: set[Path]) -> None:
        new_fields = sorted(".".join(path) for path in new_paths)
        message = (
            f"the migration '{self._migration.name}' takes '{id}' out of the unique rule on {list(rule.fields)}, and "
            f"adds {new_fields}, where duplicates are allowed. If it renames the field, use a Rename, or pass the new "
            f"name to unique= of '{rule.collection}' first."
        )
        warn_caller(message, UserWarning)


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
