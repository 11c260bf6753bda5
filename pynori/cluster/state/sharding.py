"""The sharded databases of the cluster: their maps as this node knows them, and the commands that change them."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import Any

from pynori.cluster.consensus.store import Changed
from pynori.cluster.model import database_topology, sharding, topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record
from pynori.cluster.model.sharding import ShardMap
from pynori.cluster.state.replica import Replica
from pynori.errors import NamedDatabaseDoesNotExist, OperationFailed
from pynori.letters import to_lower

EMPTIED = "EmptiedNodes"  # in `ShardedDatabase`: the raft ids of the nodes that an operator has emptied

RETIREMENT_S = 20.0  # several times as long as a retired group stays when all nodes are up
LOOK_S = 0.1


class ShardedDatabases:
    """The maps of all sharded databases. A name may be spelt in any case."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        # By the lower-case name of each database, and of each of its groups. This object stays, and others may keep it.
        self.maps: dict[str, ShardMap] = {}
        self._read(set(map(sharding.plain_name, replica.tables["records"])))

    def changed(self, changed: Changed) -> None:
        """Rebuild the maps of the databases whose records have changed. This runs before all other listeners."""
        records = self._replica.tables["records"]
        keys = [key for table, key in changed if table == "records"]
        affected = [key for key in keys if key in self.maps or sharding.is_shard(records.get(key) or {})]
        if affected:
            self._read(set(map(sharding.plain_name, affected)))

    def _read(self, databases: set[str]) -> None:
        """Rebuild the maps of these databases, given by their plain names in lower case, from their records."""
        for key in [key for key in self.maps if sharding.plain_name(key) in databases]:
            del self.maps[key]
        groups: dict[str, dict[str, Record]] = {}
        for key, record in self._replica.tables["records"].items():
            if sharding.plain_name(key) in databases and sharding.is_shard(record):
                groups.setdefault(sharding.plain_name(key), {})[key] = record
        for database, records in groups.items():
            self.maps |= dict.fromkeys((database, *records), ShardMap(list(records.values())))

    # ------------------------------------------------------------ reading

    def get(self, name: str) -> ShardMap | None:
        """Return the map of the sharded database with this plain name. The name of a shard gives None."""
        return None if sharding.SEPARATOR in name else self.maps.get(to_lower(name))

    def find(self, name: str) -> ShardMap:
        """Return the map of a database that a request names. Raises NamedDatabaseDoesNotExist, OperationFailed."""
        if (shard_map := self.get(name)) is not None:
            return shard_map
        if to_lower(name) in self._replica.tables["records"]:
            raise OperationFailed(f"database '{name}' is not sharded")
        raise NamedDatabaseDoesNotExist(name)

    def last_resharding(self, name: str) -> Mapping[str, Any] | None:
        """Return the last resharding of a database that has ended, which may be a conversion that was cancelled."""
        shard_map = self.get(name)
        kept = self._replica.tables["cluster"].get(sharding.KEPT_SHARDS + to_lower(name), {})
        return (kept if shard_map is None else shard_map.settings).get("LastResharding")

    def all(self) -> list[ShardMap]:
        return [shard_map for key, shard_map in self.maps.items() if sharding.SEPARATOR not in key]

    def record_name(self, name: str) -> str:
        """Return the name of a record that has the definitions of a database, whether it is sharded or not."""
        shard_map = self.get(name)
        return name if shard_map is None else shard_map.record_name

    def place(
        self,
        factor: int,
        named_nodes: Sequence[Sequence[str]],
        staying: Sequence[Sequence[str]],
        among: Collection[str] | None = None,
        unfit: Collection[str] = (),
    ) -> list[list[str]]:
        """Choose the nodes of new groups, and return the members of each.

        `named_nodes` has one entry for each new group: its nodes, or nothing to have `factor` nodes chosen. Those are
        the nodes with the fewest other shards, and then those with the fewest databases. `staying` has the members of
        each other shard. Only nodes in `among` are chosen, if it is given. `unfit` nodes are chosen last, like
        unreachable ones.
        """
        replica = self._replica
        loads = {tag: 0 for tag in topology.nodes(replica.topology) if among is None or tag in among}
        for record in replica.tables["records"].values():
            for tag in loads.keys() & Topology.of_record(record).instances:
                loads[tag] += 1
        candidates = sorted(loads, key=lambda tag: (loads[tag], tag != replica.node_tag))
        away = {*replica.away(), *unfit}
        topologies = [database_topology.new(nodes, ("", ""), False) for nodes in staying]
        placed = []
        for named in named_nodes:
            members = database_topology.place(0 if named else factor, named, candidates, away, topologies)
            if not named:
                members.sort(key=lambda tag: tag in away)  # the first one gets the documents, and serves
            topologies.append(database_topology.new(members, ("", ""), False))
            placed.append(members)
        return placed

    def kept_shards(self, name: str) -> list[dict[str, Any]]:
        """Return the shards of the last database of a name, if its deletion has kept the files."""
        kept = self._replica.tables["cluster"].get(sharding.KEPT_SHARDS + to_lower(name))
        return list(kept["Shards"]) if kept else []

    def open_nodes(self, name: str) -> list[str]:
        """Return the nodes that may get further instances of a database's shards."""
        cluster_topology = self._replica.topology
        shard_map = self.maps.get(to_lower(name))
        drained = topology.drained(cluster_topology)
        emptied = () if shard_map is None else shard_map.settings.get(EMPTIED, ())
        return [
            tag
            for tag, node in topology.nodes(cluster_topology).items()
            if tag not in drained and node["id"] not in emptied
        ]

    async def wait_for_retirement(self, name: str) -> None:
        """Return when a database has no retired groups, or after the time for which they usually stay."""
        with suppress(TimeoutError):
            async with asyncio.timeout(RETIREMENT_S):
                while (shard_map := self.get(name)) is not None and shard_map.retired:
                    await asyncio.sleep(LOOK_S)

    # ------------------------------------------------------------ changing

    async def create(self, **fields: Any) -> int:
        """Propose the command `create`, and return its raft index."""
        index, _ = await self._replica.driver.propose("sharding.create", fields)
        return index

    async def propose(self, command: str, **fields: Any) -> tuple[int, Any]:
        """Propose a command of `cluster/commands/sharding.py`, and return its raft index and its result."""
        return await self._replica.driver.propose(f"sharding.{command}", fields)
