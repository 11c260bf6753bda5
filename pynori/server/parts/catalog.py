"""Changes the catalog in the record of a server's database."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from pynori.cluster.state.database_records import DatabaseRecords
from pynori.documents.catalog import FIELD, FORMAT, Catalog, CatalogChange
from pynori.letters import to_lower
from pynori.parts.catalog import CatalogReader, catalog_after, catalog_of
from pynori.parts.part import Record
from pynori.server.parts.unique_rules import refuse_new_rules
from pynori.upgrade.parts import move_rules_to_catalog, rules_in_indexes


async def apply_change(
    records: DatabaseRecords, name: str, change: CatalogChange, reader: CatalogReader | None = None
) -> int:
    """Have the cluster apply a change to a database's catalog, and return the raft index. Raises why it cannot.

    The `reader` of an open database saves converting the entries that it knows.
    """
    key = to_lower(change.collection)

    def make_entry(record: Record) -> dict[str, Any] | None:
        changed = catalog_after(catalog_of(record, reader), change).only(change.collection)
        refuse_new_rules(record, changed.rules)
        entry: dict[str, Any] | None = changed.to_json()["Collections"].get(key)
        return entry

    if rules_in_indexes(records.shared(name)["Indexes"]):  # Such an index would bring a removed rule back.
        await records.update(name, move_rules_to_catalog)
    return await records.put_catalog_entry(name, FORMAT, key, make_entry)


def change_catalog(change: Callable[[Any], dict[str, Any]], record: Record) -> None:
    """Give a record what `change` returns for its stored catalog. Raises why the database cannot have that."""
    move_rules_to_catalog(record)
    changed = change(record.get(FIELD))
    refuse_new_rules(record, Catalog.of(changed).rules)
    record[FIELD] = changed
