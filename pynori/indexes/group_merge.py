"""Merges the groups of a sharded map-reduce index into one temporary index in memory, which a query then reads.

Each shard has only a *part* of a group: the key, and the rows that come from its own documents (`group_parts.py`). This
module feeds the parts of all shards to an ordinary reduce feeder, which reduces them to the final results.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import closing
from typing import TYPE_CHECKING, NamedTuple

from pynori_core.index import IndexStore

from pynori.indexes.auto import AutoIndexDefinition
from pynori.indexes.auto_reduce_feeder import AutoReduceFeeder
from pynori.indexes.feeders import maps_for
from pynori.indexes.feeding import FeedResult
from pynori.indexes.group_parts import Part
from pynori.indexes.reduce_feeder import StaticReduceFeeder
from pynori.indexes.reducers import make_reducer
from pynori.indexes.tables import Definition

if TYPE_CHECKING:
    from pynori.documents.database import Database


class MergedGroups(NamedTuple):
    """An index in memory. Its memory is freed when nothing refers to it."""

    store: IndexStore
    declared_fields: frozenset[str] | None
    size_bytes: int
    reduced: FeedResult  # how many groups there were, and which have failed


def merge_parts(definition: Definition, database: Database, parts: Iterable[Part]) -> MergedGroups:
    """Return an index with the results of some groups. Blocks.

    A group whose reduce fails has no result, as in an unsharded database.
    """
    feeder = _make_feeder(definition, database)
    store = IndexStore.create(None)
    with closing(database.snapshot()) as documents, store.write() as writer:
        feeder.start(writer)
        keyed_rows = ((key, row) for key, rows in parts for row in rows)
        for number, keyed_row in enumerate(keyed_rows):
            feeder.put_rows(f"{number:08x}", [keyed_row])
        reduced = feeder.finish(writer, documents)
        writer.merge()
        size_bytes = writer.changed_bytes
    return MergedGroups(store, feeder.declared_fields, size_bytes, reduced)


def _make_feeder(definition: Definition, database: Database) -> AutoReduceFeeder | StaticReduceFeeder:
    if isinstance(definition, AutoIndexDefinition):
        return AutoReduceFeeder(definition, takes_parts=True)
    maps = maps_for(definition, database)
    reducer = make_reducer(definition, maps, database.scripts, database.id)
    return StaticReduceFeeder(definition, maps, reducer, embedder=database.options.embedder)
