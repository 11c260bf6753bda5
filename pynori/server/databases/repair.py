"""Replaces this node's instance of a database with a new copy from another member.

The instance takes no more requests while it hands over its last writes, so no acknowledged write goes with its files.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from pynori_core.base import EngineError

from pynori import limits
from pynori.cluster.model import change_vectors
from pynori.cluster.state import ClusterState
from pynori.errors import DatabaseNotRelevant, OperationFailed, PynoriError
from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase

VectorAt = Callable[[str], Awaitable[str | None]]  # of the instance on a node; None: it is down, closed or damaged


async def repair(state: ClusterState, databases: Databases, name: str, vector_at: VectorAt, force: bool) -> str:
    """Delete the files here, and begin the copy. Returns the tag of its source. Raises: OperationFailed."""
    await state.driver.read_barrier()
    tag, records = state.node_tag, state.records
    async with databases.turn(name):
        if not records.is_here(name):
            raise DatabaseNotRelevant(f"Database '{name}' is not on node {tag}")
        name, known = records.shared(name)["DatabaseName"], records.shared(name)["Topology"]
        sound: list[str] = [each for each in known["Members"] if each != tag and await vector_at(each) is not None]
        if not sound:
            raise OperationFailed(
                f"no other member has a sound copy of {name} open. Start one, restore a backup, or run pynori salvage."
            )
        opened, source = databases.look_up(name.lower())[0], sound[0]
        if opened is not None and not force:
            source = await _hand_over(databases, opened, sound, vector_at)
        try:
            with suppress(EngineError, PynoriError):  # damaged files may fail their last checkpoint
                await databases.close(name)
            await records.delete(name, True, [tag])  # a lock against deletion is about the data, which stays
        except BaseException:
            await databases.open(name)
            raise
        databases.forget_failure(name)
        await databases.files.remove(name, None)
    try:
        await databases.add_instance(name, tag, source)
    except PynoriError as error:
        advice = f"Run: pynori database add-node {name} {tag}"
        raise OperationFailed(f"the files are gone, but the copy has not begun: {error.message}. {advice}") from None
    if records.shared(name)["Topology"]["ReplicationFactor"] < (factor := known["ReplicationFactor"]):
        await records.change_topology(name, lambda now: {**now, "ReplicationFactor": factor})
    return source


async def _hand_over(databases: Databases, opened: OpenDatabase, sound: list[str], vector_at: VectorAt) -> str:
    """Close the instance when one of these nodes has all its writes, and return that node. Else it is served again."""
    loop, database = asyncio.get_running_loop(), opened.database
    deadline = loop.time() + limits.REPAIR_HAND_OVER_MS / 1_000

    async def holder() -> str:
        own = change_vectors.read(database.change_vector)
        while loop.time() < deadline and not databases.is_closing:
            for tag in sound:
                if change_vectors.covers(change_vectors.read(await vector_at(tag) or ""), own):
                    return tag
            await asyncio.sleep(limits.REPLICATION_NEWS_MS / 1_000)
        raise OperationFailed("the instance has writes that no other member has. To give them up, add --force.")

    databases.withdraw(opened.name)
    try:
        await asyncio.gather(*(link.close("the database is being repaired") for link in opened.replication.incoming))
        source = await holder()
    except BaseException:
        await databases.admit(opened)
        raise
    with suppress(EngineError, PynoriError):
        await opened.close()
    # A bulk insert that began earlier has gone on writing.
    for _ in range(limits.REPAIR_LAST_LOOKS):
        if not await databases.files.has_more(opened.name, await vector_at(source) or ""):
            return source
        await asyncio.sleep(limits.REPLICATION_NEWS_MS / 1_000)
    await databases.open(opened.name)
    raise OperationFailed("the instance took writes until it was closed. Try again, or add --force to give them up.")
