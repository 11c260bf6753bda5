"""Computes how a rename changes the rules and settings in a database's record.

Each function returns the fields to replace. The settings of the old name stay, since they govern its earlier revisions.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from msgspec.structs import replace

from pynori.documents.catalog import FIELD as CATALOG
from pynori.documents.catalog import Catalog, CatalogChange, CatalogEntry, Declaration
from pynori.documents.classes import ClassRecord
from pynori.errors import InvalidArgument
from pynori.letters import to_lower
from pynori.parts import compression, schemas
from pynori.parts.catalog import catalog_of
from pynori.text.filters import lower

Record = Mapping[str, Any]
# The settings by collection that decide how long data is kept or what it means: a field, and its member.
_KEEPING_SETTINGS: Final = (("Revisions", "Collections"), ("TimeSeries", "Collections"), ("TimeSeries", "NamedValues"))


def _entries(record: Record, field: str, member: str) -> Any:
    return (record.get(field) or {}).get(member) or {}


def _entry(record: Record, field: str, member: str, collection: str) -> Any:
    entries = _entries(record, field, member)
    return next((entry for name, entry in entries.items() if lower(name) == lower(collection)), None)


def schema_of(record: Record, collection: str) -> Any:
    return _entry(record, schemas.FIELD, schemas.VALIDATORS, collection)


def has_own_schema(record: Record, old_name: str, new_name: str) -> bool:
    """Return whether moved documents have to be validated. They need not fit the schema that moves with them."""
    return schema_of(record, new_name) not in (None, schema_of(record, old_name))


def has_rules(record: Record, collection: str) -> bool:
    return bool(catalog_of(record).entry(collection).declarations) or schema_of(record, collection) is not None


def refuse_other_schema(record: Record, old_name: str, new_name: str) -> None:
    """Raise InvalidArgument if both names have schemas that differ, since only one of them could stay."""
    if schema_of(record, old_name) is not None and has_own_schema(record, old_name, new_name):
        raise InvalidArgument(
            f"'{new_name}' has another schema than '{old_name}', and only one can stay. "
            "Give both the same one first, or call remove_schema() on one of them."
        )


def refuse_other_settings(record: Record, old_name: str, new_name: str, is_merge: bool) -> None:
    """Raise InvalidArgument if the documents would come under settings that keep less of them."""
    for field, member in _KEEPING_SETTINGS:
        new_entry = _entry(record, field, member, new_name)
        if new_entry != _entry(record, field, member, old_name) and (is_merge or new_entry is not None):
            raise InvalidArgument(
                f"'{new_name}' has another {field} configuration than '{old_name}', which might discard data. "
                "Give both the same one first."
            )


def copy_settings(record: Record, old_name: str, new_name: str) -> dict[str, Any]:
    """Give the new name those settings of revisions, time series and compression that it lacks."""
    changed: dict[str, Any] = {}
    for field, member in _KEEPING_SETTINGS:
        old_entry = _entry(record, field, member, old_name)
        if old_entry is not None and _entry(record, field, member, new_name) is None:
            entries = {**_entries(record, field, member), new_name: old_entry}
            changed[field] = {**(changed.get(field) or record[field]), member: entries}
    names = list(_entries(record, compression.FIELD, "Collections"))
    if lower(old_name) in map(lower, names) and lower(new_name) not in map(lower, names):
        configuration = {**record[compression.FIELD], "Collections": [*names, new_name]}
        changed[compression.FIELD] = compression.checked_compression(configuration)
    return changed


def share_unique_rules(record: Record, old_name: str, new_name: str) -> dict[str, Any]:
    """Give each name the unique rules of the other."""
    catalog = catalog_of(record)
    old_entry, new_entry = catalog.entry(old_name), catalog.entry(new_name)
    rules = [*old_entry.rules, *new_entry.rules]
    # The classes of either may write a later name of the other's unique field.
    rules += (successor for rule in old_entry.rules for successor in new_entry.classes.successors_of(rule))
    rules += (successor for rule in new_entry.rules for successor in old_entry.classes.successors_of(rule))
    return _catalog_field(record, _with_copies(_with_copies(catalog, rules, new_name), rules, old_name))


def added_rules(record: Record, changed: Record, collection: str) -> tuple[str, ...]:
    """Return the names of the unique rules that some changed fields add to a collection."""
    known_names = {rule.name for rule in catalog_of(record).entry(collection).rules}
    rules = Catalog.of(changed.get(CATALOG)).entry(collection).rules
    return tuple(rule.name for rule in rules if rule.name not in known_names)


def remove_declarations(record: Record, collection: str, names: tuple[str, ...]) -> dict[str, Any]:
    return _catalog_field(record, catalog_of(record).after(CatalogChange(collection, removed=names)))


def copy_rules(record: Record, old_name: str, new_name: str) -> dict[str, Any]:
    """Give the new name the declarations of the old one, and its schema unless it has its own."""
    catalog = catalog_of(record)
    changed = _catalog_field(record, _with_copies(catalog, catalog.entry(old_name).declarations, new_name))
    definition = schema_of(record, old_name)
    if definition is not None and schema_of(record, new_name) is None:
        changed |= _schema_field(record, new_name, definition)
    return changed


def copy_classes(record: Record, old_name: str, new_name: str, is_merge: bool) -> dict[str, Any]:
    """Give the new name the classes of the old one. Raises InvalidArgument if a merge would mix them up."""
    catalog = catalog_of(record)
    moved, present = catalog.entry(old_name).classes, catalog.entry(new_name).classes
    if is_merge:  # The documents that are there need not be of the base class of the others.
        if not present.bases:
            moved.refuse_default_of_relative(new_name)
            moved = replace(moved, bases=(), former_bases=())
        moved = present.merged(moved, new_name)
    elif not moved.bases:
        moved = present.merged(moved, new_name)
    return _catalog_field(record, catalog.after(CatalogChange(new_name, classes=moved, replaced_classes=present)))


def copy_past_migrations(record: Record, old_name: str, new_name: str) -> dict[str, Any]:
    """Tell the new name which migrations the imported documents of the old one have been through."""
    catalog = catalog_of(record)
    moved = CatalogEntry(migrations=catalog.entry(old_name).migrations)
    return _catalog_field(record, catalog.merged(Catalog(collections={to_lower(new_name): moved})))


def move_rules(record: Record, old_name: str, new_name: str, lent_names: tuple[str, ...]) -> dict[str, Any]:
    """As `copy_rules`, and leave the old name only its own unique rules, on which a running program may rely."""
    changed = copy_rules(record, old_name, new_name)
    names = (*lent_names, *(index.name for index in catalog_of(record).entry(old_name).indexes))
    catalog = catalog_of({**record, **changed})
    classes = catalog.entry(old_name).classes
    removal = CatalogChange(old_name, removed=names, classes=ClassRecord(), replaced_classes=classes)
    emptied = catalog.after(removal).without_migrations(lambda key: key == to_lower(old_name))
    changed |= _catalog_field({**record, **changed}, emptied)
    if schema_of(record, old_name) is not None:
        changed |= _schema_field({**record, **changed}, old_name, None)
    return changed


def _with_copies(catalog: Catalog, declarations: Iterable[Declaration], collection: str) -> Catalog:
    copies = (replace(declaration, collection=collection) for declaration in declarations)
    return catalog.with_all(copies, are_checked=False)


def _catalog_field(record: Record, catalog: Catalog) -> dict[str, Any]:
    return {} if catalog == catalog_of(record) else {CATALOG: catalog.to_json()}


def _schema_field(record: Record, collection: str, definition: Any) -> dict[str, Any]:
    given = {schemas.VALIDATORS: {} if definition is None else {collection: definition}, "OnlyCollection": collection}
    return {schemas.FIELD: schemas.changed_schemas(record.get(schemas.FIELD), given)}
