"""The features that older versions lack, each with the level that a node needs for it.

A node's *level* is a number that says which commands its version can apply. A node stops at a command that it does not
know, so the proposer of a feature first checks the levels of all nodes. The state also records the highest level that
an entry of the log has needed, so that no node of a lower level is added later.
"""

from __future__ import annotations

from typing import Final

from pynori.cluster.commands.view import View
from pynori.errors import OperationFailed

KEY: Final = "level"  # in the table `cluster`. Version 0.3.0 is the first that records its level.
NEWEST: Final = 5  # the level of this version


class Feature:
    """The first level whose nodes know each feature, for `state.supports(Feature.SCHEMAS)` and the like."""

    # version 0.1.0
    BACKUP_TASKS: Final = 2
    DELAYED_AND_PINNED_TASKS: Final = 2
    RESTORED_CLUSTER_TRANSACTIONS: Final = 2
    TASK_STATUSES: Final = 2

    # version 0.2.0
    ETL: Final = 3
    KEY_VALUE_SERVICE: Final = 3
    MAINTENANCE: Final = 3  # moves of databases, drained nodes and paused replication
    SUBSCRIPTIONS: Final = 3

    # version 0.3.0
    CONDITIONAL_COMMANDS: Final = 4
    GUARDED_REMOVALS: Final = 4  # of instances, databases and nodes
    KEY_VALUE_FORMAT_2: Final = 4  # namespaces and fair locks
    KEY_VALUE_HISTORIES: Final = 4  # Shards may skip terms or begin a new history, and resume tokens name the cluster.
    PARQUET_2: Final = 4
    REBOOT_REPORTS: Final = 4  # A node tells its peers that it has rebooted, and notices a rollback of its files.
    SCHEMAS: Final = 4
    SHARDING: Final = 4
    TASK_TAKEOVER: Final = 4  # from a node that is silent
    TOKENS: Final = 4

    # version 0.4.0
    CHECKED_TRANSACTIONS: Final = 5
    COLLECTION_MOVES: Final = 5  # A put may move a document to another collection.
    KEPT_FILES: Final = 5  # The state notes where a deletion has kept the files of an unsharded database.
    SHARD_ISOLATION: Final = 5  # A shard confirms the queries of transactions, and the documents of loads.
    SHARD_MOMENTS: Final = 5  # A shard holds a snapshot for several queries.
    SHARD_SCANS: Final = 5  # A shard lists a collection from its oldest change on.
    SHARD_VERIFICATIONS: Final = 5
    STRONG_DATABASES: Final = 5
    SUBSCRIPTION_CONSUMERS: Final = 5
    UNTRACKED_LOAD_CORRECTIONS: Final = 5


def check_newcomer(used_level: int, level: int, url: str) -> None:
    """Raise OperationFailed if the node at `url`, which has `level`, could not apply the cluster's log."""
    if level < used_level:
        raise OperationFailed(f"the node at {url} runs an older version than this cluster. Upgrade it first.")


def note_level(view: View, level: int) -> None:
    """Note that the entry which is being applied needs the level of a feature."""
    if (view.get("cluster", KEY) or 0) < level:
        view.put("cluster", KEY, level)
