"""Merges a configuration in a dump's database record with the one that the target database already has.

A *part* is one field of the record, such as `Revisions` or `TimeSeries`. Many parts have a rule for each collection.
The imported rules win, but the target keeps its rules for the collections that the dump does not name, so an import
never removes one.
"""

from collections.abc import Mapping
from typing import Any

from pynori.documents.catalog import FIELD as CATALOG
from pynori.documents.catalog import Catalog
from pynori.letters import to_lower

Configuration = Mapping[str, Any]

# The members of each part that hold something for each collection.
_BY_COLLECTION = {
    "Revisions": ("Collections",),
    "TimeSeries": ("Collections", "NamedValues"),
    "SchemaValidation": ("ValidatorsPerCollection",),
    "ConflictSolverConfig": ("ResolveByCollection",),
}
# The member of each part that applies to all other collections.
_FALLBACKS = {"Revisions": "Default", "ConflictSolverConfig": "AuthoritativeNode"}
SEPARATOR = "IdentityPartsSeparator"


def merge_configuration(field: str, stored: object, imported: Configuration) -> Configuration:
    """Return the imported part, with the stored rules of the collections that it does not name."""
    if field == CATALOG:
        return Catalog.of(stored).merged(Catalog.of(imported)).to_json()
    if not isinstance(stored, Mapping):
        return imported
    if field == "Client":
        return _merge_client(stored, imported)
    if field == "DocumentsCompression":
        return _merge_compression(stored, imported)
    if field == "SchemaValidation" and bool(stored.get("Disabled")) != bool(imported.get("Disabled")):
        stored, imported = disable_one_by_one(stored), disable_one_by_one(imported)
    merged = dict(imported)
    fallback = _FALLBACKS.get(field)
    if fallback and stored.get(fallback) and not imported.get(fallback):
        merged[fallback] = stored[fallback]
    for member in _BY_COLLECTION.get(field, ()):
        rules = imported.get(member) or {}
        named = {to_lower(name) for name in rules}
        if kept := {name: rule for name, rule in _table(stored, member).items() if to_lower(name) not in named}:
            merged[member] = {**kept, **rules}
    return merged


def replaced_rules(field: str, stored: object, imported: Configuration) -> list[str]:
    """Describe each rule of a stored part that would no longer apply after `merge_configuration`."""
    if not isinstance(stored, Mapping) or field in ("DocumentsCompression", CATALOG):  # Those are only ever widened.
        return []
    merged = merge_configuration(field, stored, imported)
    by_collection = _BY_COLLECTION.get(field, ())
    replaced = [
        f"'{member}' in {field}"
        for member, value in stored.items()
        if member not in (*by_collection, "Etag") and value is not None and merged.get(member) != value
    ]
    fallback = stored.get("Default") if field == "Revisions" else None
    for member in by_collection:
        rules = {to_lower(name): rule for name, rule in _table(stored, member).items()}
        for name, rule in _table(merged, member).items():
            earlier = rules.get(to_lower(name), fallback)
            if earlier is not None and _without_time(earlier) != _without_time(rule):
                replaced.append(f"the rule of '{name}' in {field}")
    return replaced


def _without_time(rule: Configuration) -> Configuration:
    return {member: value for member, value in rule.items() if member != "LastModifiedTime"}


def _table(configuration: Configuration, member: str) -> Mapping[str, Any]:
    """Return the rules of a member by collection, without the malformed ones that a stored record may have."""
    table = configuration.get(member)
    if not isinstance(table, Mapping):
        return {}
    return {name: rule for name, rule in table.items() if isinstance(rule, Mapping)}


def disable_one_by_one(schemas: Configuration) -> Configuration:
    """Return an equivalent schema configuration that disables each schema by itself instead of all at once.

    It can then be merged with a configuration that is enabled.
    """
    if not schemas.get("Disabled"):
        return schemas
    table = _table(schemas, "ValidatorsPerCollection")
    disabled = {name: {**definition, "Disabled": True} for name, definition in table.items()}
    return {"Disabled": False, "ValidatorsPerCollection": disabled}


def _merge_compression(stored: Configuration, imported: Configuration) -> Configuration:
    """Return a setting that compresses the collections of both. The stored one may be malformed."""
    stored_names = stored["Collections"] if isinstance(stored.get("Collections"), list) else []
    names = {to_lower(name): name for name in (*stored_names, *imported["Collections"]) if isinstance(name, str)}
    has_all = imported["CompressAllCollections"] or stored.get("CompressAllCollections") is True
    return {**imported, "Collections": list(names.values()), "CompressAllCollections": has_all}


def _merge_client(stored: Configuration, imported: Configuration) -> Configuration:
    """Merge client configurations, and keep the target's IdentityPartsSeparator.

    Its clients end an id with the separator to have the id completed. With another separator, those documents would
    overwrite each other.
    """
    if stored.get("Disabled") or not stored.get(SEPARATOR):
        return imported
    if imported.get("Disabled"):
        return stored
    return {**imported, SEPARATOR: stored[SEPARATOR]}
