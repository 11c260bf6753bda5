"""Refuses the definitions that would give wrong results in a sharded database."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori.errors import NotSupportedInSharding
from pynori.server.tasks.in_shards import task_refusals


def check_shardable(record: Mapping[str, Any]) -> None:
    """Raise NotSupportedInSharding, which lists all definitions of a record that a sharded database cannot have."""
    reasons = [reason for definition in record["Indexes"].values() for reason in index_refusals(definition)]
    reasons += task_refusals(record)
    if reasons:
        raise NotSupportedInSharding(f"database '{record['DatabaseName']}' cannot be sharded: {'; '.join(reasons)}")


def index_refusals(definition: Mapping[str, Any]) -> list[str]:
    """Return why a sharded database cannot have an index."""
    if definition.get("OutputReduceToCollection"):
        return [f"the index '{definition['Name']}' writes its results to a collection, and each shard has only a part"]
    return []
