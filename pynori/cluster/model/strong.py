"""Strong databases in the cluster's state: their setting, their sequences of commits, and the Raft groups of those.

The setting says what is wanted. A database *is* strong while its record has the field `StrongSequence`, which only
commands write. Each Raft group has an entry in the table `cluster`. TABLES.md has the fields of both.
"""

from __future__ import annotations

import zlib
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from pynori.cluster.model import topology
from pynori.cluster.model.database_topology import Topology

SETTING: Final = "Replication.Consistency"
STRONG: Final = "Strong"
EVENTUAL: Final = "Eventual"
FIELD: Final = "StrongSequence"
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
    value = next((value for name, value in settings.items() if name.lower() == SETTING.lower()), None)
    return str(value or "").strip().capitalize()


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
