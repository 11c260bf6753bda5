"""Turns what a program declares in `unique=` into rules, stores them, and lists the duplicates from before them.

The database enforces the rules (`documents/unique_rules.py`).
"""

from __future__ import annotations

import warnings
from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from pynori.api.backend import Backend
from pynori.api.document import members_of
from pynori.api.mapping import shapes
from pynori.api.names import folded
from pynori.api.unique_values import Value, value_of
from pynori.documents.unique_rules import Path, UniqueRule, rules_of
from pynori.errors import Forbidden, InvalidArgument, OperationFailed

if TYPE_CHECKING:
    from pynori.api.documents import Documents


class Unique:
    """A rule with options, for `unique=` of `Database.collection`: `Unique("shop", "email", ignore_case=True)`.

    Args:
        fields: The fields that are unique together. A nested one has a dotted name, such as `"login.email"`.
        ignore_case: Compare strings case-insensitively, as ids are.
    """

    def __init__(self, *fields: str, ignore_case: bool = False) -> None:
        self._fields = fields
        self._ignore_case = bool(ignore_case)

    def __repr__(self) -> str:
        return f"Unique({', '.join(map(repr, self._fields))}, ignore_case={self._ignore_case})"


class Duplicates(NamedTuple):
    """Documents that share the value of a unique rule.

    Attributes:
        rule: The name of the rule.
        ids: The ids of the documents.
    """

    rule: str
    ids: list[str]


def rule_of(documents: Documents[Any], given: str | Sequence[str] | Unique) -> UniqueRule:
    """Return the rule for one entry of `unique=`. Raises InvalidArgument."""
    fields = given._fields if isinstance(given, Unique) else given
    names = [fields] if isinstance(fields, str) else list(fields) if isinstance(fields, Sequence) else []
    if not names or not all(isinstance(name, str) and all(name.split(".")) for name in names):
        raise InvalidArgument(f"expected the name of a field, or a tuple of such names, got {given!r:.60}")
    declared = [_stored_field(documents, name) for name in names]
    time_paths = frozenset(path for path, kind in declared if documents.model.shapes and _may_be_time(kind))
    paths = tuple(sorted(path for path, _ in declared))
    return UniqueRule(documents.name, paths, isinstance(given, Unique) and given._ignore_case, time_paths)


def _stored_field(documents: Documents[Any], name: str) -> tuple[Path, Any]:
    """Return the path that a dotted attribute name has in documents, and its type."""
    if "." not in name:
        field = documents.model.field(name)
        return (field.name,), field.kind
    path = documents.root
    for part in name.split("."):
        path = path.child(part)
    if path.is_fanned_out:
        raise InvalidArgument(f"a unique field must not lead through a list, got '{name}'")
    return tuple(step.name for step in path.steps), path.kind


def _may_be_time(kind: Any) -> bool:
    options = map(shapes.origin_of, shapes.options_of(shapes.bare(kind)))
    return any(option is Any or shapes.is_a(shapes.stands_for(option), datetime) for option in options)


def rules_on(wanted: UniqueRule, rules: Iterable[UniqueRule]) -> list[UniqueRule]:
    """Return the rules with the collection and the fields of `wanted`, whatever their options."""
    collection = folded(wanted.collection)
    return [rule for rule in rules if rule.paths == wanted.paths and folded(rule.collection) == collection]


def stored_form(wanted: UniqueRule, rules: Iterable[UniqueRule]) -> UniqueRule | None:
    """Return the rule that has the same index as `wanted`."""
    return next((rule for rule in rules_on(wanted, rules) if rule.ignores_case == wanted.ignores_case), None)


def declare(backend: Backend, rule: UniqueRule) -> str | None:
    """Store a rule, and return the name of its index, or None if it was already declared.

    A stored rule may learn that a field holds timestamps, and never forgets it, so programs cannot undo each other's
    declarations. Raises InvalidArgument if another index has the name, and the errors of `put_indexes`.
    """
    if (stored := stored_form(rule, backend.unique_rules())) is not None:
        if rule.time_paths <= stored.time_paths:
            return None
        rule = msgspec.structs.replace(stored, time_paths=stored.time_paths | rule.time_paths)
    rivals = [index for index in backend.indexes() if index["Name"].lower() == rule.name.lower()]
    if rivals and stored_form(rule, rules_of(rivals)) is None:
        raise InvalidArgument(
            f"a unique field needs the index name '{rule.name}', which another index has. Rename that."
        )
    try:
        backend.put_indexes([rule.definition()])
    except (Forbidden, OperationFailed) as error:
        if stored is None:
            raise
        message = f"the rule '{rule.name}' compares timestamps as strings until it can be declared again: {error}"
        warnings.warn(message, RuntimeWarning, stacklevel=1)
    return rule.name


def find_duplicates(documents: Documents[Any]) -> list[Duplicates]:
    """Read a collection, and return the groups of documents that break its rules."""
    database = documents.database
    if not (rules := database.unique_rules(documents.name)):
        return []
    owners: dict[Value, list[str]] = {}
    database.guard_scan(documents.name)
    with database.backend.scan(None, documents.name, "", 0, None, False) as scan:
        for stored in scan.of(lambda stored: stored):
            members = {} if documents.has_expired(stored) else members_of(stored.json)
            for value in filter(None, (value_of(rule, members) for rule in rules)):
                owners.setdefault(value, []).append(stored.id)
    return sorted(Duplicates(value.rule.name, sorted(ids)) for value, ids in owners.items() if len(ids) > 1)
