"""Turns the records of migrations into the names that a catalog entry keeps as its `PastMigrations`.

The records are documents of their own collection. **Invariant:** an export or an import that takes a collection without
them puts their names into its entry. `pynori/api/migrations/DESIGN.md` says why the records themselves stay behind.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec.structs import replace

from pynori.documents.catalog import Catalog, CatalogEntry, PastMigrations
from pynori.documents.collection_names import MIGRATIONS
from pynori.letters import to_lower
from pynori.text.filters import lower

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

RECORD_PREFIX: Final = f"{MIGRATIONS}/"


class _Record(msgspec.Struct, rename="pascal"):
    last: str
    finished: str | None = None
    name: str = ""


_decode_record = msgspec.json.Decoder(_Record).decode


class RecordedMigrations:
    """Collects the migrations that have finished or have done a step."""

    def __init__(self) -> None:
        self._has_finished: dict[str, dict[str, bool]] = {}  # by collection and name, in lower case

    def add(self, id: str, json: bytes) -> None:
        """Take note of a document if it is the record of a migration."""
        if not id.startswith(RECORD_PREFIX):
            return
        try:
            record = _decode_record(json)
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:  # such as the mark of a rename
            return
        if not (record.finished or record.last):
            return
        parts = id.removeprefix(RECORD_PREFIX).split("/")
        # Both names may contain slashes, so a record without `Name` stands for each way to divide its id.
        for position in range(1, len(parts)):
            collection = to_lower("/".join(parts[:position]))
            name = lower("/".join(parts[position:]))
            if collection and name and lower(record.name) in ("", name):
                self._has_finished.setdefault(collection, {})[name] = bool(record.finished)

    def to_catalog(self) -> Catalog:
        """Return a catalog that has only these migrations."""
        entries = {}
        for collection, has_finished in self._has_finished.items():
            names = tuple(sorted(has_finished))
            half_done = tuple(name for name in names if not has_finished[name])
            entries[collection] = CatalogEntry(migrations=PastMigrations(names, half_done))
        return Catalog(collections=entries)


def migrations_of(records: Iterable[tuple[str, bytes]]) -> Catalog:
    """Return a catalog with the migrations of some documents, given by their ids and their JSON."""
    recorded = RecordedMigrations()
    for id, json in records:
        recorded.add(id, json)
    return recorded.to_catalog()


def migrations_in(snapshot: DocumentSnapshot) -> Catalog:
    """Return a catalog with the migrations that are recorded in a snapshot."""
    with snapshot.by_prefix(RECORD_PREFIX) as documents:
        return migrations_of((document.id, document.json) for document in documents)


def with_recorded(catalog: Catalog, recorded: Catalog) -> Catalog:
    """Return a database's catalog with its recorded migrations. A record knows best whether its own has finished."""
    entries = dict(catalog.collections)
    for key, entry in recorded.collections.items():
        own = catalog.entry(key)
        unrecorded = tuple(name for name in own.migrations.half_done if name not in entry.migrations.names)
        entries[key] = replace(own, migrations=replace(own.migrations, half_done=unrecorded).merged(entry.migrations))
    return Catalog(collections=entries)


def between(earlier: Catalog, later: Catalog) -> Catalog:
    """Return the migrations of a snapshot that was taken between two readings of the records.

    One that has finished meanwhile may have been half done in the snapshot.
    """
    entries = {}
    for key, entry in later.collections.items():
        names = entry.migrations.names
        begun = tuple(name for name in names if name not in earlier.entry(key).migrations.names)
        entries[key] = CatalogEntry(migrations=entry.migrations.merged(PastMigrations(begun, begun)))
    return earlier.merged(Catalog(collections=entries))
