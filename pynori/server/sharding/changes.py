"""Carries out operators' commands on sharded databases: creating them, adding shards, and resharding.

A *resharding* replaces some groups, the *sources*, by new groups that hold the same buckets between them. It is started
in three steps:

- `division`, `split`, `merge` or `bucket_move` describes it as a `Change`.
- `plan` chooses nodes with room for the new groups, and returns a `Plan`. Nothing has changed yet.
- `begin` proposes the plan to the cluster, whose leader then drives the copy and the switch.

The functions at the end read and write the `Sharding` field with which RavenDB's clients ask for a sharded database.
This module has nothing to do with the changes API, which is in `change_watchers.py`.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from pynori import limits
from pynori.cluster.commands.sharding import busy_error
from pynori.cluster.model import database_topology, records, sharding, strong, topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.hand_over import Terms
from pynori.cluster.model.records import Record
from pynori.cluster.model.shardable import CORRECTIONS, find_corrections
from pynori.cluster.model.sharding import ALL_BUCKETS, BUCKET_COUNT, Buckets, Shard, ShardMap
from pynori.cluster.state import ClusterState
from pynori.errors import (
    AlreadyExists,
    DatabaseLoadFailure,
    InvalidArgument,
    LimitExceeded,
    NamedDatabaseDoesNotExist,
    NotSupportedInSharding,
    OperationFailed,
)
from pynori.letters import to_lower
from pynori.runtime.system.rand import Rand, base64_id
from pynori.runtime.time.clock import Clock, wire_time
from pynori.server.databases.databases import CreatedDatabase, Databases
from pynori.server.sharding.definitions import check_loads, check_shardable
from pynori.server.sharding.room import NewShard, Room, estimate_sizes, survey
from pynori.sharding.resharding import Resharding
from pynori.sharding.shards import Network, Shards

# The field of `ShardedDatabase` that says when moves were last cancelled. The balancer pauses after that.
CANCELLED_AT: Final = "MoveCancelledAt"

Wanted = tuple[Buckets, Sequence[str]]  # the buckets of a new group, and the nodes that a client has named for it


@dataclass(frozen=True, slots=True)
class Change:
    """A resharding that somebody asks for."""

    name: str
    sources: Sequence[Shard]
    wanted: Sequence[Wanted]
    reason: str
    replication_factor: int = 0  # 0 means the highest replication factor among the sources.


@dataclass(frozen=True, slots=True)
class Plan:
    """A change with the nodes of its new shards. The lists are in the order of `change.wanted`."""

    change: Change
    members: Sequence[Sequence[str]]
    sizes: Sequence[int]  # the bytes that each instance is expected to take
    room: Room


class ShardChanges:
    """The changes that one node proposes. Belongs to one event loop."""

    def __init__(self, databases: Databases, state: ClusterState, network: Network, clock: Clock, rand: Rand) -> None:
        self._databases = databases
        self._state = state
        self._network = network
        self._clock = clock
        self._rand = rand

    # ------------------------------------------------------------ whole databases

    async def create(self, given: Record, replication_factor: int, has_kept_files: bool = False) -> CreatedDatabase:
        """Create a database from a record with `Sharding`, as RavenDB takes it. Raises AlreadyExists.

        A log starts empty, so shards that take over kept files get theirs afterwards, by a conversion.
        """
        requested = given["Sharding"]
        record = await self._databases.checked({**given, "Sharding": None, "Topology": None})
        strong.refuse_eventual_shards(record)
        name = record["DatabaseName"]
        self._state.records.check_creation()
        await self._state.found()
        await self._state.held_names.wait_for_creation(name)
        if self._state.records.has(name) or self._state.sharded.get(name):
            raise AlreadyExists(f"Database '{name}' already exists!")
        numbers, wanted, is_dynamic = _parse_shards(requested)
        factors = [Topology(shard).replication_factor for shard in requested["Shards"].values() if shard]
        ids = (base64_id(self._rand), base64_id(self._rand))
        full_record = records.new_record({**record, "Topology": {"DynamicNodesDistribution": is_dynamic}}, [], ids)
        check_shardable(full_record, find_corrections(full_record["Indexes"].values()))
        groups = await self._empty_groups(full_record, max(replication_factor, *factors, 1), wanted, ())
        groups = [{**group, "KeptOn": group["Members"]} for group in groups] if has_kept_files else _with_logs(groups)
        numbered = [{**group, "Number": number} for number, group in zip(numbers, groups, strict=True)]
        index = await self._state.sharded.create(record=full_record, groups=numbered)
        await self._wait_until_served(name, records.group_id(full_record), has_kept_files)
        return CreatedDatabase(index, name, self._state.sharded.find(name).shown_topology)

    async def _wait_until_served(self, name: str, database_id: str, has_kept_files: bool) -> None:
        """Wait for the instances of a new database. If one on this node cannot be opened, delete the database again."""
        shards = self._state.sharded.find(name).shards
        for shard in shards:
            await self._databases.until_made(shard.name)
            _, failure = self._databases.look_up(to_lower(shard.name))
            if failure is not None:
                # The next attempt may take over only the folders that this one has chosen.
                kept = {each.name: list(each.members) if has_kept_files else [] for each in shards}
                await self._state.sharded.propose(
                    "delete", name=name, hard=False, spared=[], keeps_permissions=True, group=database_id, complete=kept
                )
                raise DatabaseLoadFailure(f"{shard.title} cannot be opened: {failure}")
        if not self._state.sharded.find(name).is_disabled:
            await self._databases.made_elsewhere(*(shard.name for shard in shards))

    async def add_shard(self, name: str, replication_factor: int, nodes: Sequence[str], replaces_lost: bool) -> Shard:
        """Add an empty shard, which has no buckets or, with `replaces_lost`, those of lost shards."""
        shard_map = await self._map(name)
        if replaces_lost and not shard_map.lost:
            raise OperationFailed(f"database '{shard_map.name}' has lost no shard")
        record = self._state.records.shared(shard_map.record_name)
        wanted = [(shard_map.lost if replaces_lost else (), nodes)]
        factor = replication_factor or Topology.of_record(record).replication_factor
        groups = await self._empty_groups(record, factor, wanted, shard_map.shards)
        (group,) = _with_logs(groups)
        _, number = await self._state.sharded.propose("add_shard", database=name, group=group)
        shard = self._state.sharded.find(name).numbered(number)
        await self._databases.until_made(shard.name)
        await self._databases.made_elsewhere(shard.name)
        return shard

    # ------------------------------------------------------------ reshardings: a change, its plan, its beginning

    async def division(self, name: str, shard_count: int, replication_factor: int = 0) -> Change:
        """Return the change that divides all buckets evenly among new shards. It converts an unsharded database."""
        await self._databases.catch_up(name)
        _check_count(shard_count)
        if (shard_map := self._state.sharded.get(name)) is not None:
            sources = list(shard_map.all_shards())
        else:
            sources = [await self._as_only_shard(name)]
            await check_loads(self._state.records.shared(name), self._databases, self._state.node_tag)
        wanted = [(buckets, ()) for buckets in sharding.divide(ALL_BUCKETS, shard_count)]
        return Change(name, sources, wanted, f"into {shard_count} shards", replication_factor)

    async def split(self, name: str, number: int, parts: Sequence[Buckets] | int, why: str) -> Change:
        """Return the change that replaces a shard by several, which get these buckets or, for a number, equal parts."""
        source = (await self._map(name)).numbered(number)
        if isinstance(parts, int):
            _check_count(parts)
            parts = sharding.divide(source.buckets, parts)
        return Change(name, [source], [(buckets, ()) for buckets in parts], why)

    async def merge(self, name: str, numbers: Sequence[int]) -> Change:
        """Return the change that replaces some shards by one."""
        shard_map = await self._map(name)
        sources = [shard_map.numbered(number) for number in dict.fromkeys(numbers)]
        if len(sources) < 2:
            raise InvalidArgument("a merge needs at least two shards")
        wanted = [(sharding.union(source.buckets for source in sources), ())]
        reason = f"a merge of the shards {', '.join(str(source.number) for source in sources)}"
        return Change(name, sources, wanted, reason)

    async def bucket_move(self, name: str, buckets: Buckets, to_number: int) -> Change:
        """Return the change that gives buckets to a shard. The shards that change keep their nodes."""
        shard_map = await self._map(name)
        receiver = shard_map.numbered(to_number)
        donors = [
            shard
            for shard in shard_map.all_shards()
            if shard != receiver and sharding.intersection(shard.buckets, buckets)
        ]
        if not donors:
            raise OperationFailed(f"{receiver.title} already holds the buckets {sharding.describe(buckets)}")
        wanted = [(sharding.difference(shard.buckets, buckets), _nodes_of(shard)) for shard in donors]
        wanted.append((sharding.union([receiver.buckets, buckets]), _nodes_of(receiver)))
        reason = f"a move of the buckets {sharding.describe(buckets)} to shard {to_number}"
        return Change(name, [*donors, receiver], wanted, reason)

    async def plan(self, change: Change, nodes: Sequence[str] = ()) -> Plan:
        """Choose the nodes of the new shards without changing anything. Raises an error if the change is impossible.

        If `nodes` is given, only those nodes may get new shards.
        """
        name = change.name
        record = self._state.records.shared(change.sources[0].name)
        if record["Disabled"] or record.get(records.RESTORING_ON):
            raise OperationFailed(f"database '{name}' is disabled or being restored, so it cannot be resharded")
        shard_map = self._state.sharded.get(name)
        if shard_map is not None and shard_map.resharding is not None:
            raise busy_error(shard_map)
        if shard_map is not None and (waiting := [source for source in change.sources if source.awaits_log]):
            raise OperationFailed(f"{waiting[0].title} is being made strong. Wait for that.")
        replaced = {source.group_id for source in change.sources}
        staying = [] if shard_map is None else [shard for shard in shard_map.shards if shard.group_id not in replaced]
        factor = change.replication_factor or max(source.topology.replication_factor for source in change.sources)
        wanted = change.wanted
        allowed_nodes: Collection[str] | None = None
        if nodes:
            allowed_nodes = self._validate_nodes(nodes, factor)
            wanted = [(buckets, ()) for buckets, _ in wanted]
        elif records.is_encrypted(record):
            allowed_nodes = await self._nodes_with_key(name, [*change.sources, *staying])
        sizes = await estimate_sizes(self._network, change.sources, [buckets for buckets, _ in wanted])
        members, room = await self._place(name, factor, wanted, staying, sizes, allowed_nodes)
        return Plan(change, members, sizes, room)

    async def begin(self, plan: Plan, bytes_per_second: int) -> int:
        """Begin a resharding, and return its id."""
        change = plan.change
        record = self._state.records.shared(change.sources[0].name)
        corrections = {} if sharding.is_shard(record) else find_corrections(record["Indexes"].values())
        targets = await self._groups(record, [buckets for buckets, _ in change.wanted], plan.members)
        index, _ = await self._state.sharded.propose(
            "begin",
            database=change.name,
            sources=[source.group_id for source in change.sources],
            targets=_with_logs(targets),
            bytes_per_second=bytes_per_second,
            at=wire_time(self._clock.now()),
            reason=change.reason,
            **({CORRECTIONS: corrections} if corrections else {}),
        )
        return index

    async def cancel(self, name: str) -> None:
        """End the resharding or the moves of shards that are under way, and delete what they have copied."""
        shard_map = await self._map(name)
        now = wire_time(self._clock.now())
        if shard_map.resharding is None and (_awaiting_shards(shard_map) or _unfinished_moves(shard_map)):
            await self._state.records.update(
                shard_map.record_name, lambda record: record[sharding.SHARDED_DATABASE].update({CANCELLED_AT: now})
            )
            for group in _awaiting_shards(await self._map(name)):
                await self._state.records.change_topology(group, database_topology.without_awaited_moves)
            for group, node in _unfinished_moves(await self._map(name)):  # An awaited move may just have begun.
                await self._databases.remove_instances(group, [node], Terms(keeps_files=False))
            return
        id = _running_resharding(shard_map)["Id"]
        shards = Shards(self._network, shard_map.name)
        await Resharding(shards, id, self._state.sharded.propose, lambda: now).cancel("Cancelled")

    async def set_rate(self, name: str, bytes_per_second: int) -> None:
        """Change the rate limit of the resharding that is under way. 0 means none."""
        shard_map = await self._map(name)
        id = _running_resharding(shard_map)["Id"]

        def change(record: Record) -> None:
            resharding = record[sharding.SHARDED_DATABASE]["Resharding"]
            if resharding is not None and resharding["Id"] == id:
                resharding["BytesPerSecond"] = bytes_per_second

        await self._state.records.update(shard_map.record_name, change)

    # ------------------------------------------------------------ helpers

    def _validate_nodes(self, nodes: Sequence[str], factor: int) -> set[str]:
        """Return the nodes that an operator has named for new shards. Raises InvalidArgument."""
        named = set(nodes)
        if unknown := named - topology.nodes(self._state.topology).keys():
            raise InvalidArgument(f"node '{min(unknown)}' is not in the cluster, so it cannot hold a shard")
        if len(named) < factor:
            raise InvalidArgument(f"the replication factor {factor} needs at least {factor} nodes, got {len(named)}")
        return named

    async def _nodes_with_key(self, name: str, shards: Sequence[Shard]) -> set[str]:
        """Return the nodes for new shards of an encrypted database. Its key goes only where an operator has sent it."""
        key_survey = await self._databases.keys.survey(name)
        key_holders = {tag for tag in self._state.sharded.open_nodes(name) if key_survey.get(tag)}
        return key_holders | {tag for shard in shards for tag in shard.topology.instances}

    async def _map(self, name: str) -> ShardMap:
        await self._databases.catch_up(name)
        return self._state.sharded.find(name)

    async def _as_only_shard(self, name: str) -> Shard:
        """Describe an unsharded database as the source of its conversion. Raises why it cannot be converted."""
        record = None if sharding.SEPARATOR in name else self._state.records.get(name)
        if record is None:
            raise NamedDatabaseDoesNotExist(name)
        strong.refuse_eventual_shards(record)
        check_shardable(record, find_corrections(record["Indexes"].values()))
        group_topology = Topology.of_record(record)
        state = sharding.State.SERVING
        return Shard(
            record["DatabaseName"], sharding.ORIGINAL, group_topology.group_id, ALL_BUCKETS, state, group_topology
        )

    async def _place(
        self,
        name: str,
        factor: int,
        wanted: Sequence[Wanted],
        staying: Sequence[Shard],
        sizes: Sequence[int],
        among: Collection[str] | None = None,
    ) -> tuple[list[list[str]], Room]:
        """Choose the nodes of new groups, and return them together with the room that the nodes have now.

        `sizes` are the groups' expected sizes in bytes, and `staying` are the shards that are not replaced. `among`
        restricts the choice of nodes.
        """
        nodes = topology.nodes(self._state.topology)
        open_nodes = self._state.sharded.open_nodes(name)
        # Use all nodes if the open ones are too few for the replication factor.
        preferred = among or (open_nodes if len(open_nodes) >= factor else nodes)
        tags = {*preferred, *(tag for _, named in wanted for tag in named if tag in nodes)}
        needs_no_survey = all(named for _, named in wanted) and not any(sizes)
        room = Room(dict.fromkeys(tags)) if needs_no_survey else await survey(self._network, tags)
        factor = min(factor, len(tags))
        staying_nodes = [shard.topology.instances for shard in staying]

        def choose(position: int, roomy: Sequence[str], placed: Sequence[Sequence[str]]) -> list[str]:
            _, named = wanted[position]
            return self._state.sharded.place(factor, [named], [*staying_nodes, *placed], roomy, room.unfit)[0]

        shards = [
            NewShard(size_bytes, min(len(named), len(tags)) or factor, named)
            for (_, named), size_bytes in zip(wanted, sizes, strict=True)
        ]
        return room.place(shards, choose), room

    async def _empty_groups(
        self, record: Mapping[str, Any], factor: int, wanted: Sequence[Wanted], staying: Sequence[Shard]
    ) -> list[dict[str, Any]]:
        """Place new groups that start empty, and return them as `_groups` does."""
        placed, _ = await self._place(record["DatabaseName"], factor, wanted, staying, [0] * len(wanted))
        return await self._groups(record, [buckets for buckets, _ in wanted], placed)

    async def _groups(
        self, record: Mapping[str, Any], parts: Sequence[Buckets], placed: Sequence[Sequence[str]]
    ) -> list[dict[str, Any]]:
        """Return new groups as the cluster's commands take them. The nodes of an encrypted database get its key."""
        if records.is_encrypted(record):
            database_topology.check_stays(Topology.of_record(record))
            name = sharding.plain_name(record["DatabaseName"])
            keys = self._databases.keys
            key_survey = await keys.survey(name)
            holders = [tag for tag, check in key_survey.items() if check][:1]
            await keys.supply(name, sorted({*holders, *(tag for members in placed for tag in members)}), key_survey)
        return [
            {"Buckets": buckets, "Members": members, "Id": base64_id(self._rand)}
            for buckets, members in zip(parts, placed, strict=True)
        ]


def _with_logs(groups: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Give a log to those new groups that have several copies."""
    return [{**group, "IsStrong": True} if len(group["Members"]) > 1 else group for group in groups]


def _nodes_of(shard: Shard) -> Sequence[str]:
    """Return the nodes for a shard's successor. Those in rehab count, or the replication factor would drop."""
    return shard.topology.complete_copies[: shard.topology.replication_factor]


def _awaiting_shards(shard_map: ShardMap) -> list[str]:
    """Return the names of the shards that are getting their log for a move."""
    return [shard.name for shard in shard_map.shards if database_topology.awaited_moves(shard.topology)]


def _unfinished_moves(shard_map: ShardMap) -> list[tuple[str, str]]:
    """Return the name and the new node of each shard that is being copied for a move."""
    return [
        (shard.name, node)
        for shard in shard_map.shards
        for node in shard.topology.moves.values()
        if node in shard.topology.promotables
    ]


def _running_resharding(shard_map: ShardMap) -> Mapping[str, Any]:
    if shard_map.resharding is None:
        raise OperationFailed(f"database '{shard_map.name}' is not being resharded")
    return shard_map.resharding


def _check_count(shard_count: int) -> None:
    if not 1 <= shard_count <= limits.DATABASE_SHARDS_MAX:
        raise LimitExceeded(
            f"a database can have 1 to {limits.DATABASE_SHARDS_MAX} shards (DATABASE_SHARDS_MAX), got {shard_count}"
        )


# ---------------------------------------------------------------- RavenDB's form of a new sharded database


def asks_for_shards(record: Mapping[str, Any]) -> bool:
    asked = record.get("Sharding")
    return isinstance(asked, dict) and bool(asked.get("Shards"))


def with_default_shards(record: Record, shard_count: int) -> Record:
    """Return a client's record with so many shards, unless it names shards or nodes itself."""
    if not shard_count or asks_for_shards(record) or Topology.of_record(record).members:
        return record
    return {**record, "Sharding": {"Shards": {str(number): record.get("Topology") for number in range(shard_count)}}}


def with_shards(record: Record, shards: Sequence[Mapping[str, Any]]) -> Record:
    """Return a client's record with these shards, each with Number, Buckets and Members, in the place of its own."""
    ranges = sorted((start, shard["Number"]) for shard in shards for start, _ in shard["Buckets"])
    sharding_field = {
        "Shards": {str(shard["Number"]): {"Members": shard["Members"]} for shard in shards},
        "BucketRanges": [{"BucketRangeStart": start, "ShardNumber": number} for start, number in ranges],
    }
    return {**record, "Sharding": sharding_field}


def _parse_shards(requested: Mapping[str, Any]) -> tuple[list[int], list[Wanted], bool]:
    """Validate a client's `Sharding`, and return the shard numbers, their buckets and nodes, and a flag.

    The flag says whether any shard asks for dynamic distribution, in which the cluster replaces lost instances.
    """
    if requested.get("Prefixed"):
        raise NotSupportedInSharding("sharding by prefix is not supported. Use '$' in ids to keep documents together.")
    shards = requested["Shards"]
    is_table = isinstance(shards, dict) and all(isinstance(value, dict | None) for value in shards.values())
    if not is_table or not all(key.isascii() and key.isdecimal() and len(key) <= 6 for key in shards):
        raise InvalidArgument("'Shards' of 'Sharding' must be an object with a topology under the number of each shard")
    _check_count(len(shards))
    topologies = {int(key): Topology(value or {}) for key, value in shards.items()}
    if len(topologies) != len(shards):
        raise InvalidArgument("'Shards' of 'Sharding' must name each number once")
    for shard_topology in topologies.values():
        database_topology.check_shard_factor(shard_topology)
    numbers = sorted(topologies)
    if requested.get("BucketRanges"):
        parts = _parse_bucket_ranges(requested["BucketRanges"], numbers)
    else:
        parts = sharding.divide(ALL_BUCKETS, len(numbers))
    wanted = [
        (part, database_topology.named_members(topologies[number])) for number, part in zip(numbers, parts, strict=True)
    ]
    return numbers, list(wanted), any(shard_topology.is_dynamic for shard_topology in topologies.values())


def _parse_bucket_ranges(ranges: Any, numbers: Sequence[int]) -> list[Buckets]:
    """Validate a client's `BucketRanges`, and return the buckets of each shard in the order of `numbers`."""
    try:
        starts = [entry["BucketRangeStart"] for entry in ranges]
        owners = [entry["ShardNumber"] for entry in ranges]
    except TypeError, KeyError:
        starts, owners = [], []
    are_numbers = all(type(value) is int for value in (*starts, *owners))
    is_ascending = are_numbers and starts[:1] == [0] and starts == sorted(set(starts)) and starts[-1] < BUCKET_COUNT
    if not is_ascending or not set(owners) <= set(numbers):
        raise InvalidArgument(
            f"'BucketRanges' must have ascending 'BucketRangeStart' from 0 to below {BUCKET_COUNT}, "
            "each with the 'ShardNumber' of a shard"
        )
    spans = list(zip(owners, starts, [*starts[1:], BUCKET_COUNT], strict=True))
    return [sharding.union([[(start, end) for owner, start, end in spans if owner == number]]) for number in numbers]
