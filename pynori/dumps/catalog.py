"""The *catalog* of a database, which is what a dump has apart from documents and their extensions.

It consists of the database record, index definitions, identities, compare-exchange values and subscriptions. An export
reads them from a `Catalog`, and an import stores them through a `CatalogTarget`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing
from dataclasses import dataclass, field
from itertools import islice
from typing import Any

from pynori.documents.catalog import FIELD as CATALOG
from pynori.documents.catalog import CatalogChange
from pynori.documents.database import Database
from pynori.documents.export.rules import SCHEMAS, VALIDATORS
from pynori.documents.unique_rules import UniqueRule
from pynori.dumps.options import DumpOptions
from pynori.errors import InvalidArgument, with_our_errors
from pynori.indexes.indexes import Indexes


@dataclass(frozen=True, slots=True)
class Catalog:
    """The catalog that an export writes.

    `record` is already in the form of a dump. `values` yields the key and the JSON of each compare-exchange value, and
    is read in the export's thread. `entries` is the field `Catalog` of the record, even if the options leave that out.
    """

    indexes: Mapping[str, Any]
    automatic_indexes: Mapping[str, Any]
    record: Mapping[str, Any] | None = None
    identities: Mapping[str, int] = field(default_factory=dict)
    values: Iterable[tuple[str, bytes]] = ()
    subscriptions: Iterable[Mapping[str, Any]] = ()  # their entries
    entries: Mapping[str, Any] | None = None


class CatalogTarget:
    """Stores the catalog of an imported dump. Its methods run on the event loop.

    This base class serves an embedded database, which has only indexes and refuses the rest. A server uses a subclass.
    """

    def __init__(self, indexes: Indexes, database: Database) -> None:
        self.indexes = indexes
        self.database = database

    async def stored_record(self) -> Mapping[str, Any]:
        """Return the fields of the database record that this target has."""
        return {}

    async def replaced_rules(self, name: str, value: Any) -> list[str]:
        """Describe what `put_record_part` would replace by something else."""
        return []

    async def subscription_query(self, name: str) -> str | None:
        """Return the query of a subscription, or None if there is none of this name."""
        return None

    async def stored_value(self, key: str) -> bytes | None:
        """Return the JSON of a compare-exchange value, or None."""
        return None

    async def put_record_part(self, name: str, value: Any) -> None:
        """Store the field `name` of the database record."""
        raise InvalidArgument("only a server has this part of the database record")

    async def refuse_rules(self, new_rules: list[UniqueRule]) -> None:
        """Raise InvalidArgument unless the catalog and the schemas can be changed, and can get these unique rules."""
        raise InvalidArgument("only a server has this part of the database record")

    async def change_catalog(self, change: CatalogChange) -> None:
        """Record the result of the check of a unique rule."""
        raise InvalidArgument("only a server has this part of the database record")

    async def wait_for_rule(self, rule: UniqueRule) -> None:
        """Return when no write can add a duplicate under a stored rule any more."""

    async def scan[Result](self, collection: str, read: Callable[[Iterator[tuple[str, bytes]]], Result]) -> Result:
        """Call `read` in a thread with the id and the JSON of each document of a collection, and return its result."""

        @with_our_errors
        def read_snapshot() -> Result:
            with closing(self.database.snapshot()) as snapshot:
                return read((stored.id, stored.json) for stored in snapshot.of_collection(collection))

        return await asyncio.to_thread(read_snapshot)

    async def has_more_than(self, collection: str, count: int) -> bool:
        """Return whether a collection has more than `count` documents."""
        return await self.scan(collection, lambda documents: any(islice(documents, max(0, count), None)))

    async def put_subscription(self, state: Mapping[str, Any]) -> None:
        """Store a subscription, given in the form of RavenDB's SubscriptionState."""
        raise InvalidArgument("this target has no subscriptions")

    async def put_identity(self, name: str, last: int) -> None:
        raise InvalidArgument("a folder has no identities")

    async def put_value(self, key: str, json: str | None) -> None:
        """Store a compare-exchange value, or delete it if `json` is None."""
        if json is not None:
            raise InvalidArgument("a folder has no compare-exchange values")


# These fields of the record are never imported. They describe the exported database itself, and not its content.
BOOKKEEPING = ("DatabaseName", "Encrypted", "UnusedDatabaseIds", "IndexesHistory", "SupportedFeatures")
# Pynori exports its own `Analyzers` and `Sorters` with this prefix, or RavenDB would try to compile them as C#.
OWN_PREFIX = "Pynori"
_OPTIONS = {
    "RevisionsForConflicts": "Revisions", "RevisionsBin": "Revisions", "GenAis": "GenAiEtls",
    "Integrations": "PostgreSQLIntegration",
}  # fmt: skip


def option_of(field: str) -> str:
    """Return the name that selects a field of the record in the option `OperateOnDatabaseRecordTypes`."""
    return _OPTIONS.get(field, field.removeprefix(OWN_PREFIX))


def with_chosen_rules(record: Mapping[str, Any], options: DumpOptions) -> Mapping[str, Any]:
    """Return a record without the catalog entries and the schemas of the collections that the options leave out."""
    if not options.collections:
        return record
    narrowed = dict(record)
    for field_name, member in ((CATALOG, "Collections"), (SCHEMAS, VALIDATORS)):
        if not isinstance(part := narrowed.pop(field_name, None), Mapping):
            continue
        if not isinstance(entries := part.get(member) or {}, Mapping):
            narrowed[field_name] = part  # An import reports it as malformed.
        elif chosen := {name: entry for name, entry in entries.items() if options.has_collection(name)}:
            narrowed[field_name] = {**part, member: chosen}
    return narrowed


def is_set(field: str, value: Any) -> bool:
    """Return whether a field of a record has a value other than the default of a new database."""
    if field == "DocumentsCompression" and isinstance(value, dict):
        return bool(value.get("Collections") or value.get("CompressAllCollections"))
    return bool(value) and value != "Unlock"
