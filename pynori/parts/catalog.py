"""Reads and validates the catalog in a database's record, and has an instance build the indexes that it declares."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori.documents.catalog import FIELD, Catalog, read_change
from pynori.documents.database import Database
from pynori.documents.value_indexes import columns_of
from pynori.parts.part import Part, Record
from pynori.upgrade.parts import with_rules_of_indexes


def catalog_of(record: Mapping[str, Any]) -> Catalog:
    """Return the catalog of a record. Raises InvalidArgument."""
    return Catalog.of(with_rules_of_indexes(record, record.get("Indexes") or {}).get(FIELD))


def checked_catalog(given: Mapping[str, Any]) -> dict[str, Any]:
    """Return a whole catalog, as a dump or a new record has it, in its stored form. Raises InvalidArgument."""
    catalog = Catalog.of(given)
    catalog.validate()
    for index in catalog.indexes:
        columns_of(index)
    return catalog.to_json()


def changed_catalog(stored: Any, given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the stored form of a catalog after the `CatalogChange` in `given`. Raises InvalidArgument."""
    change = read_change(given)
    catalog = Catalog.of(stored).after(change)
    for index in change.indexes:
        columns_of(index)
    return catalog.to_json()


class DatabaseCatalog(Part):
    """The catalog of an open database. Any thread may read `current`. The host gives its rules to the writer."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self.current = Catalog()
        self._sources: tuple[Any, Any] = (None, None)  # the fields of the record from which `current` was read

    def follow(self, record: Record) -> None:
        if (sources := (record.get(FIELD), record.get("Indexes"))) != self._sources:
            self.current = catalog_of(record)
            self._sources = sources
            self._database.value_indexes.declare(self.current.indexes)
