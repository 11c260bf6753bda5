"""Reads and validates the catalog in a database's record, and has an instance build the indexes that it declares."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from msgspec.structs import replace

from pynori.documents.catalog import FIELD, Catalog, CatalogChange, CatalogEntry, read_change
from pynori.documents.database import Database
from pynori.documents.value_indexes import columns_of
from pynori.parts.part import Part, Record
from pynori.upgrade.parts import with_rules_of_indexes

_UNKNOWN: Final = object()


class CatalogReader:
    """Reads the successive catalogs of one database, and converts only the entries that have been replaced.

    The others stay the same objects, which makes it cheap to compare them and to look them up in caches.
    """

    def __init__(self) -> None:
        self._stored_entries: Mapping[str, Any] = {}
        self._entries: Mapping[str, CatalogEntry] = {}

    def read(self, stored: Any) -> Catalog:
        """Return the catalog in the field of a record, which nobody may change afterwards. Raises InvalidArgument."""
        stored_entries = stored.get("Collections") if isinstance(stored, dict) else None
        if not isinstance(stored_entries, dict):
            return Catalog.of(stored)
        known = self._stored_entries
        if stored_entries is known:
            return replace(Catalog.of({**stored, "Collections": {}}), collections=self._entries)
        new_entries = {key: entry for key, entry in stored_entries.items() if entry is not known.get(key, _UNKNOWN)}
        catalog = Catalog.of({**stored, "Collections": new_entries})
        entries = {**self._entries, **catalog.collections}
        self._entries = {key: entries[key] for key in stored_entries}
        self._stored_entries = stored_entries
        return replace(catalog, collections=self._entries)


def catalog_of(record: Mapping[str, Any], reader: CatalogReader | None = None) -> Catalog:
    """Return the catalog of a record. Pass a `reader` for each of many records in turn. Raises InvalidArgument."""
    stored = _stored_catalog_of(record)
    return Catalog.of(stored) if reader is None else reader.read(stored)


def _stored_catalog_of(record: Mapping[str, Any]) -> Any:
    return with_rules_of_indexes(record, record.get("Indexes") or {}).get(FIELD)


def checked_catalog(given: Mapping[str, Any]) -> dict[str, Any]:
    """Return a whole catalog, as a dump or a new record has it, in its stored form. Raises InvalidArgument."""
    catalog = Catalog.of(given)
    catalog.validate()
    for index in catalog.indexes:
        columns_of(index)
    return catalog.to_json()


def changed_catalog(stored: Any, given: Mapping[str, Any], reader: CatalogReader) -> dict[str, Any]:
    """Return the stored form of a catalog after the `CatalogChange` in `given`. Raises InvalidArgument.

    The entries of other collections stay the same objects, so that a `CatalogReader` does not convert them again.
    """
    change = read_change(given)
    changed = catalog_after(reader.read(stored), change)
    changed_part = changed.only(change.collection).to_json()
    entries = {**(stored or {}).get("Collections", {}), **changed_part["Collections"]}
    return {**changed_part, "Collections": {key: entries[key] for key in sorted(changed.collections)}}


def catalog_after(catalog: Catalog, change: CatalogChange) -> Catalog:
    """Return the catalog that a change leads to. Raises InvalidArgument, also for an index that cannot be built."""
    changed = catalog.after(change)
    for index in change.indexes:
        columns_of(index)
    return changed


class DatabaseCatalog(Part):
    """The catalog of an open database. Any thread may read `current`. The host gives its rules to the writer."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self.current = Catalog()
        self.stored: Any = None  # the JSON from which `current` was read, which nobody may change
        self.reader = CatalogReader()  # belongs to the event loop
        self._sources: tuple[Any, Any] = (None, None)  # the fields of the record from which `current` was read

    def follow(self, record: Record) -> None:
        if (sources := (record.get(FIELD), record.get("Indexes"))) != self._sources:
            stored = _stored_catalog_of(record)
            self.current = self.reader.read(stored)
            self.stored = stored
            self._sources = sources
            self._database.value_indexes.declare(self.current.indexes)
