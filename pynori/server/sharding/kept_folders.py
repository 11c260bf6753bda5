"""Finds the folders that a soft deletion of a database has left on the nodes.

A new database of the same name takes over these folders. It must get those of all shards or of none, because it would
otherwise silently lack a part of the documents. Its instances on other nodes have yet to be filled.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from pynori.cluster.model import sharding, topology
from pynori.cluster.model.records import check_name
from pynori.cluster.state import ClusterState
from pynori.errors import AlreadyExists, OperationFailed, Unavailable
from pynori.security.key_ring import is_encrypted
from pynori.server.databases.databases import Databases
from pynori.server.databases.files import KeptStanding
from pynori.sharding.shards import Instance, Network, together

CALL: Final = "has folder"
STANDING_CALL: Final = "kept standing"
ENCRYPTION_CALL: Final = "kept encryption"
ADDITION_CALL: Final = "check addition"
ADDITION_S_MAX: Final = 2.0  # A node that hangs delays the command that gives it an instance for this long.
RESPONSE_S_MAX: Final = 0.5  # A node that hangs delays the creation of an unsharded database for this long.


def serve(databases: Databases, state: ClusterState, name: str, *_: object) -> bool:
    """Handle another node's call: return whether this node has a folder that a new database would take over."""
    files = databases.files
    return files.exist(name) and not files.is_left_over(name) and state.files.deleted_here(name) is None


async def serve_standing(databases: Databases, state: ClusterState, name: str, *_: object) -> KeptStanding | None:
    """Handle another node's call for `DatabaseFiles.read_kept`."""
    async with databases.turn(name):
        if state.records.has(name):
            raise AlreadyExists(f"Database '{name}' already exists!")
        return await databases.files.read_kept(name)


def serve_encryption(databases: Databases, name: str, *_: object) -> bool | None:
    """Handle another node's call: return whether the folder of a name is encrypted, or None if there is none."""
    path = databases.files.path(name)
    return is_encrypted(path) if path is not None and databases.files.exist(name) else None


async def serve_addition(databases: Databases, name: str, *_: object) -> None:
    """Handle another node's call for `Databases.check_addition`."""
    await databases.check_addition(name)


async def check_addition(network: Network, name: str, node: str) -> None:
    """Raise OperationFailed if a node says that its folder is in the way of a new instance.

    A node that does not respond gets the instance, and then refuses to open it.
    """
    if network.is_reachable(node):
        with suppress(Unavailable, TimeoutError):
            async with asyncio.timeout(ADDITION_S_MAX):
                await network.send(Instance(node, name, ""), ADDITION_CALL, ())


async def kept_shards(state: ClusterState, network: Network, name: str) -> list[dict[str, Any]]:
    """Return the Number, Buckets and Members of the shards whose folders are there, or none if no folder is.

    Raises OperationFailed if some shard is missing.
    """
    recorded_shards = state.sharded.kept_shards(name)
    shards = await together(_with_holders(state, network, name, shard) for shard in recorded_shards)
    missing = [sharding.group_name(name, shard["Number"]) for shard in shards if not shard["Members"]]
    if missing and len(missing) < len(shards):
        raise OperationFailed(
            f"a deleted database '{name}' has left the folders of its shards, but not {', '.join(missing)}. "
            "Put those back, and delete any file `left-over` in them. Or move the others away."
        )
    if missing or not shards:
        return []
    if sharding.union(shard["Buckets"] for shard in shards) != sharding.ALL_BUCKETS:
        raise OperationFailed(
            f"a deleted database '{name}' had lost a shard, and has left the folders of the others. "
            "Export them, and move them away."
        )
    return shards


async def refuse_unsharded_folder(state: ClusterState, network: Network, name: str) -> None:
    """Raise OperationFailed if a deleted unsharded database may have left its folder, which shards do not use."""
    if holders := await find_holders(state, network, name, is_patient=True):
        raise OperationFailed(
            f"a deleted database '{name}' has left its folder on node {', '.join(holders)}. To use it, create the "
            "database on that node without shards, and divide it. Otherwise move the folder away."
        )
    if silent_nodes := state.files.kept_on(name):
        raise OperationFailed(
            f"node {', '.join(sorted(silent_nodes))} may have kept the folder of a deleted database '{name}', and does "
            "not respond. Start or remove that node first."
        )


async def find_holders(state: ClusterState, network: Network, name: str, is_patient: bool = False) -> list[str]:
    """Return the nodes that say in time that they have the folder of an unsharded database.

    A node that says that it has none is taken out of the cluster's note of kept files. A silent one stays in it, and
    so makes the members of the new database wait (`cluster/commands/kept_files.py`).
    """
    check_name(name)

    async def has_folder(node: str) -> bool | None:
        with suppress(Unavailable, TimeoutError):
            async with asyncio.timeout(None if is_patient else RESPONSE_S_MAX):
                return bool(await network.send(Instance(node, name, ""), CALL, ()))
        return None

    deletions = state.files.kept_on(name)
    nodes = list(filter(network.is_reachable, topology.nodes(state.topology)))
    responses = dict(zip(nodes, await together(map(has_folder, nodes)), strict=True))
    if outdated := {node: index for node, index in deletions.items() if responses.get(node) is False}:
        await state.files.forget_kept(name, outdated)
    return [node for node in nodes if responses[node]]


async def _with_holders(state: ClusterState, network: Network, name: str, shard: Mapping[str, Any]) -> dict[str, Any]:
    """Return a shard's description, with only those Members that still have its folder."""
    group = sharding.group_name(name, shard["Number"])
    holders = []
    for node in shard["Members"]:
        try:
            if node in topology.nodes(state.topology) and await network.send(Instance(node, group, ""), CALL, ()):
                holders.append(node)
        except Unavailable as error:
            raise OperationFailed(
                f"node {node} may have kept '{group}' of a deleted database, and does not respond: {error.message}"
            ) from error
    return {**shard, "Members": holders}
