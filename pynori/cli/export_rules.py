"""Reads the rules of a database, for `pynori export` to carry in JSON lines.

Expiration travels as a mark on each document, and the catalog and the schemas in the metadata of the first one
(`documents/export/rules.py`). Only a dump has static indexes, so the command names them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from pynori.client.http import HttpClient, RequestFailed, database_path
from pynori.documents.catalog import FIELD as CATALOG
from pynori.documents.export.rules import SCHEMAS
from pynori.documents.time_rules import EXPIRATION

_PATHS = {CATALOG: "/catalog", SCHEMAS: "/schema-validation/config", EXPIRATION.record_field: "/expiration/config"}
_ROUTE_NOT_FOUND = "RouteNotFoundException"


class SourceRules(NamedTuple):
    record: Mapping[str, Any]  # has at least the catalog, the schemas and the expiration, where they are set
    has_static_indexes: bool

    @property
    def has_expiration(self) -> bool:
        return EXPIRATION.is_enabled_in(self.record)


def read_served_rules(client: HttpClient, database: str) -> SourceRules:
    """Ask a server, which may be RavenDB, for the rules of a database."""
    record = {field: _get_optional(client, database_path(database, path)) for field, path in _PATHS.items()}
    indexes = _get_optional(client, database_path(database, "/indexes", {"namesOnly": "true"})) or {}
    return SourceRules(record, any(not name.startswith("Auto/") for name in indexes.get("Results", ())))


def _get_optional(client: HttpClient, path: str) -> Any:
    try:
        return client.get_json(path)
    except RequestFailed as error:
        if error.status != 404 and not error.wire_name.endswith(_ROUTE_NOT_FOUND):
            raise
        return None
