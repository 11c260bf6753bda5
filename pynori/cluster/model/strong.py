"""Strong databases in the cluster's state: their setting, their sequences of commits, and the Raft groups of those.

The setting says what is wanted. A database *is* strong while its record has the field `StrongSequence`, which only
commands write. Each Raft group has an entry in the table `cluster`. TABLES.md has the fields of both.
"""

from __future__ import annotations

import zlib
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from pynori.cluster.model import sharding, topology
from pynori.cluster.model.database_topology import Topology
from pynori.errors import InvalidArgument, NotSupportedInSharding

SETTING: Final = "Replication.Consistency"
STRONG: Final = "Strong"
EVENTUAL: Final = "Eventual"
FIELD: Final = "StrongSequence"
CONVERSION: Final = "StrongConversion"
OWN_FIELDS: Final = (FIELD, CONVERSION)  # of a record. They describe the files of one group, and no client sets them.
PREFIX: Final = "strong/"
GROUP: Final = "strong/group/"
GROUP_COUNT: Final = "strong/groups"  # how many numbers have been given out
GROUPS_MAX: Final = 16_384  # part of the format of a node's logs


@dataclass(frozen=True, slots=True)
class Sequence:
    """Where the commits of a strong database are agreed, and on which files they begin."""

    group_number: int
    epoch: int  # the raft index at which it began
    sources: tuple[str, ...]  # the ids of the instances whose files are its start. Without any, it starts empty.


def sequence_of(record: Mapping[str, Any]) -> Sequence | None:
    """Return the sequence of a strong database, or None for any other."""
    stored = record.get(FIELD)
    return None if stored is None else Sequence(stored["Group"], stored["Epoch"], tuple(stored["Sources"]))


def is_strong(record: Mapping[str, Any]) -> bool:
    return record.get(FIELD) is not None


def setting_of(record: Mapping[str, Any]) -> str:
    """Return the value of the setting in its usual spelling, or "" if the record has none."""
    settings = record.get("Settings")
    if not isinstance(settings, dict):
        return ""
    value = next((value for name, value in settings.items() if _is_setting(name)), None)
    return str(value or "").strip().capitalize()


def _is_setting(name: str) -> bool:
    return name.strip().lower() == SETTING.lower()


def is_wanted(record: Mapping[str, Any]) -> bool:
    return setting_of(record) == STRONG


def is_converting(record: Mapping[str, Any]) -> bool:
    """Return whether a database has yet to reach the mode that its setting asks for."""
    return CONVERSION in record or (is_wanted(record) != is_strong(record) and not sharding.is_shard(record))


def with_setting(settings: Mapping[str, Any] | None, mode: str) -> dict[str, Any]:
    """Return a copy of a database's settings that asks for a mode."""
    return {name: value for name, value in (settings or {}).items() if not _is_setting(name)} | {SETTING: mode}


def normalize_setting(settings: dict[str, Any]) -> dict[str, Any]:
    """Return a database's settings with the mode in its usual spelling, or raise InvalidArgument."""
    values = [str(value) for name, value in settings.items() if _is_setting(name) and value is not None]
    modes = {value.strip().capitalize() for value in values}
    if len(modes) > 1 or not modes <= {STRONG, EVENTUAL}:
        given = " and ".join(f"'{value[:40]}'" for value in values[:2])
        raise InvalidArgument(f"the setting {SETTING} must be {STRONG} or {EVENTUAL}, got {given}")
    return with_setting(settings, modes.pop()) if modes else settings


def refuse_sharding(record: Mapping[str, Any]) -> None:
    """Raise NotSupportedInSharding if a database is strong, or is to become so."""
    if is_wanted(record) or any(field in record for field in OWN_FIELDS):
        raise NotSupportedInSharding(
            f"a database cannot be both sharded and strong. Its setting {SETTING} must be {EVENTUAL} to have shards."
        )


def group_key(number: int) -> str:
    return f"{GROUP}{number}"


def staying_instances(group: Topology) -> list[str]:
    return [tag for tag in group.instances if not group.is_retired(tag)]


def witness_of(group: Topology, cluster: Mapping[str, Any]) -> str:
    """Return the tag of the node that votes without an instance, or "". Only an even number of instances gets one."""
    instances = staying_instances(group)
    if len(instances) % 2:
        return ""
    others = [tag for tag in topology.urls(cluster, topology.MEMBER) if tag not in instances]
    return max(others, key=lambda tag: zlib.crc32(f"{tag}/{group.group_id}".encode()), default="")


def voter_tags(group: Topology, cluster: Mapping[str, Any]) -> list[str]:
    """Return the nodes that should vote on the commits of a database, in the order in which they should lead."""
    tags = [*staying_instances(group), witness_of(group, cluster)]
    return [tag for tag in tags if tag in topology.nodes(cluster)]


def voter_ids(group: Topology, cluster: Mapping[str, Any]) -> list[int]:
    return [topology.nodes(cluster)[tag]["id"] for tag in voter_tags(group, cluster)]
