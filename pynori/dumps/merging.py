"""Combines a part of a dump's record with the one that the target has, so that an import removes none of its rules."""

from collections.abc import Mapping
from typing import Any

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
    if not isinstance(stored, Mapping):
        return imported
    if field == "Client":
        return _merge_client(stored, imported)
    if field == "SchemaValidation" and bool(stored.get("Disabled")) != bool(imported.get("Disabled")):
        stored, imported = _disable_one_by_one(stored), _disable_one_by_one(imported)
    merged = dict(imported)
    fallback = _FALLBACKS.get(field)
    if fallback and stored.get(fallback) and not imported.get(fallback):
        merged[fallback] = stored[fallback]
    for member in _BY_COLLECTION.get(field, ()):
        rules = imported.get(member) or {}
        named = {name.lower() for name in rules}
        if kept := {name: rule for name, rule in _table(stored, member).items() if name.lower() not in named}:
            merged[member] = {**kept, **rules}
    return merged


def _table(configuration: Configuration, member: str) -> Mapping[str, Any]:
    """Return the rules of a member by collection. Versions up to 0.2.0 stored schemas unchecked."""
    table = configuration.get(member)
    if not isinstance(table, Mapping):
        return {}
    return {name: rule for name, rule in table.items() if isinstance(rule, Mapping)}


def _disable_one_by_one(schemas: Configuration) -> Configuration:
    """Return a configuration with the same effect whose switch for all schemas is not used."""
    if not schemas.get("Disabled"):
        return schemas
    table = _table(schemas, "ValidatorsPerCollection")
    disabled = {name: {**definition, "Disabled": True} for name, definition in table.items()}
    return {"Disabled": False, "ValidatorsPerCollection": disabled}


def _merge_client(stored: Configuration, imported: Configuration) -> Configuration:
    """Keep the target's separator. Without it, documents that its clients save under a prefix overwrite each other."""
    if stored.get("Disabled") or not stored.get(SEPARATOR):
        return imported
    if imported.get("Disabled"):
        return stored
    return {**imported, SEPARATOR: stored[SEPARATOR]}
