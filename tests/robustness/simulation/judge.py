"""Judges a cluster after its faults: whether it is in order again, and has lost nothing.

`not_well` lists what the cluster may still repair, so the run polls it until it is empty. `problems` then lists what
is wrong for good, such as a lost write. Each write has a number that its document keeps; see clients.py.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import closing
from typing import TYPE_CHECKING, Any

from pynori.cluster.model import topology
from pynori.cluster.model.compare_exchange import VALUES
from pynori.documents.extension_check import check_attachments
from pynori.drill.exchange_history import violations
from pynori.runtime.reporting.problems import Severity
from pynori.server.databases.open_database import OpenDatabase
from tests.core.carrying import values_of
from tests.robustness.simulation.clients import CARRIER, TRANSACTED, seen_in

if TYPE_CHECKING:
    from tests.robustness.simulation.node import Node
    from tests.robustness.simulation.world import World

TASKS = ("promotion of nodes", "DatabaseService", "Supervision", "DiskWatch")


def not_well(world: World) -> list[str]:
    """Return the reasons why the cluster has not recovered yet, or an empty list if it has."""
    if reasons := cluster_not_well(world):
        return reasons
    members = _members(world)
    if unaware := [node.name for node in members if _knows_of_full_disk(node)]:
        return [f"{unaware} have yet to see that their disks have room"]
    return [reason for name in _state(members[0]).records.names() for reason in _unlike_instances(world, members, name)]


def cluster_not_well(world: World) -> list[str]:
    """Return those reasons of `not_well` that do not concern the instances of a database."""
    if world.clients.pending:
        return [f"no end of {world.clients.pending}"]
    down = [node.name for node in world.nodes if node.server is None]
    if down:
        return [f"not up: {down}"]
    members = _members(world)
    waiting = [node.name for node in world.nodes if node.waits]
    if not members or waiting:
        return [f"of {len(members)} nodes there is a cluster, {waiting} wait for it"]
    return [*_unlike_states(members), *(world.operator.undone() if world.plan.is_operated else ())]


def _knows_of_full_disk(node: Node) -> bool:
    watch = None if node.server is None else node.server.disk_watch
    return watch is not None and watch.last is not None and watch.last.refuses


def _members(world: World) -> list[Node]:
    return [node for node in world.nodes if node.is_member]


def _state(node: Node) -> Any:
    assert node.server is not None
    return node.server.state


def _unlike_states(members: list[Node]) -> Iterator[str]:
    """Yield a message for each way in which the nodes disagree about the members, the leader or the Raft index."""
    first = _state(members[0])
    known = topology.nodes(first.topology)
    if sorted(peer["url"] for peer in known.values()) != sorted(node.url for node in members):
        yield f"{members[0].name} knows {[peer['url'] for peer in known.values()]} of {[node.name for node in members]}"
    if any(peer["role"] == topology.PROMOTABLE for peer in known.values()):
        yield f"somebody is not promoted: {known}"
    for node in members:
        state = _state(node)
        if not state.leader_tag or state.leader_tag != first.leader_tag:
            yield f"{node.name} follows '{state.leader_tag}', {members[0].name} '{first.leader_tag}'"
        if state.raft_index != first.raft_index:
            yield f"{node.name} is at {state.raft_index}, {members[0].name} at {first.raft_index}"
        if state.tables["creating"] or state.tables["deleting"]:
            yield f"{node.name} has notes: {state.tables['creating']} {state.tables['deleting']}"


def _unlike_instances(world: World, members: list[Node], name: str) -> Iterator[str]:
    """Yield a message for each way in which a database's instances are not all Members, open, linked and equal."""
    state = _state(members[0])
    known = state.records.get(name)["Topology"]
    if known["Promotables"] or known["Rehabs"]:
        yield f"{name} is not in order: Members {known['Members']}, {known['Promotables']}, {known['Rehabs']}"
        return
    holders = [(node, node.find(name)) for node in members if node.tag in known["Members"]]
    opened = [(node, instance) for node, instance in holders if instance is not None]
    if len(opened) < len(known["Members"]):
        yield f"{name} is open at {[node.name for node, _ in opened]} of {known['Members']}"
        return
    for node, instance in opened:
        disconnected = [link.destination.name for link in instance.replication.outgoing if not link.is_connected]
        if disconnected or len(instance.replication.outgoing) != len(opened) - 1:
            yield f"{name} at {node.name} has no link to {disconnected} of {len(opened) - 1}"
        if instance.replication.lineage.is_recovering or _state(node).driver.guard.is_active:
            yield f"{name} at {node.name} has not recovered from an old copy"
        # Copies that are missing after the removal of a node wait for an operator.
        errors = [problem for problem in instance.problems() if problem.severity is not Severity.HINT]
        if left := [problem.text for problem in errors if problem.kind not in ("copies", "conflicts")]:
            yield f"{name} at {node.name} still reports {left}"
        if instance.database.conflict_count and world.plan.rule != "none":
            yield f"{name} at {node.name} has {instance.database.conflict_count} conflicts left"
    contents = [content(instance) | values_of(instance.database.snapshot()) for _, instance in opened]
    for (node, _), theirs in zip(opened[1:], contents[1:], strict=True):
        for id in sorted(theirs.keys() | contents[0].keys()):
            if theirs.get(id) != contents[0].get(id):
                yield f"{name} {id}: {opened[0][0].name} has {contents[0].get(id)}, {node.name} has {theirs.get(id)}"


def content(opened: OpenDatabase) -> dict[str, list[tuple[str, tuple[int, ...] | None]]]:
    """Return the versions of each document as (change vector, write numbers).

    A deletion in conflict has None for numbers.
    """
    versions_by_id: dict[str, list[tuple[str, tuple[int, ...] | None]]] = {}
    for item in opened.database.items_since(0):
        if item.kind == "TOMBSTONE":
            continue
        numbers = tuple(sorted(seen_in(item.json))) if item.json else None
        versions_by_id.setdefault(item.id, []).append((item.change_vector, numbers))
    return {id: sorted(versions) for id, versions in versions_by_id.items()}


def problems(world: World) -> list[str]:
    """What is wrong and will not repair itself."""
    members = _members(world)
    return [
        *violations(world.clients.work.history),
        *_ended_tasks(world),
        *_unlike_values(members),
        *_lost(world, members),
        *(world.operator.problems() if world.plan.is_operated else ()),
    ]


def _ended_tasks(world: World) -> Iterator[str]:
    """Yield a message for each background task that should be running and is not."""
    for node in world.nodes:
        assert node.server is not None
        running = {task.get_name() for task in asyncio.all_tasks(node.loop)}
        wanted = list(TASKS)
        for opened in node.server.databases.open_databases():
            wanted += [f"conflicts of {opened.name}", f"tombstones of {opened.name}"]
            wanted += [
                f"replication to {link.destination.name} of {opened.name}" for link in opened.replication.outgoing
            ]
        for name in wanted:
            if name not in running:
                yield f"{node.name} runs no task '{name}' any more"


def _unlike_values(members: list[Node]) -> Iterator[str]:
    """Yield a message for each node whose compare-exchange values differ from those of the first node."""
    first = dict(_state(members[0]).store.scan(VALUES, ""))
    for node in members[1:]:
        if dict(_state(node).store.scan(VALUES, "")) != first:
            yield f"the values of {node.name} and {members[0].name} differ"


def _lost(world: World, members: list[Node]) -> Iterator[str]:
    """Yield a message for each acknowledged change that is missing without a known, legitimate reason."""
    work = world.clients.work
    state = _state(members[0])
    for name in state.records.names():
        group = f"{name}/{state.records.group_id(name)}"
        opened = [instance for node in members if (instance := node.find(name)) is not None]
        versions_by_id = content(opened[0])
        instances = _ids(opened)
        for write in work.writes:
            if write.database != group:
                continue
            versions = versions_by_id.get(write.id, [])
            if any(numbers is not None and write.number in numbers for _, numbers in versions):
                continue
            if write.number in work.deleted or write.number in work.resolved_away or work.is_forgotten(write):
                continue
            removed = write.instance not in instances
            if world.plan.is_operated:
                if world.operator.may_have_lost(write, instances):
                    continue
            elif removed and (not write.is_replicated or work.deleted_instances[name] > 1 or work.forgotten):
                continue  # the instance that took it was deleted, and its files kept if others lacked what they hold
            yield f"{write} is part of none of {versions}"
        for write, vector in work.deletions:
            is_back = any(
                vector == stored_vector and numbers is not None
                for stored_vector, numbers in versions_by_id.get(write.id, [])
            )
            if is_back and write.database == group and write.instance in instances and not work.is_forgotten(write):
                yield f"{write} has deleted {vector}, which is back"
        yield from _unlike_transacted(world, state, name, group, versions_by_id)
        yield from _lost_extensions(world, group, opened)
        if name == world.db:
            yield from world.stories.problems(opened[0].database, instances)


def _ids(opened: list[OpenDatabase]) -> set[str]:
    """The ids of these instances, and those that they had before."""
    return {id for instance in opened for id in instance.replication.lineage.ids}


def _lost_extensions(world: World, group: str, opened: list[OpenDatabase]) -> Iterator[str]:
    """Yield a message if increments were lost or counted twice, or if an instance lacks an attachment's content."""
    work, instances = world.clients.work, _ids(opened)
    acknowledged = sum(
        write.database == group and write.instance in instances and not work.is_forgotten(write)
        for write in work.carried
    )
    counted = values_of(opened[0].database.snapshot()).get(f"COUNTER {CARRIER}", {}).get("acts", 0)
    if not acknowledged <= counted <= work.counts["carry tried"]:
        yield f"{group} counts {counted} of {acknowledged} acknowledged increments"
    for instance in opened:
        with closing(instance.database.snapshot()) as snapshot:
            yield from check_attachments(snapshot)


def _unlike_transacted(world: World, state: Any, name: str, group: str, there: dict[str, Any]) -> Iterator[str]:
    """Yield a message if the value and the document of the transactions differ, or lack an acknowledged number."""
    stored = state.compare_exchange.get(name, TRANSACTED)
    value = set() if stored is None else seen_in(stored.value)
    document = {number for _, numbers in there.get("tx/1", []) for number in numbers or ()}
    if value != document:
        yield f"transactions of {name} have left {sorted(value)} as a value and {sorted(document)} as a document"
    if not world.clients.work.transacted.get(group, set()) <= value:
        yield f"of transactions {sorted(world.clients.work.transacted[group])} only {sorted(value)} are there"
