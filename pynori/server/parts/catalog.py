"""Changes the catalog in the record of a server's database."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from pynori.documents.catalog import FIELD, Catalog
from pynori.parts.part import Record
from pynori.server.parts.unique_rules import refuse_new_rules
from pynori.upgrade.parts import move_rules_to_catalog


def change_catalog(change: Callable[[Any], dict[str, Any]], record: Record) -> None:
    """Give a record what `change` returns for its stored catalog. Raises why the database cannot have that."""
    move_rules_to_catalog(record)
    changed = change(record.get(FIELD))
    refuse_new_rules(record, Catalog.of(changed).rules)
    record[FIELD] = changed
