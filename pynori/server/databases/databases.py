"""Carries out clients' commands on the databases of this node: create, delete, place, disable, compact and restore.

Each change is first committed to the cluster's state. This node then does its own share of the work at once, and
responds to the client when that is done. The other nodes do theirs when they see the change (`instances.py`), and this
node waits for them for a limited time.

Terms used here:

- The *turn* of a name is the lock that is held while that database is opened, closed, created or removed.
- A *note* is an entry in the cluster's state that lists the nodes which still have to create or remove files.
- A *hard* deletion removes the files, and a *soft* one keeps them for a later database of the same name.
- A *hand-over* gets an instance's writes to another instance before the first is removed (`removal.py`).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from dataclasses import dataclass, replace
from typing import Any, TypeVar

from pynori_core.base import EngineError

from pynori import limits
from pynori.cluster.commands.sharding import refuse_retired
from pynori.cluster.model import database_topology, sharding, strong, topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.hand_over import Terms
from pynori.cluster.model.records import Record, check_name, group_id, instances
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.errors import (
    AlreadyExists,
    DatabaseLoadFailure,
    InvalidArgument,
    NotSupportedInSharding,
    OperationFailed,
    PynoriError,
    RaftConcurrency,
    Unavailable,
    from_engine,
)
from pynori.etl.folders import Folders
from pynori.indexes.index import Index
from pynori.letters import to_lower
from pynori.parts.schemas import checked_schemas
from pynori.runtime.net.channel import Channel
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.shielding import shield
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.scheduling.ticks import sleep_until_tick
from pynori.runtime.sharding.shard_names import describe_group
from pynori.runtime.time.clock import Clock, wire_time
from pynori.server.base.operations import Operation
from pynori.server.databases.compaction import check_compactable, compact
from pynori.server.databases.files import DatabaseFiles
from pynori.server.databases.instances import Instances
from pynori.server.databases.keys import DatabaseKeys
from pynori.server.databases.last_fence import raise_last_fence
from pynori.server.databases.loading import Loading, UnloadRules
from pynori.server.databases.ongoing import check_tasks_on_shards, checked_tasks
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.databases.open_databases import OpenDatabases
from pynori.server.databases.record_checks import checked_record
from pynori.server.databases.removal import Removal
from pynori.server.parts.tenants.part import Tenants
from pynori.server.parts.unique_rules import refuse_multi_master
from pynori.server.process import open_files

T = TypeVar("T")
# How far a node has followed the cluster: the raft index of its state, one database, and the indexes of that database.
Followed = tuple[int, OpenDatabase | None, list[Index]]


@dataclass(frozen=True, slots=True)
class CreatedDatabase:
    """The result of creating a database."""

    raft_index: int
    name: str
    topology: Topology


class Databases(OpenDatabases):
    """All databases of this node. Belongs to one event loop."""

    def __init__(
        self,
        files: DatabaseFiles,
        state: ClusterState,
        clock: Clock,
        *,
        tenants: Tenants,
        etl_folders: Folders,
        unload_rules: UnloadRules | None,
        is_damaged: Callable[[str], bool],
        default_consistency: str,
    ) -> None:
        """Without `unload_rules` all databases stay loaded. `is_damaged` gets the lower-case name of a database."""
        super().__init__(files, state, clock, tenants, etl_folders)
        self.default_consistency = default_consistency
        self._instances = Instances(self, state)
        self.keys = DatabaseKeys(self, self._instances, state)
        self.removal = Removal(self, self._instances, state, clock, is_damaged)
        files.ask_members = self.removal.reports.ask_members
        self.loading = Loading(self, self._instances, clock, unload_rules)
        self._work = Tasks()  # Work on files, which a stopping server waits for.
        self._outvoted: frozenset[str] = frozenset()  # tags of the other nodes whose clocks are wrong
        self._conditions: object = None  # to which `look_at_majority` has adapted the resting databases
        self._restores: dict[str, Operation] = {}  # those that run, by lower-case name
        # This gets a name and a tag, and runs `check_addition` on that node. It is set once nodes can call each other.
        self.check_addition_on: Callable[[str, str], Awaitable[None]] | None = None

    def names(self) -> list[str]:
        """Return the names of all databases, open or not, in order. A sharded database is listed once."""
        names = self._state.records.names()
        return list(dict.fromkeys(map(sharding.plain_name, names))) if self._state.sharded.maps else names

    def is_held(self) -> bool:
        """Return whether databases may be closed because this node is not confirmed, or has only just been."""
        return self._instances.is_held

    async def wait_for_confirmation(self, name: str) -> None:
        """Wait until this node may act on its record of a database. Raises DatabaseLoadFailure with the cause."""
        await self._instances.wait_for_confirmation(name)
        if refusal := self._state.recovery.doubt.refusal(name):
            raise DatabaseLoadFailure(f"database '{name}' cannot be served here: {refusal}")

    def problems(self) -> list[Problem]:
        return super().problems() + self.keys.problems() + self._instances.problems() + self.files.copies.problems()

    def accept(self, hello: dict[str, Any]) -> Channel:
        """Open the channel on which an instance elsewhere replicates to a database of this node.

        `hello` is the sender's first message, see `replication/PROTOCOL.md`. A refusal is raised as an error.
        """
        name = hello.get("database")
        if not isinstance(name, str):
            raise InvalidArgument("the sender must name the receiver's database in 'database'")
        if self._state.sharded.get(name) is not None and not self._state.records.has(name):
            raise NotSupportedInSharding(f"database '{name}' is sharded, so the sender must link to each shard")
        find = self.find_for_siblings if hello.get("asks") else self.find
        return self.files.copies.tell_position(hello) or find(name).replication.accept(hello)

    def accept_comparison(self, hello: dict[str, Any]) -> Channel:
        """Open the channel on which another node compares an instance of this node. A refusal is raised."""
        return self.find_for_siblings(str(hello.get("database"))).replication.accept_comparison(hello)

    async def catch_up(self, name: str, since: Followed | None = None) -> bool:
        """Apply everything that the cluster committed before this call, and return whether this node was behind.

        Call this before refusing a request on the basis of this node's state, which may be out of date. `name` is the
        database concerned, or "" for none. If the caller has yielded to the event loop since it read the state, it
        passes as `since` what `followed` returned at that time.
        """
        driver = self._state.driver
        if driver.is_alone or driver.is_cut_off or to_lower(name) in self._restores:
            return False
        before = since or self.followed(name)
        try:
            async with asyncio.timeout(driver.operation_s):
                await driver.read_barrier()
                async with self.turn(name):  # it may be on its way to be opened or closed
                    opened, _ = self.look_up(to_lower(name))
                if opened is not None:
                    await opened.indexes.reconcile()
        except PynoriError, TimeoutError:
            return False
        return self.followed(name) != before

    def followed(self, name: str) -> Followed:
        """Return how far this node has followed the cluster, as far as a database is concerned."""
        opened, _ = self.look_up(to_lower(name))
        return self._state.raft_index, opened, [] if opened is None else opened.indexes.all()

    # ------------------------------------------------------------ changing

    async def create(self, record: Record, replication_factor: int) -> CreatedDatabase:
        """Make a database from what a client gave as its record. Raises: AlreadyExists, InvalidName."""
        return await self.create_prepared(await self.prepare_creation(record), replication_factor)

    async def prepare_creation(self, given: Record) -> Record:
        """Return the record for `create_prepared`, once no node serves an earlier database of its name."""
        record = strong.with_default_setting(await self.checked(given), self.default_consistency)
        await self._state.held_names.wait_for_creation(record["DatabaseName"])
        return record

    async def create_prepared(
        self, record: Record, replication_factor: int, holders: Sequence[str] = ()
    ) -> CreatedDatabase:
        """Finish `create`. `holders` are the nodes that have said that they have kept files of the database."""
        name = record["DatabaseName"]
        refuse_multi_master(record, max(replication_factor, len(Topology.of_record(record).members)))
        if not self._state.records.has(name):
            if is_encrypted := bool(record.get("Encrypted")):
                record = await self.keys.placed(record, replication_factor)
            await self.loading.make_room(name, open_files.needed_by(1 + len(record["Indexes"]), is_encrypted))
        async with self.turn(name):
            raft_index, stored_record = await self._state.records.create(record, replication_factor, holders)
            await self._create_here(stored_record)
        if not stored_record["Disabled"]:
            await self.made_elsewhere(name)
            await self._wait_for_conversion(name)  # of one that has taken over kept files
        return CreatedDatabase(raft_index, stored_record["DatabaseName"], Topology.of_record(stored_record))

    async def checked(self, given: dict[str, Any]) -> dict[str, Any]:
        """Return a client's record of a new database as it is to be stored. Raises why it cannot be created."""
        name = check_name(given.get("DatabaseName"))
        if isinstance(schemas := given.get("SchemaValidation"), dict):
            await asyncio.to_thread(checked_schemas, schemas)  # A first check may wait for a child process.
        record = {**checked_record(given), **checked_tasks(given)}
        check_tasks_on_shards(record)
        await self._state.recovery.doubt.wait()
        if self.is_closing:
            raise Unavailable("the server is stopping")
        if refusal := self._state.recovery.refusal(name):
            raise Unavailable(refusal)
        self._refuse_restoring(name)
        return record

    async def _create_here(self, record: Record) -> None:
        """Make the files of a new database, or take over those that a soft deletion has kept, and serve it."""
        name = record["DatabaseName"]
        had_files = True
        try:
            earlier = await self.close(name)  # of this name, whose deletion this node has not followed yet
            await self._instances.finish_deletion(name, earlier)
            had_files = self.files.exist(name)
            if self._instances.is_wanted(name) and self._state.records.has_group(name, group_id(record)):
                await self.serve(name, group_id(record), await self.files.open(name, may_make=True))
                self._instances.note_creation(name)
        except BaseException as error:
            # A record must not stay without files. Files that were kept before stay, whatever is wrong with them.
            others = [tag for tag in instances(record) if tag != self._state.node_tag]
            await self._state.records.delete(name, not had_files, spared=others, failed_group=group_id(record))
            if isinstance(error, EngineError):
                raise from_engine(error) from error
            raise

    async def delete(
        self,
        names: list[str],
        hard: bool,
        nodes: list[str] | None = None,
        *,
        force: bool = False,
        keeps_database: bool = False,
        on_loss: Callable[[str], None] = lambda loss: None,
    ) -> int:
        """Delete databases, or only their instances on `nodes`. Unknown names are ignored.

        `hard` removes the files too. If all nodes of a database are named, the database itself is deleted, unless
        `keeps_database` is set. Otherwise each instance is removed after its hand-over. `force` is explained in
        `Terms`, and `on_loss` is called with a description of any writes that are given up.

        Returns the raft index, or -1 if lock modes prevented every deletion. Raises OperationFailed if a lock mode
        forbids deleting one of the databases, in which case none is deleted, or if a write or the last complete copy
        would be lost.
        """
        if nodes is not None:
            await self._state.driver.read_barrier()
        names_to_delete = []
        is_any_protected = False
        for name in names:
            record = self._record_to_delete(name, nodes)
            if record is None and await self.catch_up(name):
                record = self._record_to_delete(name, nodes)
            if record is None:
                continue
            if record["LockMode"] == "PreventDeletesIgnore":
                is_any_protected = True
                continue
            names_to_delete.append(record["DatabaseName"] if nodes else sharding.plain_name(record["DatabaseName"]))
        raft_index = -1 if is_any_protected else self._state.raft_index
        for name in names_to_delete:
            if nodes is None:
                raft_index = max(raft_index, await self._delete(name, hard))
                continue
            if not await self._delete_if_all_nodes(name, nodes, hard, keeps_database):
                for loss in await self.remove_instances(name, nodes, Terms(keeps_files=not hard, force=force)):
                    on_loss(loss)
            raft_index = self._state.raft_index
        return raft_index

    async def preview_deletion(self, name: str, hard: bool, nodes: list[str] | None) -> bool:
        """Return whether a lock mode would make `delete` do nothing.

        Raises the errors with which `delete` would refuse, except those of a hand-over.
        """
        await self.catch_up(name)
        record = self._record_to_delete(name, nodes)
        if record is None:
            return False
        if record["LockMode"] == "PreventDeletesIgnore":
            return True
        if not hard and self._state.sharded.get(name) is not None:
            await self._state.sharded.wait_for_retirement(name)
            refuse_retired(self._state.sharded.find(name))
        return False

    def _record_to_delete(self, name: str, nodes: list[str] | None) -> Record | None:
        """Return the record of the database or shard to delete, or None if there is none.

        Raises OperationFailed if its lock mode forbids the deletion, or if a shard would be lost.
        """
        if (shard_map := self._state.sharded.get(name)) is not None:
            if nodes is not None:
                raise OperationFailed(
                    f"database '{name}' is sharded. To remove an instance, name a shard. On the command line, add "
                    "--shard N. In a request, append a dollar sign and the number to the name."
                )
            record = self._state.records.get(shard_map.record_name)
        else:
            record = self._state.records.get(name)
            if record and sharding.is_shard(record) and (nodes is None or set(instances(record)) <= set(nodes)):
                raise OperationFailed(
                    f"{describe_group(name)} must stay, or its documents would be lost. "
                    "Merge it, or delete its database."
                )
        if record is not None and record["LockMode"] == "PreventDeletesError":
            raise OperationFailed(
                f"Database '{sharding.plain_name(name)}' cannot be deleted because of the set lock mode "
                "('PreventDeletesError'). Please consider changing the lock mode before deleting the database."
            )
        return record

    async def _delete_sharded(self, name: str, hard: bool) -> int:
        """Delete all groups of a sharded database, and wait until this node has followed."""
        if self._state.records.restoring_on(self._state.sharded.record_name(name)):
            hard = True  # no later database may take over half of the files
        condition: dict[str, Any] = {}
        if not hard:
            await self._state.sharded.wait_for_retirement(name)
            shard_map = self._state.sharded.get(name)
            if self._shard_host and shard_map and any(shard.number != sharding.ORIGINAL for shard in shard_map.shards):
                now = wire_time(self._clock.now())
                condition = await raise_last_fence(self._state, self._shard_host.network, shard_map, now)
        raft_index, names = await self._state.sharded.propose(
            "delete", name=name, hard=hard, spared=[], notes_kept_files=not hard, **condition
        )
        for group_name in names:
            await self._instances.follow(to_lower(group_name))
            if not hard:
                await self.files.remove_indexes(group_name)
        await self._state.records.purge()
        return raft_index

    async def _delete_if_all_nodes(self, name: str, nodes: list[str], hard: bool, keeps_database: bool) -> bool:
        """Delete the whole database if `nodes` are all of its nodes, and return whether it is gone.

        Raises OperationFailed if that would remove the last copy of a shard, or of a database that is to be kept.
        """
        records = self._state.records
        for _ in range(limits.RECORD_UPDATE_TRIES_MAX):
            if not records.has(name):
                return True
            if records.restoring_on(name):
                await self._delete(name, hard)
                return True
            if not set(records.instances(name)) <= set(nodes):
                return False
            if keeps_database or sharding.is_shard(records.shared(name)):
                holders = ", ".join(records.instances(name))
                raise OperationFailed(f"node {holders} has the only copy of {describe_group(name)}")
            with contextlib.suppress(RaftConcurrency):
                await self._delete(name, hard, records.topology(name).stamp)
                return True
        raise OperationFailed(f"the topology of {describe_group(name)} keeps changing. Try again.")

    async def preview_removal(self, name: str, nodes: list[str], terms: Terms) -> list[str]:
        """Return what `remove_instances` would give up now. Raises OperationFailed if it would refuse."""
        terms = replace(terms, with_others=frozenset(nodes))
        return list(filter(None, [await self.removal.preview(name, tag, terms) for tag in nodes]))

    async def remove_instances(self, name: str, nodes: list[str], terms: Terms) -> list[str]:
        """Take some instances out of a group, one after the other, and return the writes that were given up."""
        nodes = [tag for tag in self._state.records.instances(name) if tag in nodes]
        if len(nodes) > 1:
            await self.preview_removal(name, nodes, terms)  # so that a refusal comes before the first change
        terms = replace(terms, with_others=frozenset(nodes))
        return list(filter(None, [await self.removal.remove(name, tag, terms) for tag in nodes]))

    async def _delete(self, name: str, hard: bool, expected_index: int | None = None) -> int:
        """Delete one database and this node's files of it, and return the raft index.

        `Instances` later tells the cluster that this node has finished the deletion.
        """
        if self._state.sharded.get(name) is not None:
            return await self._delete_sharded(name, hard)
        if self._state.records.restoring_on(name):
            hard = True  # no later database may take over half of the files
        if restore := self._restores.get(to_lower(name)):
            restore.killed.set()
        async with self.turn(name):
            records = self._state.records
            tag = self._state.node_tag
            was_here = records.has(name) and records.is_here(name)
            spared = [tag] if self.files.in_memory else []
            raft_index, existed = await records.delete(name, hard, None, spared, expected_index=expected_index)
            if not existed or not was_here:
                return raft_index
            database = await self.close(name)
            self.forget_failure(name)
            if hard and not self.files.in_memory:
                await self.files.remove(name, database)
            else:
                # A new database may take over the files that are kept, and makes its indexes anew.
                await self.files.remove_indexes(name)
                if self.files.in_memory:
                    await self.files.forget_key(name)
        return raft_index

    async def add_instance(
        self, name: str, node: str | None, asked_mentor: str | None, source: str = "", mentors: Sequence[str] = ()
    ) -> str:
        """Add an instance of a database on `node`, by default the node with the fewest instances, and return its tag.

        For a move, `source` is the node whose instance is removed once the new one is complete. The *mentor* is the
        member that fills the new instance: `asked_mentor`, or else the first of `mentors` that is still a member.

        A second instance is only awaited until the database is strong. It may still be so when this returns.
        """
        self._refuse_restoring(name)
        state = self._state
        nodes = topology.nodes(state.topology)
        if node is not None and node not in nodes:
            raise InvalidArgument(f"node '{node}' is not in the cluster, so it cannot hold the database")

        def added(group_topology: Topology) -> Topology:
            holders = (*group_topology.instances, *group_topology.awaited)
            free_nodes = [tag for tag in nodes if tag not in holders]
            if not free_nodes and node not in group_topology.awaited:
                raise InvalidArgument(f"Database '{name}' already exists on all the nodes of the cluster")
            all_topologies = map(state.records.topology, state.records.names())
            chosen = node or database_topology.place(1, [], free_nodes, state.away(), all_topologies)[0]
            mentor = asked_mentor or next((tag for tag in mentors if tag in group_topology.members), None)
            if source:
                return database_topology.move(group_topology, source, chosen, mentor)
            return database_topology.add(group_topology, chosen, mentor)

        before = state.records.instances(name)
        if len(before) == 1 and not source:  # A move ends by itself.
            refuse_multi_master(state.records.shared(name), 2)
        awaited_before = state.records.topology(name).awaited
        if state.records.is_encrypted(name):
            planned = added(state.records.topology(name)).instances
            node = next(tag for tag in planned if tag not in before)
            survey = await self.keys.survey(sharding.plain_name(name))
            await self.keys.supply(sharding.plain_name(name), [node, *(tag for tag in before if tag in survey)], survey)
        for tag in added(state.records.topology(name)).instances:
            if tag not in before and self.check_addition_on is not None:
                await self.check_addition_on(state.records.shared(name)["DatabaseName"], tag)
        await state.records.change_topology(name, added)
        after = state.records.topology(name)
        new_tags = (tag for tag in (*after.instances, *after.awaited) if tag not in (*before, *awaited_before))
        chosen = node or next(new_tags, "")
        if not state.records.is_disabled(name):
            if after.awaited:
                await self._wait_for_conversion(name)
            await self.made_elsewhere(name)
        return chosen

    async def check_addition(self, name: str) -> None:
        """Raise OperationFailed if this node would refuse a new instance of a database (`earlier_folders.py`)."""
        await self._instances.check_addition(name)

    async def set_disabled(self, name: str, disabled: bool) -> int:
        """Close a database and keep it closed, or open it again; returns the raft index."""
        if not self._state.records.has(name):
            await self.catch_up(name)
        if (shard_map := self._state.sharded.maps.get(to_lower(name))) is not None:
            return await self._set_shards_disabled(name, shard_map, disabled)
        self._refuse_restoring(name)
        async with self.turn(name):
            raft_index = await self._state.records.update(name, lambda record: record.update(Disabled=disabled))
            self.forget_failure(name)
            if disabled:
                await self.close(name)
            elif self._state.records.is_here(name) and self.look_up(to_lower(name))[0] is None:
                await self._instances.open(name)
        return raft_index

    async def _set_shards_disabled(self, name: str, shard_map: sharding.ShardMap, disabled: bool) -> int:
        if sharding.SEPARATOR in name:
            raise OperationFailed(f"'{name}' is a shard. Only its whole database can be disabled or enabled.")
        self._refuse_restoring(name)
        records = self._state.records
        raft_index = await records.update(shard_map.record_name, lambda record: record.update(Disabled=disabled))
        for group in shard_map.groups:
            self.forget_failure(group.name)
            await self._instances.follow(to_lower(group.name))
        return raft_index

    async def reopen(self, name: str) -> None:
        """Try again to open a database that has failed."""
        async with self.turn(name):
            _, failure = self.look_up(to_lower(name))
            if failure is not None and self._instances.is_wanted(name):
                await self._instances.open(name)

    async def uninterrupted(self, name: str, work: Coroutine[Any, Any, T]) -> T:
        """Do work on files to its end, even if the client that has asked for it disconnects."""
        task = asyncio.create_task(work)

        async def outlast() -> None:
            await asyncio.gather(task, return_exceptions=True)

        self._work.start(name, outlast())
        return await shield(task)

    def start_compaction(self, name: str, operation: Operation) -> None:
        """Compact a database in the background. Raises at once when it cannot be compacted."""
        if to_lower(name) not in self.unloaded:
            check_compactable(self.find(name))
        self._work.start(f"compaction of {name}", self._compact(name, operation))

    async def _compact(self, name: str, operation: Operation) -> None:
        try:
            async with self.loading.borrowed(name):
                await compact(self, name, operation)
        except PynoriError as error:
            operation.fail(error)

    # ------------------------------------------------------------ restores

    @contextlib.asynccontextmanager
    async def restoring(self, name: str, operation: Operation) -> AsyncIterator[None]:
        """Hold the turn of a name for a restore. If that leaves a reserved record, `abandon_restores` deletes it."""
        self._refuse_restoring(name)
        self._restores[to_lower(name)] = operation
        try:
            await self._state.held_names.wait_for_creation(name)
            async with self.making(name):
                yield
        finally:
            del self._restores[to_lower(name)]

    @contextlib.asynccontextmanager
    async def making(self, name: str) -> AsyncIterator[None]:
        """Hold the turn of a database or a shard whose files a restore makes."""
        await self.loading.make_room(name, limits.FILES_PER_ENCRYPTED_ENVIRONMENT)
        async with self.turn(name):
            await self._instances.finish_deletion(name)
            yield

    async def serve_made(self, name: str, group: str, database: Database) -> None:
        """Serve a shard that a restore has made, and tell the cluster."""
        await self.serve(name, group, database)
        self._instances.note_creation(name)

    def refuse_kept_files(self, name: str) -> None:
        """Raise AlreadyExists if the folder that a restore would make is there."""
        if self.files.exist(name) and self._state.files.deleted_here(name) is None:
            raise AlreadyExists(
                f"cannot restore to {name}: the files of a deleted database are in {self.files.path(name)}"
            )

    def _refuse_restoring(self, name: str) -> None:
        """Raise AlreadyExists if a database of this name is being restored."""
        if to_lower(name) in self._restores or self._state.records.restoring_on(self._state.sharded.record_name(name)):
            raise AlreadyExists(f"database '{name}' is being restored")

    async def abandon_restores(self) -> None:
        """Delete what failed restores of this node have left. Without a majority the next call does it."""
        for shard_map in self._state.sharded.all():
            if to_lower(shard_map.name) not in self._restores and self._is_abandoned(shard_map.record_name):
                with contextlib.suppress(PynoriError):
                    await self._state.sharded.propose(
                        "delete", name=shard_map.name, hard=True, spared=[], keeps_permissions=True, group=shard_map.id
                    )
        for key in self._state.files.noted_here():  # a reserved database counts as not made yet
            if key in self._restores or sharding.SEPARATOR in key or not self._is_abandoned(key):
                continue
            with contextlib.suppress(PynoriError, OSError):
                async with self.turn(key):
                    if self._is_abandoned(key):
                        await self._state.records.delete(key, hard=True, failed_group=self._state.records.group_id(key))
                        await self._instances.finish_deletion(key)

    def _is_abandoned(self, key: str) -> bool:
        """Return whether the record says that this node is restoring the database, and the cluster has a leader."""
        return bool(self._state.leader_tag) and self._state.records.restoring_on(key) == self._state.node_tag

    # ------------------------------------------------------------ waiting for other nodes

    async def until_made(self, name: str) -> None:
        """Wait, for a while, until this node has opened its instance of a database that was just created."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + limits.DATABASE_MADE_WAIT_MS / 1_000
        while self._instances.is_wanted(name) and self._state.files.is_unmade(name) and loop.time() < deadline:
            if any(self.look_up(to_lower(name))) or to_lower(name) in self.unloaded:
                return
            await asyncio.sleep(limits.MEMBERSHIP_POLL_MS / 1_000)

    async def _wait_for_conversion(self, name: str) -> None:
        """Wait, for a limited time, until a database has the consistency that it is to have, or meets an obstacle."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + limits.DATABASE_MADE_WAIT_MS / 1_000
        records = self._state.records
        while records.has(name) and strong.is_converting(records.shared(name)) and loop.time() < deadline:
            if self._state.away() and strong.conversion_of(records.shared(name)).waits_for:
                return
            await asyncio.sleep(limits.MEMBERSHIP_POLL_MS / 1_000)

    async def made_elsewhere(self, *names: str) -> None:
        """Wait, for a limited time, until the other reachable nodes have created the files of these databases."""

        def unmade() -> list[str]:
            return [tag for name in filter(self._state.records.has, names) for tag in self._state.files.unmade_on(name)]

        await self._wait_for_other_nodes(unmade, limits.DATABASE_MADE_WAIT_MS / 1_000)

    async def filled_elsewhere(self, name: str) -> None:
        """Wait, for a limited time, until the added instances of a database on the reachable nodes are members."""
        records = self._state.records

        def unfilled() -> list[str]:
            return list(records.topology(name).promotables) if records.has(name) else []

        await self._wait_for_other_nodes(unfilled, limits.DATABASE_MADE_WAIT_MS / 1_000)

    async def pending_deletes(self, names: list[str], wait_s: float) -> list[str]:
        """Wait up to `wait_s` for other nodes to remove deleted databases. Return the tags of those that have not."""

        keys = {to_lower(name) for name in names}
        groups = [key for key in self._state.tables["deleting"] if key in keys or sharding.plain_name(key) in keys]

        def pending() -> list[str]:
            return sorted({tag for key in groups for tag in self._state.files.deletions(key)} - {self._state.node_tag})

        await self._wait_for_other_nodes(pending, wait_s)
        return pending()

    async def _wait_for_other_nodes(self, behind: Callable[[], list[str]], wait_s: float) -> None:
        """Wait until `behind` names no other node that can be reached."""
        state = self._state
        deadline = asyncio.get_running_loop().time() + wait_s
        while asyncio.get_running_loop().time() < deadline:
            nodes = topology.nodes(state.topology)
            waited_for = [tag for tag in behind() if tag != state.node_tag and tag in nodes]
            if not any(state.is_connected(nodes[tag]["id"]) for tag in waited_for):
                return
            await asyncio.sleep(limits.MEMBERSHIP_POLL_MS / 1_000)

    # ------------------------------------------------------------ the server's life

    async def open_all(self) -> None:
        """Open the databases that this node is to serve, see `Instances.open_all`."""
        await self._instances.open_all(on_demand=self.loading.rules is not None)

    async def watch(self) -> None:
        """Restart databases that have stopped writing, and repeat notes that the cluster has not taken.

        Runs until cancelled.
        """
        while True:
            await self.restart_failed()
            await self.abandon_restores()
            self._instances.look_at_notes()
            self._instances.renew_set_back()
            await sleep_until_tick(limits.DISK_WATCH_MS)

    def look_at_majority(self) -> None:
        """Adapt the open databases to the state of the majority and of the nodes' clocks.

        This node's tasks are paused while it has no majority or its clock is in doubt, and resumed afterwards. The
        tasks of a node with a wrong clock are taken over. This node's clock is kept from dating writes in the future.
        """
        clocks = self._state.gossip.clock_watch
        before = self._outvoted
        self._outvoted = clocks.outvoted_nodes()
        margin_ms = clocks.date_margin_ms()
        driver = self._state.driver
        # The margin of a clock that is in order is long, so resting databases need a new limit only now and then.
        renewal_ms = limits.CLOCK_JUMP_MS_MAX // 10 if margin_ms in (None, limits.CLOCK_JUMP_MS_MAX) else 1
        period = self._clock.now().timestamp() * 1_000 // renewal_ms
        held = self._state.recovery.copy_hold.reason
        conditions = (self._outvoted, margin_ms, period, clocks.doubt(), driver.is_alone, driver.is_cut_off, held)
        has_changed = conditions != self._conditions
        self._conditions = conditions
        for opened in self.open_databases() if has_changed else self.roster.list_awake():
            if self._outvoted != before:
                opened.follow()
            opened.tasks.look()
            with contextlib.suppress(PynoriError):
                opened.database.limit_time(margin_ms)

    async def close_all(self) -> None:
        self.is_closing = True
        await self._instances.close()
        await self.removal.reports.close()
        await self.keys.close()
        await self.loading.close()
        await self._work.finish()
        await super().close_all()
