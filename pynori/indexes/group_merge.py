"""Reduces the parts that the shards have of some groups into one index in memory."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import closing
from typing import TYPE_CHECKING

from pynori_core.index import IndexStore

from pynori.indexes.auto import AutoIndexDefinition
from pynori.indexes.auto_reduce_feeder import AutoReduceFeeder
from pynori.indexes.feeders import maps_for
from pynori.indexes.group_parts import Part
from pynori.indexes.reduce_feeder import StaticReduceFeeder
from pynori.indexes.reducers import make_reducer
from pynori.indexes.tables import Definition

if TYPE_CHECKING:
    from pynori.documents.database import Database


def merge_parts(
    definition: Definition, database: Database, parts: Iterable[Part]
) -> tuple[IndexStore, frozenset[str] | None, int]:
    """Return an index with the results of some groups, the fields that it can have, and its size in bytes. Blocks.

    A group whose reduce fails has no result, as in an unsharded database.
    """
    feeder = _make_feeder(definition, database)
    store = IndexStore.create(None)
    with closing(database.snapshot()) as documents, store.write() as writer:
        feeder.start(writer)
        keyed_rows = ((key, row) for key, rows in parts for row in rows)
        for number, keyed_row in enumerate(keyed_rows):
            feeder.put_rows(f"{number:08x}", [keyed_row])
        feeder.finish(writer, documents)
        writer.merge()
        size_bytes = writer.changed_bytes
    return store, feeder.declared_fields, size_bytes


def _make_feeder(definition: Definition, database: Database) -> AutoReduceFeeder | StaticReduceFeeder:
    if isinstance(definition, AutoIndexDefinition):
        return AutoReduceFeeder(definition, takes_parts=True)
    maps = maps_for(definition, database)
    reducer = make_reducer(definition, maps, database.scripts, database.id)
    return StaticReduceFeeder(definition, maps, reducer, embedder=database.options.embedder)
