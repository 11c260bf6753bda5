"""What `pynori export` does about the rules of a database when it writes JSON lines.

A line with a rule would reach every program that reads the documents, and only an administrator could import it. So
expiration travels as a mark on each document, and the command names the other rules, which only a dump carries.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from pynori.client.http import HttpClient, RequestFailed, database_path
from pynori.documents.catalog import FIELD as CATALOG
from pynori.documents.catalog import Catalog
from pynori.documents.time_rules import EXPIRATION
from pynori.letters import to_lower

_SCHEMAS = "SchemaValidation"
_PATHS = {CATALOG: "/catalog", _SCHEMAS: "/schema-validation/config", EXPIRATION.record_field: "/expiration/config"}
_ROUTE_NOT_FOUND = "RouteNotFoundException"


class SourceRules(NamedTuple):
    record: Mapping[str, Any]  # has at least the catalog, the schemas and the expiration, where they are set
    has_static_indexes: bool

    @property
    def has_expiration(self) -> bool:
        return EXPIRATION.is_enabled_in(self.record)

    def describe_left_out(self, collection: str | None) -> str:
        """Return the sentences that say what JSON lines lack of a collection or the database, or "" if nothing."""
        catalog = Catalog.of(self.record.get(CATALOG)).only(collection or "")
        schemas = (self.record.get(_SCHEMAS) or {}).get("ValidatorsPerCollection") or {}
        kinds = {
            "unique rules": catalog.rules,
            "indexes": catalog.indexes or (self.has_static_indexes and not collection),
            "schemas": [name for name in schemas if not collection or to_lower(name) == to_lower(collection)],
        }
        names = [name for name, declared in kinds.items() if declared]
        if not names:
            return ""
        listed = " and ".join(filter(None, [", ".join(names[:-1]), names[-1]]))
        return f"The {listed} were not exported, because JSON lines cannot hold them. A dump does: use --format dump."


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
