"""Chooses the kept files from which a new unsharded database starts.

Any kept folder may have lagged. Merging them takes a time in which the copies do not agree on their writes, so only a
multi-master database does that. Any other one starts with one copy, on the folder that has all the writes of the
others, and then grows as usual. If no folder is known to have them, the creation is refused.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from pynori.cluster.model import change_vectors, database_topology, topology
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record
from pynori.cluster.state import ClusterState
from pynori.errors import AlreadyExists, OperationFailed
from pynori.server.databases.databases import CreatedDatabase, Databases
from pynori.sharding.shards import Instance, Network, together

CALL: Final = "kept standing"
_MOVE_AWAY: Final = "out of the folder Databases"


async def serve(databases: Databases, state: ClusterState, name: str, *_: object) -> tuple[str, int, int] | None:
    """Handle another node's call for `DatabaseFiles.read_kept`."""
    async with databases.turn(name):
        if state.records.has(name):
            raise AlreadyExists(f"Database '{name}' already exists!")
        return await databases.files.read_kept(name)


def _meets(record: Record, copy_count: int, nodes: set[str]) -> bool:
    """Return whether a new database may be placed on one of `nodes`."""
    named = database_topology.named_members(Topology.of_record(record))
    return bool(nodes) and (len(named) < copy_count or not nodes.isdisjoint(named))


def refuse_outdated(state: ClusterState, record: Record, copy_count: int) -> None:
    """Raise OperationFailed if a new database might take over files that have missed the writes of a later one."""
    name = record["DatabaseName"]
    if _meets(record, copy_count, outdated := state.files.outdated_on(name)):
        raise OperationFailed(
            f"a deleted database '{name}' has left outdated files on node {', '.join(sorted(outdated))}, which may "
            f"have documents that were deleted later. Move them {_MOVE_AWAY}, and make sure that those nodes run."
        )


async def choose_source(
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
    if len(keepers) > 1 or copy_count > 1:  # A single folder is read too, so that no copy waits for an unreadable one.
        complete = await _find_complete(network, name, complete, epoch)
    named = database_topology.named_members(Topology.of_record(record))
    source = next((tag for tag in named if tag in complete), complete[0])
    if source not in named and len(named) >= copy_count:
        raise OperationFailed(
            f"the kept files of '{name}' on the chosen nodes lack writes that node {source} has. "
            f"Choose node {source} too."
        )
    return source


async def _find_complete(network: Network, name: str, holders: list[str], last_epoch: int | None) -> list[str]:
    """Return the nodes whose folder has the writes of all others. Raises OperationFailed if there is none."""
    responses = await together(network.send(Instance(tag, name, ""), CALL, ()) for tag in holders)
    vectors, positions = {}, {}
    for tag, response in zip(holders, responses, strict=True):
        if response is None:
            raise OperationFailed(f"node {tag} cannot read the kept files of '{name}'. Move them {_MOVE_AWAY}.")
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


async def create_from(
    databases: Databases, state: ClusterState, record: Record, copy_count: int, source: str, holders: Sequence[str]
) -> CreatedDatabase:
    """Create a database on the kept files of `source`, and add its other copies, first on the nodes with a folder."""
    asked = Topology.of_record(record)
    named = database_topology.named_members(asked)
    database_topology.place(copy_count, named, list(topology.nodes(state.topology)), (), ())  # for its refusals
    alone = database_topology.in_record(record, database_topology.with_members(asked, [source]))
    created = await databases.create(alone, 1, [source])
    preferred = [tag for tag in dict.fromkeys((*named, *holders)) if tag != source]
    for node in [*preferred, *[None] * copy_count][: copy_count - 1]:  # None leaves the choice to the cluster.
        await databases.add_instance(created.name, node, None)
    await databases.filled_elsewhere(created.name)
    return replace(created, raft_index=state.raft_index, topology=state.records.topology(created.name))
