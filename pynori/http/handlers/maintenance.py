"""The routes with which an operator maintains a running cluster.

They replace and drain nodes, move databases and tasks, repair an instance, pause replication, run checkpoints and move
journals.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any
from urllib.parse import quote

from pynori.cluster.model import database_topology
from pynori.cluster.model.database_topology import ALL_NODES, Topology
from pynori.cluster.model.hand_over import Terms
from pynori.cluster.model.records import Record
from pynori.cluster.model.strong import is_strong
from pynori.cluster.model.task_definitions import json_to_edit
from pynori.errors import InvalidArgument, NodesNotReachable, OperationFailed
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.handlers.databases import named_record, record_of, refuse_sharded
from pynori.http.handlers.tasks import mentors_of
from pynori.letters import to_lower
from pynori.replication.relay import relay
from pynori.runtime.files import filesystem
from pynori.runtime.files.journal_folders import journal_folder, move_journals
from pynori.runtime.sharding.shard_names import describe_group
from pynori.runtime.system.host import is_within
from pynori.server.databases import relocation
from pynori.server.databases.databases import Databases
from pynori.server.databases.ongoing import TASK_TYPES, check_tasks_on_shards, find_task, own_task

PASSED_ON_WAIT_MS = 3_600_000  # moving large journals takes long


async def replace_node(request: Request) -> Response:
    """Replace the lost node `nodeTag` with the empty one at `url`, for all its databases and shards."""
    request.note(force=request.flag("force"))
    return await _replace_node(request, is_dry_run=False)


async def preview_replacement(request: Request) -> Response:
    """Return what the replacement of node `nodeTag` by the one at `url` would copy and lose, or why it is refused."""
    return await _replace_node(request, is_dry_run=True)


async def _replace_node(request: Request, is_dry_run: bool) -> Response:
    server, tag, url = request.server, request.named_node("nodetag"), request.required("url")
    new_tag, plan = await relocation.replace_node(
        server.state, server.nodes, server.databases, tag, url, request.flag("force"), is_dry_run
    )
    request.note(losses=plan.losses)
    losses = {"EmptyShards": plan.empty_shards, "MovingShards": plan.moving_shards, "Losses": plan.losses}
    return json_response({"NodeTag": new_tag, **losses, **_report_plan(request, plan)})


async def preview_removal(request: Request) -> Response:
    """Return what the removal of database `name` from `node` would lose, or why it is refused."""
    server, name, tag = request.server, request.named_database(), request.named_node("node")
    await server.state.driver.read_barrier()
    record = named_record(request, name)
    instances, group = Topology.of_record(record).instances, describe_group(record["DatabaseName"])
    if tag not in instances:
        raise InvalidArgument(f"node '{tag[:40]}' has no instance of {group}")
    if instances == [tag]:
        return json_response({"DeletesDatabase": True, "Losses": [f"the only copy of {group}"]})
    terms = Terms(keeps_files=request.flag("keep-files"), force=request.flag("force"))
    losses = await server.databases.preview_removal(name, [tag], terms)
    return json_response({"DeletesDatabase": False, "Losses": losses})


async def spread(request: Request) -> Response:
    """Make the copies that databases lack, and balance them over the nodes. `without` names a node to be emptied."""
    server = request.server
    without = request.tag_of(request.text("without"))
    request.note(without=without)
    plan = await relocation.spread(server.state, server.databases, without, request.flag("dry-run"))
    leads = [{"Database": lead.database, "From": lead.source, "To": lead.target} for lead in plan.leads]
    return json_response(_report_plan(request, plan) | ({"Leads": leads} if leads else {}))


def _report_plan(request: Request, plan: relocation.Plan) -> dict[str, Any]:
    """Add the moves of a plan to the audit log, and return the plan as fields of a response."""
    request.note(moves=[list(move) for move in plan.moves])
    moves = [{"Database": move.database, "From": move.source or None, "To": move.target} for move in plan.moves]
    return {"Moves": moves, "Blocked": plan.blocked}


async def repair(request: Request) -> Response:
    """Replace this node's files of the database `name` with a copy from another member. `force` gives up writes."""
    from pynori.server.databases.repair import repair

    server, name = request.server, request.required("name")
    request.note(force=request.flag("force"))
    refuse_sharded(request, name)
    work = repair(server.state, server.databases, name, request.flag("force"))
    source, loss = await server.databases.uninterrupted(f"repair of {name}", work)
    losses = [loss] if loss else []
    request.note(losses=losses)
    return json_response({"NodeTag": server.node_tag, "From": source, "Losses": losses})


async def recover(request: Request) -> Response:
    """Continue the strong database `name` from its instance on `node`, because its majority is lost for good."""
    server = request.server
    name = named_record(request, request.required("name"))["DatabaseName"]
    tag = request.named_node("node")
    force = request.flag("force")
    is_dry_run = request.flag("dry-run")
    request.note(database=name, node=tag, force=force)
    if tag not in server.state.records.instances(name):
        raise InvalidArgument(f"node '{tag[:40]}' has no instance of {describe_group(name)}")
    if tag != server.node_tag:
        query = {"name": name, "node": tag, "force": to_lower(str(force)), "dry-run": to_lower(str(is_dry_run))}
        return await _pass_on(request, tag, "POST", "/admin/databases/recover", query)
    losses = [await server.strong_recovery.recover(name, force, is_dry_run)]
    request.note(losses=losses)
    return json_response({"NodeTag": tag, "Losses": losses})


async def _pass_on(request: Request, tag: str, method: str, path: str, query: dict[str, str]) -> Response:
    state = request.server.state
    body = await relay(state.node_urls(state.url)[tag], state.tls, path, query, method, PASSED_ON_WAIT_MS)
    if body is None:
        raise NodesNotReachable(f"node {tag} does not respond")
    return Response(200, body)


async def on_node(request: Request) -> Response:
    """Pass `action` (checkpoint, journals or repair) for the database `name` on to `node`, and return its response."""
    state, tag, action = request.server.state, request.named_node("node"), request.required("action")
    name = named_record(request, request.named_database())["DatabaseName"]
    path = f"/databases/{quote(name, safe='')}/admin/{action}"
    requests: dict[str, tuple[str, str, dict[str, str]]] = {
        "checkpoint": ("POST", path, {}),
        "journals": ("PUT", path, {"folder": request.text("folder")}),
        "repair": ("POST", "/admin/databases/repair", {"name": name, "force": to_lower(str(request.flag("force")))}),
    }
    if action not in requests:
        raise InvalidArgument(f"'action' must be one of {', '.join(requests)}, got '{action[:40]}'")
    if tag not in state.records.instances(name):
        raise InvalidArgument(f"node '{tag[:40]}' has no instance of {describe_group(name)}")
    method, path, query = requests[action]
    request.note(database=name, node=tag, passed_on=action, **query)
    response = await _pass_on(request, tag, method, path, query)
    if action == "repair":  # the caller asks this node next whether the new copy is complete
        await request.server.databases.catch_up("")
    return response


async def forget_slot(request: Request) -> Response:
    """Stop trying to drop the replication slot `name` of a removed CDC sink, whose source is gone for good."""
    await request.server.cdc_slots.forget(request.required("name"))
    return Response(204)


async def drain(request: Request) -> Response:
    """Move the clients, tasks and leads of node `nodeTag` to other nodes; with `value=false`, end that."""
    server = request.server
    still_served = await relocation.drain(
        server.state, server.databases, request.named_node("nodetag"), request.flag("value", True)
    )
    return json_response({"StillServed": still_served})


async def pause_replication(request: Request) -> Response:
    """Pause all replication of the database, or that to and from `node`; with `value=false`, resume it."""
    state, node, pauses = request.server.state, request.tag_of(request.text("node")), request.flag("value", True)
    if pauses and is_strong(record_of(request)):
        raise OperationFailed("the replication of a strong database cannot be paused, because every write needs it")

    def change(topology: Topology) -> Topology:
        paused = set(topology.paused)
        if node and node not in {*topology.instances, *paused} - {ALL_NODES}:
            raise InvalidArgument(f"node '{node[:40]}' has no instance of the database")
        if pauses:
            paused.add(node or ALL_NODES)
        else:
            paused = paused - {node} if node else set()
        return database_topology.with_paused(topology, sorted(paused))

    index = await state.records.change_topology(request.database_name, change)
    return json_response({"RaftCommandIndex": index, "Paused": Topology.of_record(record_of(request)).paused})


async def move_task(request: Request) -> Response:
    """Make `node` the mentor of the task or subscription `taskName`. `type` decides between tasks of the same name."""
    state, name, node = request.server.state, request.required("taskname"), request.named_node("node")
    record, wanted_type = record_of(request), request.text("type")
    if node not in (members := mentors_of(request, record)):
        names = ", ".join(map(state.naming.names.name_of, members))
        given = request.required("node")[:40]
        raise InvalidArgument(f"the node must be a member of the database ({names}), got '{given}'")
    kinds = {kind.name: kind for kind in TASK_TYPES if find_task(record, kind, 0, name) is not None}
    subscriptions = request.open_database().subscriptions
    type_names = [*kinds, *(["Subscription"] if subscriptions.store.get(name) is not None else [])]
    type_names = [kind for kind in type_names if wanted_type in ("", kind)]
    if len(type_names) != 1:
        what_exists = f"tasks of the types {' and '.join(type_names)}" if type_names else "no task"
        raise InvalidArgument(f"the database has {what_exists} with the name '{name[:100]}'")
    mentor: dict[str, Any] = {"MentorNode": node, "PinToMentorNode": request.flag("pin")}

    def change(stored: Record) -> None:
        json_to_edit(own_task(stored, kinds[type_names[0]], 0, name)).update(mentor)
        check_tasks_on_shards(stored)

    if type_names[0] in kinds:
        await state.records.update(request.database_name, change)
    else:
        await subscriptions.update({"Name": name, **mentor}, "")
    return json_response({"RaftCommandIndex": state.raft_index, "TaskType": type_names[0], "ResponsibleNode": node})


async def checkpoint(request: Request) -> Response:
    """Write all committed changes of this node's instance from its journals to its data file."""
    await asyncio.to_thread(request.open_database().database.checkpoint)
    return json_response({"NodeTag": request.server.node_tag})


async def put_journals(request: Request) -> Response:
    """Move the journals of this node's instance into `folder`, or without one back beside the data file."""
    databases, folder_text = request.server.databases, request.text("folder")
    root = Path(folder_text) if folder_text else None
    request.note(folder=folder_text)
    if root is not None and not (root.is_absolute() and filesystem.is_dir(root)):
        raise InvalidArgument(f"'folder' must be the absolute path of a folder on the node, got '{folder_text[:200]}'")
    data = request.server.data_directory
    if root is not None and data is not None and is_within(root.resolve(), data.databases.resolve()):
        raise InvalidArgument(f"'folder' must be outside of {data.databases}, got '{folder_text[:200]}'")
    name = request.database_name
    folder = await databases.uninterrupted(f"move of the journals of {name}", _move_journals(databases, name, root))
    return json_response({"NodeTag": request.server.node_tag, "Path": str(folder)})


async def _move_journals(databases: Databases, name: str, root: Path | None) -> Path:
    async with databases.turn(name):
        opened = databases.find(name)
        if (directory := opened.database.directory) is None:
            raise OperationFailed("the database is in memory, so it has no journals on a disk")
        databases.withdraw(opened)
        try:
            await opened.close()
            await asyncio.to_thread(move_journals, directory, root)
        except OSError as error:
            raise OperationFailed(f"the journals cannot be moved: {error}") from error
        finally:
            await databases.open(opened.name)
    return journal_folder(directory)
