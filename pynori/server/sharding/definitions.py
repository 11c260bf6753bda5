"""Refuses the definitions of indexes and tasks that would give wrong results in a sharded database.

`check_shardable` looks at the definitions alone. `check_loads` runs before an unsharded database is converted, and
looks at the data: an index of a shard can load only documents in the same bucket as the one being indexed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import closing
from typing import Any, Final

from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.shardable import Corrections, index_refusals
from pynori.documents.database import Database
from pynori.errors import NotSupportedInSharding, OperationFailed
from pynori.indexes.extension_feeder import ExtensionFeeder, owner_of
from pynori.indexes.index import Index
from pynori.indexes.shard_loads import RULE, first_stray
from pynori.letters import to_lower
from pynori.server.databases.databases import Databases
from pynori.server.tasks.sharding import task_refusals

INDEX_WAIT_S: Final = 15.0  # How long a conversion waits for an index that loads documents to catch up.


def check_shardable(record: Mapping[str, Any], corrections: Corrections) -> None:
    """Raise NotSupportedInSharding, which lists all definitions of a record that a sharded database cannot have."""
    indexes = record["Indexes"].values()
    reasons = [reason for definition in indexes for reason in index_refusals(definition, corrections)]
    _refuse(record, reasons + task_refusals(record))


async def check_loads(record: Mapping[str, Any], databases: Databases, node_tag: str) -> None:
    """Raise NotSupportedInSharding, which lists the indexes of an unsharded database that load across buckets."""
    if not any(map(_may_load, record["Indexes"].values())):
        return
    name = record["DatabaseName"]
    members = Topology.of_record(record).members
    if node_tag not in members:
        raise OperationFailed(
            f"the indexes of database '{name}' may load documents, which only its own nodes can check. "
            f"Send the request to node {' or '.join(members)}."
        )
    if to_lower(name) in databases.unloaded:
        await databases.loading.load(name)
    opened = databases.find(name)
    await opened.indexes.reconcile()
    reasons = []
    for index in filter(_loads_documents, opened.indexes.all()):
        if not await index.wait_non_stale(None, INDEX_WAIT_S if index.may_run else 0):
            reasons.append(f"the index '{index.name}' loads documents and is stale, so its loads cannot be checked")
        elif stray_load := await asyncio.to_thread(_find_load_across_buckets, index.latest, opened.database):
            owner_id, loaded_id = stray_load
            reasons.append(f"the index '{index.name}' loads '{loaded_id}' for '{owner_id}', but {RULE}")
    _refuse(record, reasons)


def _may_load(definition: Mapping[str, Any]) -> bool:
    """Return whether the source of an index mentions loading. This is a cheap first check."""
    texts = [*definition["Maps"], *(definition.get("AdditionalSources") or {}).values()]
    return any("load" in text.lower() for text in texts)


def _loads_documents(index: Index) -> bool:
    return index.feeder is not None and bool(index.feeder.loaded_collections)


def _find_load_across_buckets(index: Index, database: Database) -> tuple[str, str] | None:
    """Return a document of an unsharded database, and an id of another bucket that it loads in an index. Blocks."""
    with closing(database.snapshot()) as documents:
        for owner, loaded in _loads(index):
            stray = first_stray(owner, loaded)
            if stray is not None and documents.head(owner) is not None:
                return owner, stray
    return None


def _loads(index: Index) -> Iterator[tuple[str, list[str]]]:
    """Yield the id of each document for which an index has loaded others, with the ids of those."""
    if index.references is None:
        return
    with index.read() as snapshot:
        for key, loaded in index.references.all():
            owner = owner_of(snapshot, key) if isinstance(index.feeder, ExtensionFeeder) else key
            if owner is not None:
                yield owner, loaded


def _refuse(record: Mapping[str, Any], reasons: list[str]) -> None:
    if reasons:
        raise NotSupportedInSharding(f"database '{record['DatabaseName']}' cannot be sharded: {'; '.join(reasons)}")
