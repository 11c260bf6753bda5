"""The records of all databases of the cluster: their settings and definitions, and which nodes have an instance."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any
from weakref import WeakValueDictionary

from pynori import limits
from pynori.cluster.commands import kept_files
from pynori.cluster.model import database_topology, records, sharding, strong, topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.hand_over import Delete, Terms
from pynori.cluster.model.records import Record
from pynori.cluster.model.sharding import is_shard
from pynori.cluster.state.held_names import HeldNames
from pynori.cluster.state.replica import Replica
from pynori.errors import OperationFailed, RaftConcurrency
from pynori.letters import to_lower
from pynori.runtime.system.rand import Rand, base64_id


class DatabaseRecords:
    """Reads and changes the records. (`server.databases` manages the databases that are open on this node.)

    Names are case-insensitive. A method that takes the name of a missing database raises DatabaseDoesNotExist, unless
    it says otherwise.
    """

    def __init__(self, replica: Replica, rand: Rand) -> None:
        self._replica = replica
        self._rand = rand
        # A lock for each record, so that this node's updates do not conflict and have to be repeated. A lock disappears
        # when nobody uses it.
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._topologies: dict[str, Topology] = {}  # as last read, by lower-case name
        self._creation_checks: list[Callable[[], None]] = []

    def register_creation_check(self, check: Callable[[], None]) -> None:
        """Add a function that raises while this node must create no database."""
        self._creation_checks.append(check)

    def check_creation(self) -> None:
        """Raise the error of a registered check if this node must create no database now."""
        for check in self._creation_checks:
            check()

    # ------------------------------------------------------------ reading

    def names(self) -> list[str]:
        """Names of all databases as they were first spelt, in order."""
        spellings = (str(record["DatabaseName"]) for record in self._replica.tables["records"].values())
        return sorted(spellings, key=to_lower)

    def has(self, name: str) -> bool:
        """Whether there is such a database."""
        return to_lower(name) in self._replica.tables["records"]

    def get(self, name: str) -> Record | None:
        """The complete record, a copy that the caller may change; None when there is no such database."""
        return records.complete(self._replica.record(name)) if self.has(name) else None

    def shared(self, name: str) -> Record:
        """Return the stored record itself, which saves a copy. The caller must not change it."""
        return self._replica.record(name)

    async def read_latest(self, name: str) -> Record | None:
        """Return `shared` after a read barrier, or None if there is no such database then."""
        await self._replica.driver.read_barrier()
        return self.shared(name) if self.has(name) else None

    def is_encrypted(self, name: str) -> bool:
        return records.is_encrypted(self._replica.record(name))

    def is_disabled(self, name: str) -> bool:
        return bool(self._replica.record(name)["Disabled"])

    def restoring_on(self, name: str) -> str | None:
        """The node that is restoring a database; None also when there is no such database."""
        return self._replica.record(name).get(records.RESTORING_ON) if self.has(name) else None

    def topology(self, name: str) -> Topology:
        """Return the topology of a database. It is read once for each change, so requests may ask for it."""
        record = self._replica.record(name)
        cached = self._topologies.get(to_lower(name))
        if cached is None or not cached.is_read_from(record):
            cached = self._topologies[to_lower(name)] = Topology.of_record(record)
            self._forget_deleted()
        return cached

    def _forget_deleted(self) -> None:
        """Keep no more topologies than there are databases."""
        stored = self._replica.tables["records"]
        if len(self._topologies) > len(stored):
            self._topologies = {key: cached for key, cached in self._topologies.copy().items() if key in stored}

    def instances(self, name: str) -> list[str]:
        """The nodes that have an instance of the database."""
        return self.topology(name).instances

    def is_here(self, name: str) -> bool:
        """Whether this node has an instance of the database."""
        return self._replica.node_tag in self.instances(name)

    def group_id(self, name: str) -> str:
        """Return the id of a database's group, which tells it from an earlier or later database of the same name."""
        return records.group_id(self._replica.record(name))

    def has_group(self, name: str, group: str) -> bool:
        """Return whether a name still belongs to the database of this group."""
        return self.has(name) and self.group_id(name) == group

    def voters(self, name: str) -> strong.Voters | None:
        """Return the voters of a strong database, or None if no strong database has this name."""
        tables = self._replica.tables
        return strong.voters_of(tables["records"].get(to_lower(name), {}), tables["cluster"])

    def topologies(self) -> dict[str, Topology]:
        """The topologies of all groups that are neither disabled nor retired, by lower-case name; not to be changed."""
        return {
            key: self.topology(key)
            for key, record in self._replica.tables["records"].items()
            if not record["Disabled"] and sharding.state_of(record) is not sharding.State.RETIRED
        }

    # ------------------------------------------------------------ changing

    async def create(
        self, given: dict[str, Any], replication_factor: int, holders: Sequence[str] = ()
    ) -> tuple[int, Record]:
        """Create a database on the nodes that `given` names, and on others up to the replication factor.

        Returns the raft index and the complete record. Each node creates its own files afterwards. `holders` have
        said that they have a folder of that name, so an instance beside theirs is not a founder.

        Raises: AlreadyExists; InvalidArgument if the cluster has too few nodes; OperationFailed if the name is held.
        """
        self.check_creation()
        replica = self._replica
        await replica.found()
        ids = (base64_id(self._rand), base64_id(self._rand))
        named = database_topology.named_members(Topology.of_record(given))
        nodes = topology.nodes(replica.topology)
        own_tag = replica.node_tag
        # Nodes that are still catching up come last. Among equals this node comes first, since the client knows it.
        candidates = sorted(nodes, key=lambda tag: (nodes[tag]["role"] == topology.PROMOTABLE, tag != own_tag))
        record = records.new_record(given, named, ids)
        # This covers folders of which the state has no note. With a note, the command decides who joins late.
        eligible = named if len(named) >= replication_factor else candidates
        added = kept_files.late_joiners(eligible, holders)
        record = database_topology.in_record(record, database_topology.with_added(Topology.of_record(record), added))
        fields = {"record": record, "factor": replication_factor, "candidates": candidates, "away": replica.away()}
        if holders:
            fields["holders"] = list(holders)
        version = 3 if strong.is_wanted_with(record, max(replication_factor, len(named))) else 2
        index, _ = await replica.driver.propose("database.create", fields, version)
        return index, records.complete(replica.record(record["DatabaseName"]))

    async def update(self, name: str, change: Callable[[Record], None]) -> int:
        """Let `change` modify a copy of the complete record, store the result, and return the raft index.

        After a concurrent update, `change` is called again on a newer copy. If it raises, nothing is changed.
        """

        async def make_fields(stored: Record) -> dict[str, Any]:
            record = records.complete(stored)
            earlier_mode = strong.setting_of(record)
            change(record)
            if earlier_mode and not strong.setting_of(record):  # Clients drop or replace settings unawares.
                record["Settings"] = strong.with_setting(record["Settings"], earlier_mode)
            if is_shard(record) and earlier_mode != strong.EVENTUAL:
                strong.refuse_eventual_shards(record)
            if earlier_mode == strong.EVENTUAL != strong.setting_of(record) and len(records.instances(record)) == 1:
                await HeldNames(self._replica).wait_for_conversion(name)  # No conversion follows that would wait.
            return {"record": record}

        return await self._propose_change("database.update", name, make_fields)

    async def put_catalog_entry(
        self, name: str, catalog_format: int, key: str, make_entry: Callable[[Record], dict[str, Any] | None]
    ) -> int:
        """Store what `make_entry` returns under a key of a database's catalog, and return the raft index.

        It gets the stored record, which it must not change, and returns None to remove the entry. After a concurrent
        update, it is called again. If it raises, nothing is changed.
        """

        async def make_fields(stored: Record) -> dict[str, Any]:
            return {"format": catalog_format, "key": key, "entry": make_entry(stored)}

        return await self._propose_change("catalog.put", name, make_fields)

    async def _propose_change(
        self, command: str, name: str, make_fields: Callable[[Record], Awaitable[dict[str, Any]]]
    ) -> int:
        """Propose a command that is valid only for the record from which its fields were made, until it is applied."""
        async with self._turns.setdefault(to_lower(name), asyncio.Lock()):
            for tries_left in reversed(range(limits.RECORD_UPDATE_TRIES_MAX)):
                stored = self._replica.record(name)
                fields = {"name": name, **await make_fields(stored), "expected_index": stored["Etag"]}
                try:
                    index, _ = await self._replica.driver.propose(command, fields)
                except RaftConcurrency:
                    if not tries_left:
                        raise
                else:
                    return index
        raise AssertionError("RECORD_UPDATE_TRIES_MAX is at least 1")

    async def change_topology(self, name: str, change: Callable[[Topology], Topology]) -> int:
        """Store the topology that `change` returns for the current one, and return the raft index.

        After a concurrent change, `change` is called again. If it raises, nothing is changed. It must not drop an
        instance: that takes a hand-over, and `remove_instance`.
        """
        for tries_left in reversed(range(limits.RECORD_UPDATE_TRIES_MAX)):
            before = self.topology(name)
            changed = change(before)
            if dropped := set(before.instances) - set(changed.instances):
                raise OperationFailed(f"node {', '.join(sorted(dropped))} has not handed over its instance of {name}")
            try:
                return await self.replace_topology(name, before, changed)
            except RaftConcurrency:
                if not tries_left:
                    raise
        raise AssertionError("RECORD_UPDATE_TRIES_MAX is at least 1")

    async def replace_topology(self, name: str, before: Topology, changed: Topology) -> int:
        """Store a topology, and return the raft index. Raises RaftConcurrency if `before` is not the current one."""
        if self.is_encrypted(name):
            database_topology.check_stays(changed)
        changed = database_topology.with_additions(before, changed)
        fields = {"name": name, "topology": changed.stored, "expected_index": before.stamp}
        index, _ = await self._replica.driver.propose("database.topology", fields)
        return index

    async def remove_instance(
        self, name: str, before: Topology, tag: str, terms: Terms, step: Delete, reason: str, at: str
    ) -> None:
        """Take the last step of a hand-over. Raises RaftConcurrency if `before` is not the current topology."""
        is_settled = terms.keeps_files and not step.loss  # Nobody needs to read the kept files for unsent writes.
        fields = {
            "name": name,
            "node": tag,
            "keeper": step.keeper,
            "expected_index": before.stamp,
            "hard": not terms.keeps_files,
            "notes_kept_files": terms.keeps_files,
            "covered": None if is_settled else step.covered,
            "is_forced": terms.force,
            "shrinks": not terms.keeps_factor,
            "reason": reason,
            "at": at,
        }
        await self._replica.driver.propose("database.remove_instance", fields)

    async def delete(
        self, name: str, hard: bool, nodes: list[str] | None = None, spared: list[str] | None = None,
        failed_group: str = "", expected_index: int | None = None,
    ) -> tuple[int, bool]:  # fmt: skip
        """Delete a database, or its instances on `nodes`. Return the raft index, and whether there was any.

        With `hard`, each node that is not in `spared` removes its files too (see `InstanceFiles`). `failed_group` is
        the group of a creation or a restore that has failed. No other database is deleted then, and certificates keep
        their access to the name, for the next attempt. With `expected_index`, RaftConcurrency is raised unless the
        topology has that stamp.
        """
        fields: dict[str, Any] = {"name": name, "hard": hard, "nodes": nodes, "spared": spared or []}
        if failed_group:
            fields |= {"group": failed_group, "keeps_permissions": True}
        # This node spares itself only if it runs in memory, and then it has no files to keep.
        keeps_files = not hard or any(tag != self._replica.node_tag for tag in fields["spared"])
        if keeps_files:
            fields["notes_kept_files"] = True
        version = 2
        if expected_index is not None:
            version = 3
            fields["expected_index"] = expected_index
        index, existed = await self._replica.driver.propose("database.delete", fields, version)
        await self.purge()
        return index, bool(existed)

    async def purge(self) -> None:
        """Remove the values that deleted databases have left, in steps, so that other commands can come in between."""
        for group in list(self._replica.tables["purging"]):
            while not (await self._replica.driver.propose("compare_exchange.purge", {"group": group}))[1]:
                pass
