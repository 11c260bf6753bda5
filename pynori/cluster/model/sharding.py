"""Sharded databases in the cluster's state: the names and buckets of their shards, and the map from buckets to shards.

Each document id hashes to a *bucket*, and each shard owns ranges of buckets. A shard is an ordinary database *group* (a
database with its instances) with a record of its own, named like `shop$0`. During a resharding, a database also has
groups that do not serve: the *targets* that are being filled, and afterwards the *retired* sources that they have
replaced.

Two fields mark a group's record. `Shard` has the group's number, its buckets, which never change, and its state.
`ShardedDatabase` is the same in all groups of the database, as are the definitions: a command that changes them in one
record changes them in all (`View.put_record`).

The map is not stored. `ShardMap` derives it from the records of the groups.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import pairwise
from typing import Any, Final

from pynori_core.documents import id_bucket

from pynori.cluster.model import database_topology
from pynori.cluster.model.database_topology import Topology
from pynori.errors import InvalidArgument, ShardUnavailable
from pynori.letters import to_lower
from pynori.runtime.reporting.commands import format_command
from pynori.runtime.sharding.buckets import BUCKET_COUNT as BUCKET_COUNT
from pynori.runtime.sharding.buckets import Buckets as Buckets
from pynori.runtime.sharding.buckets import bitmap as bitmap
from pynori.runtime.sharding.shard_names import SEPARATOR as SEPARATOR

SHARD: Final = "Shard"
SHARDED_DATABASE: Final = "ShardedDatabase"
SEQUENCE: Final = "StrongSequence"  # the field that makes a group strong (`strong.py`)
SEQUENCE_END: Final = "StrongEnd"
CONVERSION: Final = "StrongConversion"
LAST_CONDITION: Final = "shard_condition/"  # before the id of a group, in the table `cluster`
KEPT_SHARDS: Final = "kept_shards/"  # before the name of a database, in the table `cluster`
REPLACED: Final = "the database has been replaced by new shards"  # why a retired group ends its connections
ORIGINAL: Final = -1  # the number of the group of a database that is being converted; it keeps the plain name

# The fields in which the records of one database's groups may differ.
OWN_FIELDS: Final = frozenset(
    ("DatabaseName", "Etag", "Topology", "RollingIndexes", SHARD, SEQUENCE, SEQUENCE_END, CONVERSION)
)

ALL_BUCKETS: Final[Buckets] = ((0, BUCKET_COUNT),)


class State(StrEnum):
    """What a group does for its database."""

    FILLING = "Filling"  # a resharding copies documents into it, and clients do not see it
    SERVING = "Serving"
    FENCED = "Fenced"  # it holds requests back until the resharding switches to its successors, or gives up
    RETIRED = "Retired"  # its successors serve; each of its instances is deleted when they have all that it has


_CURRENT_STATES: Final = (State.SERVING, State.FENCED)


@dataclass(frozen=True, slots=True)
class Shard:
    """One group of a sharded database, as of one moment of the cluster's state."""

    name: str
    number: int
    group_id: str
    buckets: Buckets
    state: State
    topology: Topology
    lineage: tuple[str, ...] = ()  # see `lineage.py`
    has_log: bool = False  # Its members agree on each commit. A shard with one copy needs none.
    # These follow from the other fields. They are not properties, because every request reads them.
    members: Sequence[str] = field(init=False, compare=False)  # the nodes that serve it, the preferred one first
    stamp: int = field(init=False, compare=False)  # the raft index of the last change of its topology
    is_current: bool = field(init=False, compare=False)  # requests are routed to it, because it is serving or fenced

    def __post_init__(self) -> None:
        object.__setattr__(self, "members", self.topology.members)
        object.__setattr__(self, "stamp", self.topology.stamp)
        object.__setattr__(self, "is_current", self.state in _CURRENT_STATES)

    @classmethod
    def of(cls, record: Mapping[str, Any]) -> Shard:
        shard_field = record[SHARD]
        topology = Topology.of_record(record)
        buckets = tuple((start, end) for start, end in shard_field["Buckets"])
        lineage = tuple(shard_field.get("Lineage", ()))
        state = State(shard_field["State"])
        name = record["DatabaseName"]
        has_log = record.get(SEQUENCE) is not None
        return cls(name, shard_field["Number"], topology.group_id, buckets, state, topology, lineage, has_log)

    @property
    def awaits_log(self) -> bool:
        """Whether it has several copies that do not agree on commits yet, as over kept files. It cannot serve then."""
        return not self.has_log and len(self.topology.instances) > 1

    @property
    def is_first(self) -> bool:
        """Whether it has the first bucket. That shard does the work that only one may do."""
        return contains(self.buckets, 0)

    @property
    def title(self) -> str:
        """The shard as messages name it."""
        if self.number == ORIGINAL:
            return f"the unsharded copy of database '{self.name}'"
        return f"shard {self.number} of database '{plain_name(self.name)}'"


class _Ranges:
    """An index that finds the groups which have any of some buckets. No two of the groups may share a bucket."""

    def __init__(self, groups: Iterable[Shard]) -> None:
        ranges = ((start, end, group) for group in groups for start, end in group.buckets)
        # Each range is (start, end, group), and its end is exclusive.
        self._ranges = sorted(ranges, key=lambda range: range[0])

    def groups_with(self, buckets: Buckets) -> list[Shard]:
        groups: dict[int, Shard] = {}
        for start, end in buckets:
            first = bisect_right(self._ranges, start, key=lambda range: range[1])
            last = bisect_left(self._ranges, end, key=lambda range: range[0])
            groups.update((group.number, group) for _, _, group in self._ranges[first:last])
        return [groups[number] for number in sorted(groups)]


class ShardMap:
    """The groups of one sharded database, and which of them holds each bucket. Immutable."""

    __slots__ = (
        "_filling",
        "_serving",
        "groups",
        "id",
        "is_disabled",
        "lost",
        "name",
        "owner_numbers",
        "owners",
        "settings",
        "shards",
        "starts",
    )

    def __init__(self, records: Sequence[Mapping[str, Any]]) -> None:
        self.settings: Mapping[str, Any] = records[0][SHARDED_DATABASE]
        self.name: str = self.settings["Name"]
        self.id: str = self.settings["Id"]
        self.is_disabled = bool(records[0]["Disabled"])
        self.groups = tuple(sorted(map(Shard.of, records), key=lambda group: group.number))
        self.shards = tuple(group for group in self.groups if group.is_current)
        # The buckets of shards whose last node was removed by force.
        self.lost = difference(ALL_BUCKETS, union(shard.buckets for shard in self.shards))
        ranges: list[tuple[int, Shard | None]] = [(start, shard) for shard in self.shards for start, _ in shard.buckets]
        ranges += [(start, None) for start, _ in self.lost]
        ranges.sort(key=lambda range: range[0])
        self.starts = [start for start, _ in ranges]  # the first bucket of each range
        self.owners = [owner for _, owner in ranges]  # None for a range that is lost
        self.owner_numbers = [None if owner is None else owner.number for owner in self.owners]
        self._serving = _Ranges(self.shards)
        self._filling = _Ranges(self.targets)

    @property
    def resharding(self) -> Mapping[str, Any] | None:
        """The resharding that is under way: Id, Sources, BytesPerSecond, StartedAt and Reason."""
        resharding: Mapping[str, Any] | None = self.settings["Resharding"]
        return resharding

    @property
    def resharding_id(self) -> int | None:
        return None if self.resharding is None else int(self.resharding["Id"])

    @property
    def sources(self) -> list[Shard]:
        """The shards that the resharding replaces."""
        numbers = () if self.resharding is None else set(self.resharding["Sources"])
        return [shard for shard in self.shards if shard.number in numbers]

    @property
    def targets(self) -> list[Shard]:
        """The groups that the resharding fills."""
        return [group for group in self.groups if group.state is State.FILLING]

    @property
    def record_name(self) -> str:
        """The name of a group whose record has the database's definitions."""
        return (self.shards or self.groups)[0].name

    @property
    def topology_index(self) -> int:
        """The raft index of the last change of the nodes that serve the database."""
        return max((shard.stamp for shard in self.shards), default=0)

    def shards_with(self, buckets: Buckets) -> list[Shard]:
        """Return the shards that hold any of some buckets."""
        return self._serving.groups_with(buckets)

    def targets_with(self, buckets: Buckets) -> list[Shard]:
        """Return the targets of the resharding that get any of some buckets."""
        return self._filling.groups_with(buckets)

    def owner(self, bucket: int) -> Shard:
        """Return the shard that holds a bucket. Raises ShardUnavailable if that shard is lost."""
        shard = self.owners[bisect_right(self.starts, bucket) - 1]
        if shard is None:
            raise self.loss_error()
        return shard

    def shard_of(self, id: str) -> Shard:
        """Return the shard that holds a document. Raises as `owner`."""
        return self.owner(id_bucket(id))

    def all_shards(self) -> Sequence[Shard]:
        """Return the shards, for a request that needs all documents. Raises ShardUnavailable if one is lost."""
        if self.lost:
            raise self.loss_error()
        return self.shards

    def numbered(self, number: int) -> Shard:
        """Return the shard of a number. Raises InvalidArgument."""
        for shard in self.shards:
            if shard.number == number:
                return shard
        numbers = ", ".join(str(shard.number) for shard in self.shards)
        raise InvalidArgument(f"database '{self.name}' has no shard {number}. Its shards are {numbers}.")

    @property
    def replication_factor(self) -> int:
        """The lowest of its shards' replication factors."""
        return min((shard.topology.replication_factor for shard in self.shards), default=0)

    @property
    def shown_topology(self) -> Topology:
        """The topology that clients see: the nodes that orchestrate the database's requests."""
        like = (self.shards or self.groups)[0].topology
        factor = self.replication_factor
        return database_topology.of_orchestrators(like, self.nodes(), self.id, factor, self.topology_index)

    @property
    def retired(self) -> list[Shard]:
        """The groups that have been replaced, and still have instances."""
        return [group for group in self.groups if group.state is State.RETIRED]

    def group(self, name: str) -> Shard | None:
        """Return the group of a name, in any state."""
        return next((group for group in self.groups if to_lower(group.name) == to_lower(name)), None)

    def nodes(self) -> list[str]:
        """Return the nodes to which clients are sent. Those on which a shard prefers its instance come first."""
        preferred = {tag for shard in self.shards for tag in shard.members[:1]}
        members = {tag for shard in self.shards for tag in shard.members}
        return sorted(members, key=lambda tag: (tag not in preferred, len(tag), tag))

    @property
    def replacement_command(self) -> str:
        """The command that gives the buckets of lost shards to a new, empty one."""
        return format_command("database shard add", self.name, replace_lost=True)

    def loss_error(self) -> ShardUnavailable:
        return ShardUnavailable(
            f"the shard of database '{self.name}' with the buckets {describe(self.lost)} was lost with its last node. "
            f"Restore a backup, or give its documents up with: {self.replacement_command}"
        )


# ---------------------------------------------------------------- names and records


def plain_name(name: str) -> str:
    """Return the name of the database to which a group belongs: `shop` for both `shop$0` and `shop`."""
    return name.partition(SEPARATOR)[0]


def group_name(database: str, number: int) -> str:
    return database if number == ORIGINAL else f"{database}{SEPARATOR}{number}"


def is_shard(record: Mapping[str, Any]) -> bool:
    """Return whether a record is that of a group of a sharded database.

    A stored record may have unknown fields as clients sent them, so the name of a field alone proves nothing.
    """
    shared = record.get(SHARDED_DATABASE)
    return isinstance(shared, dict) and "Resharding" in shared and isinstance(record.get(SHARD), dict)


def is_numbered(record: Mapping[str, Any]) -> bool:
    """Return whether a record is that of a shard, and not of an unsharded database, even one that is being divided."""
    return is_shard(record) and record[SHARD]["Number"] != ORIGINAL


def state_of(record: Mapping[str, Any]) -> State:
    """Return the state of a group. An unsharded database always serves."""
    return State(record[SHARD]["State"]) if is_shard(record) else State.SERVING


def shared_fields(record: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in record.items() if name not in OWN_FIELDS}


def own_fields(record: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in record.items() if name in OWN_FIELDS}


def without_sharding(record: Mapping[str, Any]) -> dict[str, Any]:
    """Return a record without the fields that make it a shard's."""
    return {name: value for name, value in record.items() if name not in (SHARD, SHARDED_DATABASE)}


# ---------------------------------------------------------------- sets of buckets


def count(buckets: Buckets) -> int:
    return sum(end - start for start, end in buckets)


def contains(buckets: Buckets, bucket: int) -> bool:
    return any(start <= bucket < end for start, end in buckets)


def union(sets: Iterable[Iterable[Sequence[int]]]) -> Buckets:
    """Merge several sets of buckets into sorted ranges that neither overlap nor touch."""
    joined: list[tuple[int, int]] = []
    for start, end in sorted((start, end) for buckets in sets for start, end in buckets if start < end):
        if joined and start <= joined[-1][1]:
            joined[-1] = (joined[-1][0], max(end, joined[-1][1]))
        else:
            joined.append((start, end))
    return tuple(joined)


def intersection(left: Buckets, right: Buckets) -> Buckets:
    return union([[(max(start, low), min(end, high)) for start, end in left for low, high in right]])


def difference(buckets: Buckets, removed: Buckets) -> Buckets:
    """Return the buckets that are not in `removed`."""
    # Taken in pairs, these bounds are the gaps between the removed ranges.
    ends = [0, *(bound for range in removed for bound in range), BUCKET_COUNT]
    return intersection(buckets, tuple(zip(ends[::2], ends[1::2], strict=True)))


def divide(buckets: Buckets, part_count: int) -> list[Buckets]:
    """Return consecutive parts of equal size. The last one takes the remainder, as in RavenDB."""
    size = count(buckets) // part_count
    if not size:
        raise InvalidArgument(f"{count(buckets)} buckets cannot be divided among {part_count} shards")
    return cut(buckets, [_nth(buckets, size * part) for part in range(1, part_count)])


def cut(buckets: Buckets, bounds: Sequence[int]) -> list[Buckets]:
    """Split a set of buckets at the ascending bucket numbers in `bounds`, and return the parts."""
    ends = [0, *bounds, BUCKET_COUNT]
    return [intersection(buckets, (range,)) for range in pairwise(ends)]


def _nth(buckets: Buckets, position: int) -> int:
    """Return the bucket at a position within a set, counted from 0."""
    for start, end in buckets:
        if position < end - start:
            return start + position
        position -= end - start
    raise AssertionError("the position is within the set")


def describe(buckets: Buckets) -> str:
    """Return a set of buckets as people read it, with both ends of each range included."""
    return ", ".join(f"{start}-{end - 1}" for start, end in buckets) or "none"
