"""Stores what a program declares for a collection in the database's catalog, and lists or removes declarations."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from msgspec.structs import replace

from pynori import limits
from pynori.api.backend import Backend
from pynori.api.documents import Documents
from pynori.api.former_names import FormerNames
from pynori.api.models import DICTS
from pynori.api.names import folded
from pynori.api.unique import Duplicates, duplicates_under, refuse_other_readings
from pynori.documents.catalog import (
    INDEX_PREFIX,
    CatalogChange,
    CatalogEntry,
    Declaration,
    DeclaredIndex,
    change_adding,
)
from pynori.documents.unique_rules import UNIQUE_PREFIX, UniqueRule
from pynori.errors import DuplicateValue, Forbidden, InvalidArgument, OperationFailed, ReadOnly
from pynori.letters import to_lower

if TYPE_CHECKING:
    from pynori.api.connected import Connected
    from pynori.api.querying.fields import Field


class Declarations(NamedTuple):
    """What a collection declares, as returned by `Database.catalog`. `Database.delete_index` takes the names.

    Attributes:
        unique: The fields of each unique rule, by its name.
        indexes: The fields of each declared index, by its name.
    """

    unique: dict[str, tuple[str, ...]]
    indexes: dict[str, tuple[str, ...]]


def list_declarations(backend: Backend) -> dict[str, Declarations]:
    """Implement `Database.catalog`."""
    return {
        entry.declarations[0].collection: Declarations(
            {rule.name: rule.fields for rule in entry.rules}, {index.name: index.fields for index in entry.indexes}
        )
        for entry in backend.catalog().collections.values()
        if entry.declarations
    }


def index_of(documents: Documents[Any], given: str | Field | Sequence[str | Field]) -> DeclaredIndex:
    """Return the index for one entry of `indexes=`. Raises InvalidArgument and UnknownField."""
    from pynori.api.querying.find_plans import declared_column

    fields = [given] if isinstance(given, str) or not isinstance(given, Sequence) else given
    index = DeclaredIndex(documents.name, tuple(declared_column(documents.root, field) for field in fields))
    index.validate()
    return index


def declare(database: Connected, declaration: Declaration | FormerNames) -> None:
    """Store a declaration unless the catalog has it. Raises DuplicateValue if stored documents break a new rule."""
    collection = declaration.collection
    entry = database.backend.catalog(collection).entry(collection)
    if isinstance(declaration, DeclaredIndex):
        if not entry.has(declaration):  # If this fails, the index is built when a query recurs.
            _try_change(database.backend, change_adding(declaration))
        return
    if isinstance(declaration, UniqueRule):
        is_new = entry.stored_form(declaration) is None
        entry = _store_rule(database, declaration, entry)
        if is_new:  # A running program may already write a later name of its field.
            for successor in entry.classes.successors_of(declaration):
                entry = _store_successor(database, successor, entry)
    else:
        classes = database.classes.record_former_names(declaration.model, collection, entry.classes)
        entry = replace(entry, classes=classes)
    _follow_renames(database, collection, entry)


def _follow_renames(database: Connected, collection: str, entry: CatalogEntry) -> None:
    """Give the rules of a collection the names that this program's classes write, and those of each other."""
    for names in database.declarations.copy():
        if isinstance(names, FormerNames) and folded(names.collection) == folded(collection):
            for successor in [successor for rule in entry.rules for successor in names.successors_of(rule)]:
                if not entry.has(successor.with_defaults_of(entry.stored_form(successor))):
                    entry = _store_successor(database, successor, entry)
    for rule in entry.rules:
        if _with_all_names(rule, entry) != rule:
            entry = _store_rule(database, rule, entry)


def _with_all_names(rule: UniqueRule, entry: CatalogEntry) -> UniqueRule:
    """Return a rule with the other names of its fields that the catalog knows, whoever has declared the rule."""
    return entry.classes.with_former_paths(rule).with_later_names(entry.rules)


def declare_successor(database: Connected, successor: UniqueRule) -> None:
    """As `declare`, for the rule of a renamed field. A class may have given that field another default."""
    entry = database.backend.catalog(successor.collection).entry(successor.collection)
    declare(database, successor.with_defaults_of(entry.stored_form(successor)))


def _store_successor(database: Connected, successor: UniqueRule, entry: CatalogEntry) -> CatalogEntry:
    return _store_rule(database, successor.with_defaults_of(entry.stored_form(successor)), entry)


def _store_rule(database: Connected, declared: UniqueRule, entry: CatalogEntry) -> CatalogEntry:
    """Add or widen a rule, check it, and return the entry afterwards.

    A rule is put in force first, so that no duplicate can arise between its check and its first use.
    """
    backend = database.backend
    collection = declared.collection
    is_own = False  # This call has added the rule, so it may take it back.
    for _ in range(limits.UPDATE_TRIES_MAX):  # Another program's failed check may remove the rule meanwhile.
        stored = entry.stored_form(declared)
        rule = _with_all_names(declared if stored is None else stored.widened_by(declared), entry)
        if rule.is_interpreted and not (stored is not None and stored.is_interpreted):
            if (model := database.declaring_models.get(declared)) is None:  # It is left to a program with the class.
                rule = replace(rule, is_interpreted=False)
            else:
                refuse_other_readings(Documents(database, collection, model), rule)
        if rule != stored:
            is_own = is_own or stored is None
            if stored is not None:  # A rule never forgets, so what would fail its check must not reach it.
                _refuse_widening(database, rule)
            backend.change_catalog(change_adding(rule))
        elif rule.name not in entry.unchecked or not _check(database, rule, is_own):
            return entry
        entry = backend.catalog(collection).entry(collection)
    raise OperationFailed(f"'{declared.name}' cannot be declared, because other programs keep changing it")


def _try_change(backend: Backend, change: CatalogChange) -> bool:
    """Make a change on which no result depends. Return False if the program may not, or the folder is a server's."""
    try:
        backend.change_catalog(change)
    except Forbidden, OperationFailed, ReadOnly:
        return False
    return True


def _refuse_widening(database: Connected, rule: UniqueRule) -> None:
    if groups := duplicates_under(Documents(database, rule.collection, DICTS), [rule], are_stored=False):
        raise _broken_by(rule, groups[0])


def _check(database: Connected, rule: UniqueRule, is_own: bool) -> bool:
    """Check the documents from before a rule, and return whether this program could record that they have passed."""
    if not (groups := duplicates_under(Documents(database, rule.collection, DICTS), [rule], are_stored=True)):
        return _try_change(database.backend, CatalogChange(rule.collection, passed=(rule.name,)))
    if is_own:
        database.backend.change_catalog(CatalogChange(rule.collection, failed=(rule.name,)))
    raise _broken_by(rule, groups[0])


def _broken_by(rule: UniqueRule, group: Duplicates) -> DuplicateValue:
    first, second, *_ = group.ids
    advice = "List all such documents with Collection.duplicates(on=...), and change or delete the extra ones."
    if other_names := [".".join(path) for reading in rule.readings for path in reading.other_paths]:
        advice += (
            f" The rule also reads {', '.join(other_names)}. If another class has a field of that name, first migrate "
            "the renamed one with a function, and remove Formerly."
        )
    error = DuplicateValue(
        f"{', '.join(rule.fields)} cannot be declared unique, because the documents '{first}' and '{second}' have the "
        f"same value. {advice}",
        first,
        list(rule.fields),
    )
    error.rule = rule.name
    return error


def remove_declaration(backend: Backend, name: str) -> bool:
    """Remove the rule or the declared index with a name, unless a static index has it too. Return whether it did."""
    if not isinstance(name, str):
        raise InvalidArgument(f"the name of an index must be a string, got {name!r:.60}")
    if not to_lower(name).startswith((to_lower(UNIQUE_PREFIX), to_lower(INDEX_PREFIX))):
        return False
    if any(to_lower(index["Name"]) == to_lower(name) for index in backend.indexes()):
        return False
    declarations = [named for entry in backend.catalog().collections.values() for named in entry.declarations]
    matches = [named for named in declarations if named.name == name]
    matches = matches or [named for named in declarations if to_lower(named.name) == to_lower(name)]
    if len(matches) > 1:
        raise InvalidArgument(f"'{name}' may mean {' or '.join(repr(named.name) for named in matches)}")
    for named in matches:
        backend.change_catalog(CatalogChange(named.collection, removed=(named.name,)))
    return bool(matches)
