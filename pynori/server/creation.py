"""Creates a database for a client, and decides which kept files of an earlier one it takes over.

Shards take over the folders that their deletion has recorded as complete (`sharding/kept_folders.py`). Without shards,
any kept folder may have lagged.

Merging several folders takes a time in which the copies do not agree on their writes, so only a multi-master database
does that. Any other one starts with one copy, on the folder that has all the writes of the others, and then grows as
usual. If no folder is known to have them, the creation is refused.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from pynori.cluster.model import change_vectors, database_topology, sharding, strong, topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record
from pynori.cluster.state import ClusterState
from pynori.errors import AlreadyExists, OperationFailed
from pynori.runtime.reporting.commands import format_command
from pynori.server.databases.databases import CreatedDatabase, Databases
from pynori.server.sharding.changes import ShardChanges, asks_for_shards, with_shards
from pynori.server.sharding.kept_folders import (
    ENCRYPTION_CALL,
    STANDING_CALL,
    find_holders,
    kept_shards,
    refuse_unsharded_folder,
)
from pynori.sharding.shards import Instance, Network, together

_MOVE_AWAY: Final = "out of the folder Databases"


@dataclass(frozen=True, slots=True)
class Creation:
    """Creates databases, sharded or not, with the parts of one server."""

    databases: Databases
    state: ClusterState
    network: Network
    shard_changes: ShardChanges

    async def create(
        self, record: Record, copies: int, *, must_be_empty: bool, lists_kept: bool
    ) -> tuple[CreatedDatabase, set[str]]:
        """Create a database, and return it with the nodes whose kept files it has taken over.

        Those are all known only with `lists_kept`. With `must_be_empty`, kept files raise OperationFailed, because they
        may be outdated and have no unique rules.
        """
        name = record["DatabaseName"]
        is_new = not self.state.records.has(name)
        if is_new and (shards := await kept_shards(self.state, self.network, name)):
            if must_be_empty and not await self._exists_by_now(name):
                raise _not_empty_error(name, "the folders of its shards")
            folders = [
                (tag, sharding.group_name(name, shard["Number"])) for shard in shards for tag in shard["Members"]
            ]
            await _check_encryption(self.network, record, folders)
            created = await self.shard_changes.create(with_shards(record, shards), 1, has_kept_files=True)
            return created, {tag for shard in shards for tag in shard["Members"]}
        if not asks_for_shards(record):
            return await self._create_unsharded(record, copies, must_be_empty, lists_kept)
        if is_new:
            await refuse_unsharded_folder(self.state, self.network, name)
        return await self.shard_changes.create(record, copies), set()

    def _exists(self, name: str) -> bool:
        return self.state.records.has(name) or self.state.sharded.get(name) is not None

    async def _exists_by_now(self, name: str) -> bool:
        """Return whether the database exists, perhaps since a moment ago. Its own folders then look like kept ones."""
        await self.state.driver.read_barrier()
        return self._exists(name)

    async def _create_unsharded(
        self, given: Record, copies: int, must_be_empty: bool, lists_kept: bool
    ) -> tuple[CreatedDatabase, set[str]]:
        databases, files = self.databases, self.state.files
        record = await databases.prepare_creation(given)  # Now the state has all notes, and the kept files are closed.
        name = record["DatabaseName"]
        if self._exists(name):
            return await databases.create_prepared(record, copies), set()  # which refuses
        merges = strong.setting_of(record) == strong.EVENTUAL
        copy_count = max(len(Topology.of_record(record).members), copies)
        is_doubtful = copy_count > 1 or bool(files.kept_on(name))
        holders: list[str] = []
        if is_doubtful or must_be_empty or lists_kept:
            holders = await find_holders(self.state, self.network, name, is_patient=is_doubtful and not merges)
        # A node with a pending deletion may not have heard yet that its files are to go.
        keepers = {*holders, *files.kept_on(name)}.difference(files.deletions(name))
        if must_be_empty and keepers and await self._exists_by_now(name):
            raise AlreadyExists(f"Database '{name}' already exists!")
        _refuse_outdated(self.state, record, copy_count)
        source = None if merges else await _choose_source(self.state, self.network, record, copy_count, holders)
        if must_be_empty and keepers:  # This comes after the other refusals, so that its advice can be followed.
            raise _not_empty_error(name, f"its files on node {', '.join(sorted(keepers))}")
        if merges:
            merged = [(tag, name) for tag in holders if _meets(record, copy_count, {tag})]
            await _check_encryption(self.network, record, merged)
            created = await databases.create_prepared(record, copies, holders)
            return created, keepers.intersection(created.topology.instances)
        if source is None:
            return await databases.create_prepared(record, copies), set()
        return await self._create_from(record, copy_count, source, holders), {source}

    async def _create_from(
        self, record: Record, copy_count: int, source: str, holders: Sequence[str]
    ) -> CreatedDatabase:
        """Create a database on the kept files of `source`, and add its other copies, first on nodes with a folder."""
        databases, state = self.databases, self.state
        asked = Topology.of_record(record)
        named = database_topology.named_members(asked)
        database_topology.place(copy_count, named, list(topology.nodes(state.topology)), (), ())  # for its refusals
        alone = database_topology.in_record(record, database_topology.with_members(asked, [source]))
        created = await databases.create_prepared(alone, 1, [source])
        preferred = [tag for tag in dict.fromkeys((*named, *holders)) if tag != source]
        for node in [*preferred, *[None] * copy_count][: copy_count - 1]:  # None leaves the choice to the cluster.
            await databases.add_instance(created.name, node, None)
        await databases.filled_elsewhere(created.name)
        return replace(created, raft_index=state.raft_index, topology=state.records.topology(created.name))


def _not_empty_error(name: str, remains: str) -> OperationFailed:
    return OperationFailed(
        f"database '{name}' does not exist, but an earlier one has left {remains}, and those may be outdated. "
        f"Move them {_MOVE_AWAY}, or take them over with: {format_command('database create', name)}"
    )


def _meets(record: Record, copy_count: int, nodes: set[str]) -> bool:
    """Return whether a new database may be placed on one of `nodes`."""
    named = database_topology.named_members(Topology.of_record(record))
    return bool(nodes) and (len(named) < copy_count or not nodes.isdisjoint(named))


def _refuse_outdated(state: ClusterState, record: Record, copy_count: int) -> None:
    """Raise OperationFailed if a new database might take over files that have missed the writes of a later one."""
    name = record["DatabaseName"]
    if _meets(record, copy_count, outdated := state.files.outdated_on(name)):
        raise OperationFailed(
            f"a deleted database '{name}' has left outdated files on node {', '.join(sorted(outdated))}, which may "
            f"have documents that were deleted later. Move them {_MOVE_AWAY}, and make sure that those nodes run."
        )


async def _check_encryption(network: Network, record: Record, folders: Sequence[tuple[str, str]]) -> None:
    """Raise OperationFailed if a new database could not open one of the folders, each given by its node and name."""
    responses = await together(network.send(Instance(tag, name, ""), ENCRYPTION_CALL, ()) for tag, name in folders)
    for (tag, name), is_encrypted in zip(folders, responses, strict=True):
        if is_encrypted is None:
            raise OperationFailed(f"the kept files of '{name}' on node {tag} have just been removed. Try again.")
        if is_encrypted != bool(record.get("Encrypted")):
            raise OperationFailed(
                f"the kept files of '{name}' on node {tag} are {'' if is_encrypted else 'not '}encrypted. Create the "
                f"database {'with' if is_encrypted else 'without'} encryption, or move them {_MOVE_AWAY}."
            )


async def _choose_source(
    state: ClusterState, network: Network, record: Record, copy_count: int, holders: Sequence[str]
) -> str | None:
    """Return the node on whose kept files a new database starts, or None if it starts empty. Raises OperationFailed.

    `holders` have said that they have a folder.
    """
    name = record["DatabaseName"]
    keepers = (
        {*holders, *state.files.kept_on(name)} - state.files.outdated_on(name) - state.files.deletions(name).keys()
    )
    if not _meets(record, copy_count, keepers):
        return None
    if silent_nodes := sorted(keepers.difference(holders)):
        raise OperationFailed(
            f"node {', '.join(silent_nodes)} has kept files of a deleted database '{name}', perhaps with its latest "
            "writes, and does not respond. Start that node first."
        )
    copy_nodes, epoch = state.files.kept_copies(name)
    if missing_nodes := sorted(set(copy_nodes) - keepers):
        raise OperationFailed(
            f"a deleted database '{name}' has left files on node {', '.join(sorted(keepers))}, which may lack writes "
            f"of those that node {', '.join(missing_nodes)} had. Put those back, without a file `left-over`, or "
            f"move the others {_MOVE_AWAY}. "
            "To give up such writes and deletions, create the database on the nodes that have files, with the "
            "consistency eventual, and then convert it."
        )
    complete = sorted(keepers)
    await _check_encryption(network, record, [(tag, name) for tag in complete])
    # A single folder is read too, unless the creation itself opens it, and so fails if that cannot be done.
    if keepers != {state.node_tag} or copy_count > 1:
        complete = await _find_complete(network, record, complete, epoch)
    named = database_topology.named_members(Topology.of_record(record))
    source = next((tag for tag in named if tag in complete), complete[0])
    if source not in named and len(named) >= copy_count:
        raise OperationFailed(
            f"the kept files of '{name}' on the chosen nodes lack writes that node {source} has. "
            f"Choose node {source} too."
        )
    return source


async def _find_complete(network: Network, record: Record, holders: list[str], last_epoch: int | None) -> list[str]:
    """Return the nodes whose folder has the writes of all others. Raises OperationFailed if there is none."""
    name = record["DatabaseName"]
    responses = await together(network.send(Instance(tag, name, ""), STANDING_CALL, ()) for tag in holders)
    vectors, positions = {}, {}
    for tag, response in zip(holders, responses, strict=True):
        if response is None:
            raise OperationFailed(
                f"node {tag} cannot read the kept files of '{name}', and its log says why. If they are encrypted, "
                f"give that node their key. If they are damaged, move them {_MOVE_AWAY}."
            )
        vector, epoch, position = response
        vectors[tag] = change_vectors.read(vector)
        if epoch == last_epoch:
            positions[tag] = position
    if positions:  # The vectors of strong instances cannot be compared. Those of another epoch were waiting for a copy.
        return [tag for tag, position in positions.items() if position == max(positions.values())]
    complete = [tag for tag in holders if all(change_vectors.covers(vectors[tag], other) for other in vectors.values())]
    if not complete:
        raise OperationFailed(
            f"the kept files of '{name}' on node {', '.join(holders)} may have different writes. To keep them all, "
            "create the database on those nodes with the consistency eventual, and then convert it to strong. "
            "`pynori export --folder` shows what each has."
        )
    return complete
