"""Strong databases in the cluster's state: their setting, their sequences of commits, and the Raft groups of those.

`is_wanted` and `copy_count` are the one rule for every way in which a database is made or grows. A database *is*
strong while its record has the field `StrongSequence`, which only commands write.
Each Raft group has an entry in the table `cluster`. TABLES.md has the fields of both.
"""

from __future__ import annotations

import zlib
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

from pynori import limits
from pynori.cluster.model import sharding, topology
from pynori.cluster.model.database_topology import Topology
from pynori.errors import InvalidArgument, NotSupportedInSharding, OperationFailed
from pynori.letters import to_lower

SETTING: Final = "Replication.Consistency"
STRONG: Final = "Strong"
EVENTUAL: Final = "Eventual"
SINGLE: Final = "Single"  # shown for a database that needs no log for its one copy, and gets one before its second
FIELD: Final = sharding.SEQUENCE
CONVERSION: Final = sharding.CONVERSION
END: Final = sharding.SEQUENCE_END
OWN_FIELDS: Final = (FIELD, CONVERSION, END)  # of a record. They describe one group's files, and no client sets them.
NO_FAILOVER: Final = "there is no failover yet, because both of two voters are needed. Add or start a third node."
PREFIX: Final = "strong/"
GROUP: Final = "strong/group/"
GROUP_COUNT: Final = "strong/groups"  # how many numbers have been given out
RESERVED: Final = "strong/name/"
GROUPS_MAX: Final = 16_384  # part of the format of a node's logs


@dataclass(frozen=True, slots=True)
class Sequence:
    """Where the commits of a strong database are agreed, and on which files they begin."""

    group_number: int
    epoch: int  # the raft index at which it began
    sources: tuple[str, ...]  # the files that are its start, as `is_source` reads them; none if it starts empty
    seal: int = 0  # the id of the conversion that has compared those files, if one has


class Stage(StrEnum):
    PREPARING = "Preparing"  # The database works as before.
    FENCED = "Fenced"  # It is about to become strong, and its writes wait.
    ENDING = "Ending"  # Its sequence is being ended, which cannot be cancelled.


@dataclass(frozen=True, slots=True)
class ConversionState:
    """How far a database has come towards the mode of its setting. Without a conversion, it has no stage."""

    id: int = 0  # the raft index at which the stage began
    stage: Stage | None = None
    waits_for: str = ""


@dataclass(frozen=True, slots=True)
class SequenceEnd:
    """The sequence that a database had until it became eventually consistent."""

    epoch: int
    last_number: int
    behind: tuple[str, ...]  # the tags of the instances that did not confirm the last commit


def conversion_of(record: Mapping[str, Any]) -> ConversionState:
    if (stored := record.get(CONVERSION)) is None:
        return ConversionState()
    return ConversionState(stored["Id"], Stage(stored["Stage"]), stored["WaitsFor"])


def end_of(record: Mapping[str, Any]) -> SequenceEnd | None:
    """Return the ended sequence of a group. Shards that have inherited the field have none."""
    stored = record.get(END)
    if stored is None or stored["GroupId"] != Topology.of_record(record).group_id:
        return None
    return SequenceEnd(stored["Epoch"], stored["LastNumber"], tuple(stored["Behind"]))


def sequence_of(record: Mapping[str, Any]) -> Sequence | None:
    """Return the sequence of a strong database, or None for any other."""
    if (stored := record.get(FIELD)) is None:
        return None
    return Sequence(stored["Group"], stored["Epoch"], tuple(stored["Sources"]), stored.get("Seal", 0))


def is_strong(record: Mapping[str, Any]) -> bool:
    return record.get(FIELD) is not None


def is_multi_master(record: Mapping[str, Any]) -> bool:
    """Return whether several instances take writes without agreeing on them."""
    return len(Topology.of_record(record).instances) > 1 and not is_strong(record)


def mode_of(record: Mapping[str, Any]) -> str:
    """Return the consistency that a database has now, as operators see it."""
    if is_strong(record) or (sharding.is_numbered(record) and not sharding.Shard.of(record).awaits_log):
        return STRONG
    is_single = setting_of(record) != EVENTUAL and len(Topology.of_record(record).instances) == 1
    return SINGLE if is_single else EVENTUAL


def wanted_mode_of(record: Mapping[str, Any]) -> str:
    """Return the consistency that a database is to have, as operators see it."""
    if is_wanted(record) or sharding.is_numbered(record):
        return STRONG
    return EVENTUAL if setting_of(record) == EVENTUAL else SINGLE


def setting_of(record: Mapping[str, Any]) -> str:
    """Return the value of the setting in its usual spelling, or "" if the record has none."""
    settings = record.get("Settings")
    if not isinstance(settings, dict):
        return ""
    value = next((value for name, value in settings.items() if is_consistency_setting(name)), None)
    return str(value or "").strip().capitalize()


def is_consistency_setting(name: str) -> bool:
    return name.strip().lower() == SETTING.lower()


def is_wanted(record: Mapping[str, Any]) -> bool:
    """Return whether a database is to have a log, in which its copies agree on each commit.

    It has none while it has one copy. Unless it has chosen `Eventual`, it has one from its second copy on, and keeps
    that while it only lacks copies that its replication factor asks for.
    """
    group = Topology.of_record(record)
    kept_count = group.replication_factor if is_strong(record) else 0
    return is_wanted_with(record, max(len(group.instances) + len(group.awaited), kept_count))


def is_wanted_with(record: Mapping[str, Any], copy_count: int) -> bool:
    """Return whether a database is to have a log when it has so many copies. A shard has no choice."""
    return copy_count > 1 and (sharding.is_numbered(record) or setting_of(record) != EVENTUAL)


def copy_count(asked_count: int | None, cluster: Mapping[str, Any]) -> int:
    """Return how many copies a new database gets: as many as were asked for, or else three, as far as there are nodes.

    A node that has just joined counts already, so the result does not depend on whether it has been promoted yet.
    """
    nodes = topology.nodes(cluster).values()
    voter_count = sum(node["role"] != topology.WATCHER for node in nodes)
    return max(1, min(asked_count or min(voter_count, limits.NEW_DATABASE_COPIES), len(nodes)))


def delays_copies(record: Mapping[str, Any]) -> bool:
    """Return whether a database must get its log before its second copy, so that it is never replicated and weak."""
    if len(Topology.of_record(record).instances) > 1:
        return False
    has_lasting_log = is_strong(record) and conversion_of(record).stage is not Stage.ENDING
    return is_wanted_with(record, 2) and not has_lasting_log


def is_converting(record: Mapping[str, Any]) -> bool:
    """Return whether a database has yet to reach the mode that it is to have."""
    is_current = sharding.state_of(record) in (sharding.State.SERVING, sharding.State.FENCED)
    return CONVERSION in record or (is_current and is_wanted(record) != is_strong(record))


def with_setting(settings: Mapping[str, Any] | None, mode: str) -> dict[str, Any]:
    """Return a copy of a database's settings that asks for a mode."""
    return {name: value for name, value in (settings or {}).items() if not is_consistency_setting(name)} | {
        SETTING: mode
    }


def with_default_setting(record: Mapping[str, Any], server_mode: str) -> dict[str, Any]:
    """Return the record of an unsharded database with a server's choice of `Eventual`, unless it names its own.

    A server's `Strong` is the rule itself, so it is not stored.
    """
    if server_mode == STRONG or setting_of(record):
        return dict(record)
    return {**record, "Settings": with_setting(record.get("Settings"), EVENTUAL)}


def normalize_setting(settings: dict[str, Any]) -> dict[str, Any]:
    """Return a database's settings with the mode in its usual spelling, or raise InvalidArgument."""
    values = [str(value) for name, value in settings.items() if is_consistency_setting(name) and value is not None]
    modes = {value.strip().capitalize() for value in values}
    if len(modes) > 1 or not modes <= {STRONG, EVENTUAL}:
        given = " and ".join(f"'{value[:40]}'" for value in values[:2])
        raise InvalidArgument(f"the setting {SETTING} must be {STRONG} or {EVENTUAL}, got {given}")
    return with_setting(settings, modes.pop()) if modes else settings


def refuse_converting(record: Mapping[str, Any]) -> None:
    """Raise OperationFailed if an unsharded database has yet to reach its consistency, and so cannot be divided."""
    if is_converting(record):
        raise conversion_error(record)


def conversion_error(record: Mapping[str, Any]) -> OperationFailed:
    return OperationFailed(f"the consistency of database '{record['DatabaseName']}' is being converted. Wait for that.")


def refuse_eventual_shards(record: Mapping[str, Any]) -> None:
    """Raise NotSupportedInSharding if the record of a database that is to have shards asks for eventual consistency."""
    if setting_of(record) == EVENTUAL:
        name = sharding.plain_name(record["DatabaseName"])
        raise NotSupportedInSharding(
            f"shards are always strong, but database '{name}' would have {SETTING}={EVENTUAL}. Choose {STRONG}, as "
            "with `pynori database consistency NAME strong`, or leave the database unsharded."
        )


def group_key(number: int) -> str:
    return f"{GROUP}{number}"


def checks_only_guards(record: Mapping[str, Any]) -> bool:
    """Return whether cluster-wide sessions are checked by their atomic guards alone, and so overwrite ordinary writes.

    That takes the choice of multi-master, and no time with a log, whose commits have changed no guards.
    """
    return setting_of(record) == EVENTUAL and not is_strong(record) and END not in record


def reservation_key(name: str) -> str:
    return RESERVED + to_lower(name)


def staying_instances(group: Topology) -> list[str]:
    return [tag for tag in group.instances if not group.is_retired(tag)]


def witness_of(group: Topology, cluster: Mapping[str, Any]) -> str:
    """Return the tag of the node that votes without an instance, or "". Only an even number of instances gets one."""
    instances = staying_instances(group)
    if len(instances) % 2:
        return ""
    others = [tag for tag in topology.urls(cluster, topology.MEMBER) if tag not in instances]
    others = [tag for tag in others if not topology.nodes(cluster)[tag].get(topology.LEAVING)]
    return max(others, key=lambda tag: zlib.crc32(f"{tag}/{group.group_id}".encode()), default="")


def wanted_voter_tags(group: Topology, cluster: Mapping[str, Any]) -> list[str]:
    """Return the nodes that should vote on the commits of a database, in the order in which they should lead."""
    tags = [*staying_instances(group), witness_of(group, cluster)]
    return [tag for tag in tags if tag in topology.nodes(cluster)]


def wanted_voter_ids(group: Topology, cluster: Mapping[str, Any]) -> list[int]:
    return [topology.nodes(cluster)[tag]["id"] for tag in wanted_voter_tags(group, cluster)]


def joined_ids(entry: Mapping[str, Any]) -> list[int]:
    """Return the voters of a group's log, as its replicas have last reported them."""
    return list(entry.get("joined", entry["founders"]))


def next_voter_ids(group: Topology, cluster: Mapping[str, Any], joined: Collection[int]) -> list[int]:
    """Return the wanted voters, but a new witness only when all instances vote.

    Beside an instance that cannot join, the witness would raise the quorum without allowing another failure.
    """
    wanted = wanted_voter_ids(group, cluster)
    missing = [node_id for node_id in wanted if node_id not in joined]
    only_grows = set(joined) <= set(wanted)  # Otherwise a voter would leave before the witness has replaced it.
    if only_grows and len(missing) > 1 and missing[-1] == wanted[-1] and witness_of(group, cluster):
        return wanted[:-1]
    return wanted


@dataclass(frozen=True, slots=True)
class Voters:
    """The nodes that vote on the commits of a database. They can differ from the wanted ones while a node is down."""

    tags: list[str]  # sorted. Voters that were removed from the cluster by force have no tag, and are not listed.
    quorum: int
    joining: list[str]  # the wanted voters that do not vote yet

    @property
    def has_failover(self) -> bool:
        """Whether a majority remains after the loss of any one voter."""
        return len(self.tags) > self.quorum

    def has_majority_without(self, away: Collection[str]) -> bool:
        return sum(tag not in away for tag in self.tags) >= self.quorum


def voters_of(record: Mapping[str, Any], entries: Mapping[str, Any]) -> Voters | None:
    """Return the voters of a strong database, or None for any other. `entries` is the table `cluster`."""
    if (sequence := sequence_of(record)) is None:
        return None
    _, topology_key = topology.KEY
    cluster = entries[topology_key]
    ids = joined_ids(entries[group_key(sequence.group_number)])
    tags = sorted(tag for tag, node in topology.nodes(cluster).items() if node["id"] in ids)
    missing_ids = set(next_voter_ids(Topology.of_record(record), cluster, ids)).difference(ids)
    joining = sorted(topology.tag_of(cluster, node_id) for node_id in missing_ids)
    return Voters(tags, topology.quorum(len(ids)), joining)
