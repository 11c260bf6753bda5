"""Converts between index definitions and the tables that hold them in a database's record.

The record has a table of static definitions (`Indexes`) and one of automatic ones (`AutoIndexes`), as JSON by name.
Tables that come from a client are validated strictly. Stored tables are read leniently, so that one unreadable
definition makes only its own index faulty.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import Any

import msgspec

from pynori.documents.time_rules import archived_rule_in
from pynori.errors import InvalidArgument, PynoriError
from pynori.indexes.auto import AutoIndexDefinition
from pynori.indexes.definition import ARCHIVED, ARCHIVED_RULES, IndexDefinition
from pynori.indexes.settings import ARCHIVED_DEFAULT
from pynori.letters import to_lower

Definition = IndexDefinition | AutoIndexDefinition


class UnreadableDefinition(IndexDefinition):
    """Stands for a stored definition that cannot be read. Its index is faulty, and its one map says why."""

    __slots__ = ()


def with_stated_rule(stored: Mapping[str, Any], settings: Mapping[str, str | None]) -> Mapping[str, Any]:
    """Return a stored definition with its rule for archived documents made explicit, if a default is configured.

    Otherwise, deploying the definition again would apply that default and could change the rule.
    """
    has_default = any(
        archived_rule_in(source, ARCHIVED_DEFAULT) for source in (stored.get("Configuration") or {}, settings)
    )
    return {ARCHIVED: ARCHIVED_RULES[0], **stored} if has_default else stored


def checked_tables(record: Mapping[str, Any]) -> dict[str, Any]:
    """Validate and normalize the index tables of a record that a client sends.

    Automatic indexes and the history are emptied. Queries recreate the former. Raises: InvalidArgument,
    CompilationError.
    """
    table = record.get("Indexes") or {}
    if not isinstance(table, Mapping) or not all(isinstance(definition, Mapping) for definition in table.values()):
        raise InvalidArgument("'Indexes' of a database record must be an object of definitions")
    settings = record.get("Settings") or {}
    indexes = {
        str(name): IndexDefinition.from_json({**definition, "Name": name}).with_default_archived(settings).to_json()
        for name, definition in table.items()
    }
    return {"Indexes": indexes, "AutoIndexes": {}, "IndexesHistory": {}}


def definitions_of(
    static: Mapping[str, Any], automatic: Mapping[str, Any], analyzers: Mapping[str, str]
) -> dict[str, Definition]:
    """Parse a record's tables into definitions by lower-case name. `analyzers` has custom analyzers' code."""
    definitions: dict[str, Definition] = {}
    for table in (static, automatic):
        for name, stored in table.items():
            # A record may hold "" for a lock or a priority that a request has left out.
            cleaned = {
                key: value for key, value in stored.items() if value != "" or key not in ("LockMode", "Priority")
            }
            try:
                if table is static:
                    definitions[to_lower(name)] = IndexDefinition.from_json(cleaned, name).with_analyzers(analyzers)
                else:
                    definitions[to_lower(name)] = AutoIndexDefinition.from_json(cleaned)
            except (PynoriError, LookupError, TypeError, ValueError) as error:
                definitions[to_lower(name)] = UnreadableDefinition(
                    name, (f"its stored definition cannot be read: {error}",)
                )
    return definitions


def definition_json(definition: Definition) -> bytes:
    """Serialize a definition with its analyzers, to send it to another node."""
    table = {definition.name: definition.to_json()}
    if isinstance(definition, IndexDefinition):
        return msgspec.json.encode((table, {}, dict(definition.analyzers)))
    return msgspec.json.encode(({}, table, {}))


@lru_cache(256)
def definition_from_json(json: bytes) -> Definition:
    """Return the definition that `definition_json` has written."""
    (definition,) = definitions_of(*msgspec.json.decode(json)).values()
    return definition
