"""Reads the rules of a database, for `pynori export` to carry in JSON lines.

Expiration travels as a mark on each document, and the catalog and the schemas in the metadata of the first one
(`documents/export/rules.py`). Only a dump has static indexes, so the command names them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

import msgspec

from pynori.client.http import HttpClient, RequestFailed, database_path
from pynori.documents.catalog import FIELD as CATALOG
from pynori.documents.catalog import Catalog
from pynori.documents.export.migrations import RECORD_PREFIX, migrations_of
from pynori.documents.export.numbers import highest_number
from pynori.documents.export.rules import SCHEMAS
from pynori.documents.numbers import ID_PREFIX
from pynori.documents.time_rules import EXPIRATION
from pynori.text.filters import lower

_PATHS = {CATALOG: "/catalog", SCHEMAS: "/schema-validation/config", EXPIRATION.record_field: "/expiration/config"}
_ROUTE_NOT_FOUND = "RouteNotFoundException"


class _Metadata(msgspec.Struct):
    id: str = msgspec.field(name="@id", default="")
    collection: str = msgspec.field(name="@collection", default="@empty")


class ExportedDocument(msgspec.Struct):
    metadata: _Metadata = msgspec.field(name="@metadata", default_factory=_Metadata)


class _Streamed(msgspec.Struct, rename="pascal"):
    results: list[msgspec.Raw]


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


def read_served_migrations(client: HttpClient, database: str) -> Catalog:
    """Return a catalog with the migrations that are recorded in a server's database."""
    response = client.request("GET", database_path(database, "/streams/docs", {"startsWith": RECORD_PREFIX}))
    records = map(bytes, msgspec.json.decode(response, type=_Streamed).results)
    return migrations_of((msgspec.json.decode(json, type=ExportedDocument).metadata.id, json) for json in records)


def read_served_numbers(client: HttpClient, database: str, collection: str) -> dict[str, int]:
    """Return what `numbers_in` does for a server's database, which may be RavenDB's."""
    numbers: dict[str, int] = _get_optional(client, database_path(database, "/hilo/numbers")) or {}
    if not (tag := lower(collection)):
        return numbers
    return {tag: numbers[tag]} if tag in numbers else _read_hilo_document(client, database, tag)


def _read_hilo_document(client: HttpClient, database: str, tag: str) -> dict[str, int]:
    path = database_path(database, "/streams/docs", {"startsWith": ID_PREFIX + tag, "pageSize": 1})
    for json in map(bytes, msgspec.json.decode(client.request("GET", path), type=_Streamed).results):
        id = msgspec.json.decode(json, type=ExportedDocument).metadata.id
        if lower(id) == lower(ID_PREFIX + tag) and (number := highest_number(json)):
            return {tag: number}
    return {}


def _get_optional(client: HttpClient, path: str) -> Any:
    try:
        return client.get_json(path)
    except RequestFailed as error:
        if error.status != 404 and not error.wire_name.endswith(_ROUTE_NOT_FOUND):
            raise
        return None
