"""Makes the unique fields of a collection follow the names that a class declares with `Formerly`.

A stored rule names a property. A class that has renamed the field writes another one, which that rule does not see. So
before the first write, each rule on any name of such a field is declared for its current name too, and gets the check
of `unique_readings.py`. Only the list of rules is read for that, and no index. Opening a collection sends no request.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import product
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

import msgspec

from pynori.api.backend import Command
from pynori.api.connected import Connected
from pynori.api.documents import Documents
from pynori.api.mapping import shapes
from pynori.api.mapping.contents import shapes_within
from pynori.api.mapping.shapes import FieldShape
from pynori.api.models import Model
from pynori.api.names import NAMES_CACHED, folded
from pynori.api.records import metadata_of
from pynori.api.unique import reading_check
from pynori.documents.unique_rules import Path, UniqueRule
from pynori.errors import InvalidArgument

if TYPE_CHECKING:
    from pynori.api.query_guards import QueryGuards

# For each database, the collections and models whose rules have followed. Threads that race merely do the work twice.
_followed: WeakKeyDictionary[Connected, set[tuple[str, Model[Any]]]] = WeakKeyDictionary()


def follow_before_first_write(documents: Documents[Any]) -> None:
    """Arrange for `follow_renames` to be called before a document of the collection is stored."""
    if _is_pending(documents):
        check = _FirstWrite(documents.name, documents.model, is_needed=True)
        documents.database.note_check(check.key, check)


def follow_renames(documents: Documents[Any]) -> None:
    """Declare the stored rules of renamed fields for their current names, unless that has been done."""
    if not _is_pending(documents):
        return
    database = documents.database
    stored_rules = database.unique_rules(documents.name)
    for rule in {rule for stored in stored_rules for rule in _current_rules(documents.model, stored)}:
        if rule not in stored_rules:
            _require_free_name(rule, stored_rules)
            database.backend.declare_rule(rule)
        if (check := reading_check(documents, rule)) is not None:
            database.note_check(rule, check)
    _followed.setdefault(database, set()).add((documents.name, documents.model))


def _require_free_name(rule: UniqueRule, stored_rules: Sequence[UniqueRule]) -> None:
    """Raise InvalidArgument if a rename has changed only the case of a field, since index names ignore that."""
    for stored in stored_rules:
        if stored.paths != rule.paths and stored.name.lower() == rule.name.lower():
            raise InvalidArgument(
                f"the rule '{stored.name}' cannot follow a rename that changes only the case of a field. Delete the "
                "index of that name, and pass the new name of the field to unique=."
            )


def _is_pending(documents: Documents[Any]) -> bool:
    if not _renamed_properties(documents.model):
        return False
    return (documents.name, documents.model) not in _followed.get(documents.database, ())


class _FirstWrite:
    """A `WriteCheck` that calls `follow_renames`, and then gives way to a copy of itself that is not needed."""

    def __init__(self, collection: str, model: Model[Any], is_needed: bool) -> None:
        self.defaults: dict[str, Any] = {}
        self.is_needed = is_needed
        # It is no stored rule. It names the properties whose edits must wait for this check.
        self.key = UniqueRule(collection, tuple((name,) for name in ("", *_renamed_properties(model))))
        self._model = model

    def __call__(self, database: Connected, commands: Sequence[Command], guards: QueryGuards) -> None:
        from pynori.api.checked_writes import ChecksChanged  # slow to import

        if not any(map(self.concerns, commands)):
            return
        follow_renames(Documents(database, self.key.collection, self._model))
        database.note_check(self.key, _FirstWrite(self.key.collection, self._model, is_needed=False))
        raise ChecksChanged

    def concerns(self, command: Command) -> bool:
        if self.is_needed and command.body is not None:
            with suppress(msgspec.DecodeError, UnicodeError, RecursionError):  # The write reports invalid JSON.
                return folded(metadata_of(command.body).collection or "") == folded(self.key.collection)
        return False

    def covers(self, rule: UniqueRule) -> bool:
        return False


@lru_cache(NAMES_CACHED)
def _renamed_properties(model: Model[Any]) -> tuple[str, ...]:
    """Return all names of the top-level fields that have former names, or contain a field that has."""
    if not model.shapes:
        return ()
    names: set[str] = set()
    for field in _fields_of(model.kind):
        inner_fields = (inner for shape in shapes_within(field.kind) for inner in _fields_of(shape.kind))
        if field.former_names or any(inner.former_names for inner in inner_fields):
            names.update((field.name, *field.former_names))
    return tuple(sorted(names))


def _fields_of(kind: Any) -> list[FieldShape]:
    """Return the fields of the classes of an annotation, and of their subclasses."""
    fields: list[FieldShape] = []
    with suppress(NameError):  # No object of a class whose annotations cannot be resolved is ever written.
        for base in filter(None, map(shapes.shape_of, shapes.options_of(kind))):
            for shape in base.family():
                fields += shape.fields
    return fields


def _current_rules(model: Model[Any], stored: UniqueRule) -> Iterator[UniqueRule]:
    """Yield a rule as the classes of a model write its fields, if one of those has former names."""
    choices = [dict(_current_paths(model.kind, path)) or {path: False} for path in stored.paths]
    for paths in product(*choices):
        if any(is_renamed[path] for is_renamed, path in zip(choices, paths, strict=True)):
            time_paths = (new for old, new in zip(stored.paths, paths, strict=True) if old in stored.time_paths)
            yield msgspec.structs.replace(stored, paths=tuple(sorted(set(paths))), time_paths=frozenset(time_paths))


def _current_paths(kind: Any, path: Path) -> Iterator[tuple[Path, bool]]:
    """Yield the current names of each field that reads a path, and whether any part has former names."""
    for field in _fields_of(kind):
        if path[0] not in (field.name, *field.former_names):
            continue
        inner_paths = dict(_current_paths(field.kind, path[1:])) if path[1:] else {}
        for inner_path, is_renamed in (inner_paths or {path[1:]: False}).items():
            yield (field.name, *inner_path), is_renamed or bool(field.former_names)
