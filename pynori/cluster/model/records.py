"""The record of a database, which holds its settings, definitions and topology: its defaults, and checks of its fields.

Clients PUT and GET the record at `/admin/databases`. They send a few fields and expect to read all of them. So a record
is *completed* with defaults when it enters the state, and again when it is read, for fields that a newer version has
added.
"""

from __future__ import annotations

import copy
from collections.abc import Mapping
from typing import Any

from pynori import limits
from pynori.cluster.model import database_topology, sharding, strong
from pynori.cluster.model.database_topology import Topology
from pynori.errors import InvalidArgument, InvalidName
from pynori.letters import to_lower

Record = dict[str, Any]

# What a field holds when nobody gave it, or gave null. Fields whose natural default is null are in NULLABLE.
DEFAULTS: dict[str, Any] = {
    "Disabled": False,
    "Encrypted": False,
    "EtagForBackup": 0,
    "DeletionInProgress": {},
    "DatabaseState": "Normal",
    "LockMode": "Unlock",
    "ConflictSolverConfig": {"ResolveByCollection": {}, "ResolveToLatest": False},
    "DocumentsCompression": {"Collections": [], "CompressRevisions": True, "CompressAllCollections": False},
    "Sorters": {},
    "Analyzers": {},
    "Indexes": {},
    "IndexesHistory": {},
    "AutoIndexes": {},
    "RollingIndexes": {},
    "Settings": {},
    "PeriodicBackups": [],
    "ExternalReplications": [],
    "SinkPullReplications": [],
    "HubPullReplications": [],
    "RavenConnectionStrings": {},
    "SqlConnectionStrings": {},
    "OlapConnectionStrings": {},
    "ElasticSearchConnectionStrings": {},
    "QueueConnectionStrings": {},
    "SnowflakeConnectionStrings": {},
    "AiConnectionStrings": {},
    "RavenEtls": [],
    "SqlEtls": [],
    "OlapEtls": [],
    "ElasticSearchEtls": [],
    "QueueEtls": [],
    "SnowflakeEtls": [],
    "QueueSinks": [],
    "CdcSinks": [],
    "TruncatedClusterTransactionCommandsCount": 0,
    "UnusedDatabaseIds": [],
}
NULLABLE = (
    "Revisions",
    "RevisionsForConflicts",
    "RevisionsBin",
    "TimeSeries",
    "Expiration",
    "Refresh",
    "DataArchival",
    "Client",
    "Studio",
    "Integrations",
    "Sharding",
)
# Only a restore sets these: the node that is restoring the database, and afterwards the raft index at its end.
RESTORING_ON = "RestoringOnNode"
RESTORED_AT = "RestoredAtIndex"
OWN_ID_TAGS = "HasOwnIdTags"  # True after a restore. Generated ids then do not end with the tags of the nodes.
# A stored record may have `Encrypted` and plain files. So only a record with this field has encrypted ones.
ENCRYPTED_FILES = "HasEncryptedFiles"
# This field may have thousands of entries. Copies of a record share it, so it is only ever replaced as a whole.
CATALOG = "Catalog"
_LOCK_MODES = ("Unlock", "PreventDeletesIgnore", "PreventDeletesError")
# Names that some file systems give to devices; a folder of that name could not be moved there.
_DEVICE_NAMES = {"con", "prn", "aux", "nul"} | {f"{kind}{n}" for kind in ("com", "lpt") for n in range(1, 10)}


def check_name(name: object) -> str:
    """Return a database name unchanged, or raise InvalidName.

    A name has letters, digits, '_', '-' and '.', and does not begin or end with '.'. It is also the name of a folder,
    and folders that begin with '.' are the ones that are being created or removed.
    """
    if not isinstance(name, str) or not name.strip():
        raise InvalidName("the database name must not be empty")
    if len(name) > limits.DATABASE_NAME_SIZE_MAX or len(name.encode("utf-8", "replace")) > 240:
        raise InvalidName(
            f"the database name '{name[:40]}...' is longer than DATABASE_NAME_SIZE_MAX = "
            f"{limits.DATABASE_NAME_SIZE_MAX} characters"
        )
    if not all(character.isalnum() or character in "_-." for character in name):
        raise InvalidName(
            f"The name '{name}' is not permitted. Only letters, digits and the characters '_', '-', '.' are allowed"
        )
    if name.startswith(".") or name.endswith("."):
        raise InvalidName(f"The name '{name}' is not permitted. It must not begin or end with '.'")
    if name.split(".")[0].lower() in _DEVICE_NAMES:
        raise InvalidName(f"The name '{name}' is not permitted. It is reserved by some operating systems")
    return name


def checked_lock_mode(lock_mode: object) -> str:
    """Return a database's lock mode as a string, or raise InvalidArgument if it is not a known one."""
    if lock_mode not in _LOCK_MODES:
        raise InvalidArgument(f"LockMode must be one of {', '.join(_LOCK_MODES)}, got '{lock_mode}'")
    return str(lock_mode)


def new_record(given: Mapping[str, Any], named: list[str], ids: tuple[str, str]) -> Record:
    """Return a complete record for what a client has sent, with an instance on each of the nodes that it has named.

    `ids` are those of the group and of its cluster-wide transactions, in base64.
    """
    check_name(given.get("DatabaseName"))
    checked_lock_mode(given.get("LockMode") or "Unlock")
    given = {name: value for name, value in sharding.without_sharding(given).items() if name not in strong.OWN_FIELDS}
    record = complete({**given, ENCRYPTED_FILES: True} if given.get("Encrypted") else given)
    return database_topology.in_record(record, database_topology.new(named, ids, Topology.of_record(given).is_dynamic))


def is_encrypted(record: Mapping[str, Any]) -> bool:
    return bool(record.get("Encrypted") and record.get(ENCRYPTED_FILES))


def instances(record: Mapping[str, Any]) -> list[str]:
    """Tags of the nodes that have an instance of the database, or are to have one."""
    return Topology.of_record(record).instances


def group_id(record: Mapping[str, Any]) -> str:
    """Return the id of a database's group, which tells it from an earlier or later database of the same name."""
    return database_topology.group_id(record)


def values_id(record: Mapping[str, Any]) -> str:
    """Return the id under which a database has its compare-exchange values. The shards of a database share it."""
    return str(record[sharding.SHARDED_DATABASE]["Id"]) if sharding.is_shard(record) else group_id(record)


def find_name(table: Mapping[str, Any], name: str) -> str | None:
    """Return the key of `table` that matches `name` case-insensitively, or None."""
    if name in table:
        return name
    lowered = to_lower(name)
    return next((each for each in table if to_lower(each) == lowered), None)


def complete(record: Mapping[str, Any]) -> Record:
    """A copy with every field of the protocol: nulls and what is missing take their defaults. It shares CATALOG."""
    completed: Record = {"DatabaseName": record.get("DatabaseName")}
    for name, default in DEFAULTS.items():
        value = record.get(name)
        completed[name] = copy.deepcopy(default if value is None else value)
    completed["Encrypted"] = is_encrypted(record)
    for name in NULLABLE:
        completed[name] = copy.deepcopy(record.get(name))
    for name, value in record.items():
        if name not in completed:
            completed[name] = value if name == CATALOG else copy.deepcopy(value)
    return completed


def topology_nodes(name: str, topology: Topology, urls: Mapping[str, str]) -> dict[str, Any]:
    """Return the response of `/topology` without its etag: a database's nodes with their roles. `urls` is by tag."""

    def nodes(tags: list[str], role: str) -> list[dict[str, Any]]:
        return [
            {"Url": urls[tag], "ClusterTag": tag, "Database": name, "ServerRole": role} for tag in tags if tag in urls
        ]

    return {
        "Nodes": nodes(topology.members, "Member") + nodes(topology.rehabs, "Rehab"),
        "Promotables": nodes(topology.promotables, "Promotable"),
    }
