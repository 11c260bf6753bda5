"""The routes that create, delete, list, disable and lock databases, and that change their settings and topology.

A database's *record* is its definition in the cluster's state. Its *topology* lists the nodes that have an instance of
it. The first functions here compare a record that a client has sent back with the stored one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any

from pynori import limits
from pynori.cluster.model import database_topology, strong, topology
from pynori.cluster.model.database_topology import LISTS_OF_NODES, Topology
from pynori.cluster.model.hand_over import Terms, note_departures
from pynori.cluster.model.records import DEFAULTS, NULLABLE, Record
from pynori.cluster.model.sharding import plain_name
from pynori.cluster.model.stored_json import as_object
from pynori.errors import (
    ConcurrencyError,
    Conflict,
    DatabaseDoesNotExist,
    DatabaseNotRelevant,
    InvalidArgument,
    NamedDatabaseDoesNotExist,
    OperationFailed,
    PynoriError,
)
from pynori.http.core.access import Permission
from pynori.http.core.barriers import with_latest_record
from pynori.http.core.request import Request, one_spelling
from pynori.http.core.response import Reply, Response, json_response
from pynori.http.core.secrets import shown_to
from pynori.letters import to_lower
from pynori.runtime.time.clock import wire_time
from pynori.server import health
from pynori.server.base.bodies import OBJECT, SWITCH, TEXTS, typed
from pynori.server.base.conditions import ONLINE, Condition
from pynori.server.creation import Creation
from pynori.server.databases.record_checks import (
    MISSING_TASKS,
    checked_settings,
    checked_topology,
    refuse_missing_settings,
)
from pynori.server.parts.tenants.settings import operators_settings, stated_limits, with_operators_settings_of
from pynori.server.sample.shop import load_shop
from pynori.server.sample.trading_house import fill_sample
from pynori.server.sharding.changes import with_default_shards
from pynori.server.sharding.status import shown_record, summary

# The server alone writes these, and clients send them back in another form.
BOOKKEEPING = ("AutoIndexes", "IndexesHistory", "RollingIndexes")
# The parts of a record that must come back unchanged in an update.
FIXED = [
    name
    for name in (*DEFAULTS, *NULLABLE, "Topology", "SchemaValidation", *MISSING_TASKS)
    if name not in ("Settings", "Disabled", *BOOKKEEPING)
]
# Within those parts, added properties are normally ignored. Adding one of these, or a key in one, counts as a change.
ADDABLE = (
    "Collections",
    "Default",
    "ResolveByCollection",
    "NamedValues",
    "IdentityPartsSeparator",
    "ValidatorsPerCollection",
)


def update_record(stored: Record, given: Record, etag: int) -> None:
    """Apply the settings of a record that a client has read, changed and sent back to `stored`.

    Indexes, tasks and the topology have requests of their own, which check them, so they must come back unchanged.
    The caller applies `Disabled`, which closes or opens the database.
    etag: of the record that was read. Raises: ConcurrencyError, InvalidArgument.
    """
    if stored["Etag"] != etag:
        raise ConcurrencyError(f"the record of '{stored['DatabaseName']}' has the etag {stored['Etag']}, not {etag}")
    for name in FIXED:
        old, new = stored.get(name), given.get(name)
        is_table = DEFAULTS.get(name) == {} and isinstance(new, dict)
        if _differs(old, new) or (is_table and _folded(stored[name]).keys() != _folded(given[name]).keys()):
            raise InvalidArgument(
                f"an update of the record may change only 'Settings' and 'Disabled', got another '{name}'"
            )
    if typed(given, Settings=OBJECT).get("Settings") is not None:
        settings = checked_settings(given["Settings"])
        refuse_missing_settings(settings, stored["Settings"])
        stored["Settings"] = settings


def _update_as_shown(shown: Record, given: Record, etag: int, stored: Record) -> None:
    """Apply `update_record` to a record of which clients read some fields in another form, that of `shown`."""
    updated = {**stored, **shown}
    update_record(updated, given, etag)
    stored["Settings"] = updated["Settings"]


def _differs(old: Any, new: Any) -> bool:
    """Return whether a client has changed a part of the record.

    Each client drops properties that it does not know and adds its own, so such differences are ignored.
    """
    if isinstance(old, dict) and isinstance(new, dict):
        old_folded = _folded(old)
        if any(_adds(old_folded.get(name.upper()), new.get(name)) for name in ADDABLE):
            return True
        new_folded = _folded(new)
        return any(_differs(value, new.get(name, new_folded.get(name.upper()))) for name, value in old.items())
    if isinstance(old, list) and isinstance(new, list):
        return len(old) != len(new) or any(map(_differs, old, new))
    return new is not None and bool(old or new) and old != new


def _adds(old: Any, new: Any) -> bool:
    """Return whether `new` is set where `old` is not, or has an object or a table under a name that `old` lacks."""
    if isinstance(old, dict) and isinstance(new, dict):
        old_folded = _folded(old)
        return any(name not in old_folded and isinstance(value, dict) for name, value in _folded(new).items())
    return bool(new) and not old


def _folded(table: dict[str, Any]) -> dict[str, Any]:
    """Return a table with its keys in upper case. The Node.js client capitalizes all keys, also users' own names."""
    return {name.upper(): value for name, value in table.items()}


LOCK_MODES = ("Unlock", "PreventDeletesIgnore", "PreventDeletesError")
# Parts of a record without secrets, in which users may give any name to a field or a collection.
DEFINITIONS = (
    "Indexes", "AutoIndexes", "IndexesHistory", "RollingIndexes", "Revisions", "TimeSeries", "ConflictSolverConfig",
    "SchemaValidation", "Catalog",
)  # fmt: skip


async def _choose_replication_factor(request: Request, record: Record) -> int:
    """Return the replication factor of a new database. With more than there are nodes, it gets a copy on each."""
    state = request.server.state
    requested = request.number("replicationfactor", 0, 0, 1_000) or _copies_named_in(record)
    if not state.is_passive and not state.topology_id:
        await state.driver.read_barrier()  # this node has just joined, and knows only itself
    if (requested or limits.NEW_DATABASE_COPIES) > len(topology.nodes(state.topology)):
        await request.server.databases.catch_up("")
    return strong.copy_count(requested, state.topology)


def _copies_named_in(record: Record) -> int:
    """Return the least number of copies that a record asks for in its topology or those of its shards, or 0."""
    shards = as_object(as_object(record.get("Sharding")).get("Shards")).values()
    groups = [Topology(as_object(shard)) for shard in shards] or [Topology.of_record(record)]
    counts = [max(group.replication_factor, len(group.members)) for group in groups]
    return max(1, min(counts)) if any(counts) else 0


async def create(request: Request) -> Response:
    """Create a database from its record; with the `ETag` of an existing record, change `Settings` and `Disabled`.

    With `empty`, refuse to take over the kept files of an earlier database. With `listKept`, return the nodes whose
    files it takes over as `KeptFilesOn`.
    """
    record = request.json_object()
    name = request.text("name") or record.get("DatabaseName")
    if not isinstance(name, str) or not name:
        raise InvalidArgument("the request must name a database in 'name' or 'DatabaseName'")
    record["DatabaseName"] = name = one_spelling(name)
    request.note(database=name)
    if isinstance(record.get("Topology"), dict):
        record["Topology"] = request.with_tags(record["Topology"], *LISTS_OF_NODES)
    records, etag = request.server.state.records, (request.etag(b"etag") or "")[:20]
    if etag.isdecimal() and int(etag) and (existing := record_for_clients(request, name)):
        disabled = typed(record, Disabled=SWITCH).get("Disabled")
        shown = {field: existing[field] for field in ("Topology", "Sharding")}
        change = partial(_update_as_shown, shown, record, int(etag))
        index = await records.update(request.server.state.sharded.record_name(name), change)
        if disabled is not None and disabled != bool(existing["Disabled"]):
            request.note(disabled=disabled)
            index = await request.server.databases.set_disabled(name, disabled)
        updated = {"RaftCommandIndex": index, "Name": name, "Topology": existing["Topology"], "NodesAddedTo": []}
        return json_response(updated, status=201)
    copies = await _choose_replication_factor(request, record)
    record = with_default_shards(record, request.server.settings.default_shard_count)
    server = request.server
    creation = Creation(server.databases, server.state, server.sharding.network, server.sharding.changes)
    created, with_files = await creation.create(
        record, copies, must_be_empty=request.flag("empty"), lists_kept=request.flag("listkept")
    )
    return json_response(
        {
            "RaftCommandIndex": created.raft_index,
            "Name": created.name,
            "Topology": created.topology.for_clients(),
            "NodesAddedTo": addresses(request, created.topology.instances),
            **({"KeptFilesOn": sorted(with_files)} if request.flag("listkept") else {}),
        },
        status=201,
    )


def addresses(request: Request, tags: list[str]) -> list[str]:
    """The URLs of nodes; for this node, the one that the client used."""
    urls = request.node_urls()
    return [urls[tag] for tag in tags if tag in urls]


async def delete(request: Request) -> Response:
    """Delete databases, or their instances on `FromNodes` after a hand-over. `Force` gives up unsent writes."""
    body = typed(request.json_object(), HardDelete=SWITCH, FromNodes=TEXTS, Force=SWITCH, KeepDatabase=SWITCH)
    names = name_list(body)
    nodes = request.with_tags(body, "FromNodes").get("FromNodes") or None
    request.note(databases=names, nodes=nodes, hard=bool(body.get("HardDelete")))
    databases = request.server.databases
    losses: list[str] = []
    work = databases.delete(
        names,
        bool(body.get("HardDelete")),
        nodes,
        force=bool(body.get("Force")),
        keeps_database=bool(body.get("KeepDatabase")),
        on_loss=losses.append,
    )
    raft_index = await (work if nodes is None else databases.uninterrupted("removal of instances", work))
    if losses:
        request.note(losses=losses)
    wait_s = seconds(body.get("TimeToWaitForConfirmation"), limits.DATABASE_DELETED_WAIT_MS / 1_000)
    pending = await databases.pending_deletes(names, wait_s)
    result = {"RaftCommandIndex": raft_index, "PendingDeletes": pending}
    return json_response({**result, "Losses": losses} if losses else result)


async def preview_deletion(request: Request) -> Response:
    """Return whether a lock would ignore the deletion of database `name`, or of it on `node`, or why it is refused."""
    name = request.named_database()
    nodes = [request.tag_of(node) for node in request.texts("node")] or None
    is_ignored = await request.server.databases.preview_deletion(name, not request.flag("keep-files"), nodes)
    return json_response({"IsIgnored": is_ignored})


def seconds(span: object, default: float) -> float:
    """Convert a duration, "00:00:15" or milliseconds, to seconds. Return `default` if it is longer or invalid."""
    if isinstance(span, int | float) and not isinstance(span, bool):
        return min(max(span / 1_000, 0.0), default)
    if not isinstance(span, str):
        return default
    try:
        hours, minutes, rest = span.split(":")
        return min(max(int(hours) * 3_600 + int(minutes) * 60 + float(rest), 0.0), default)
    except ValueError:
        return default


def name_list(body: dict[str, Any]) -> list[str]:
    names = body.get("DatabaseNames")
    if not isinstance(names, list) or not all(isinstance(name, str) for name in names):
        raise InvalidArgument("the body must have 'DatabaseNames', a list of strings")
    return [one_spelling(name) for name in names]


def record(request: Request) -> Reply:
    """Return the record of a database."""
    return with_latest_record(request, request.named_database(), lambda: _show_named_record(request))


def _show_named_record(request: Request) -> Response:
    shown = record_for_clients(request, request.named_database())
    return Response(404) if shown is None else json_response(with_deployments(shown))


def record_for_clients(request: Request, name: str) -> Record | None:
    """Return the record of a database. That of a sharded one is made from the records of its shards."""
    state = request.server.state
    stored = state.records.get(state.sharded.record_name(name))
    shard_map = state.sharded.get(name)
    if stored is None:
        return None
    if shard_map is not None:
        return shown_record(shard_map, stored)
    return {**stored, "Topology": Topology.of_record(stored).for_clients()}


def record_of_path(request: Request) -> Reply:
    """Return the record of the database."""
    return with_latest_record(request, request.database_name, lambda: _show_record_of_path(request))


def _show_record_of_path(request: Request) -> Response:
    name = plain_name(request.database_name) if request.is_routed else request.database_name
    shown = with_deployments(record_for_clients(request, name) or record_of(request))
    return json_response(shown_to(request, shown) | {name: shown[name] for name in DEFINITIONS if name in shown})


def with_deployments(record: dict[str, Any]) -> dict[str, Any]:
    """A record as clients read it: the last entry of an index's history tells how far its deployment is."""
    history = dict(record["IndexesHistory"])
    for name, rolling in record["RollingIndexes"].items():
        if history.get(name):
            latest = {**history[name][0], "RollingDeployment": rolling["ActiveDeployments"]}
            history[name] = [latest, *history[name][1:]]
    return {**record, "IndexesHistory": history}


def record_of(request: Request) -> dict[str, Any]:
    """The record of the database in the path, also when it has no instance here. Raises: DatabaseDoesNotExist."""
    stored = request.server.state.records.get(request.database_name)
    if stored is None:
        raise DatabaseDoesNotExist(request.database_name)
    return stored


def list_all(request: Request) -> Reply:
    """Return the databases that the caller may read, or the one with the given `name`. `shards=true` lists shards."""
    name = one_spelling(request.text("name"))
    state = request.server.state
    if name:
        if state.sharded.get(name) is not None and request.may(Permission.READ, name):
            return _one_sharded(request, name)
        stored = state.records.get(name)
        if stored is None or not request.may(Permission.READ, name):
            missing = DatabaseDoesNotExist(name)
            fields = "".join(f"{key}: {value}\r\n" for key, value in missing.headers().items())
            return Response(404, fields=fields.encode("ascii"))
        return json_response(database_info(request, stored["DatabaseName"]))
    start = request.number("start", 0)
    lists_shards = request.flag("shards")
    all_names = state.records.names() if lists_shards else request.server.databases.names()
    readable = [listed_name for listed_name in all_names if request.may(Permission.READ, listed_name)]
    names = readable[start:][: request.number("pagesize", 2**31 - 1)]
    if request.flag("namesonly"):
        return json_response({"Databases": names})
    if not lists_shards and any(map(state.sharded.get, names)):
        return _with_sharded(request, names)
    return json_response({"Databases": [database_info(request, name) for name in names]})


async def _one_sharded(request: Request, name: str) -> Response:
    return json_response(await _sharded_info(request, name))


async def _with_sharded(request: Request, names: list[str]) -> Response:
    sharded = [name for name in names if request.server.state.sharded.get(name)]
    infos = {name: database_info(request, name) for name in names if name not in sharded}
    infos |= zip(sharded, await asyncio.gather(*(_sharded_info(request, name) for name in sharded)), strict=True)
    return json_response({"Databases": [infos[name] for name in names]})


async def _sharded_info(request: Request, name: str) -> dict[str, Any]:
    """Return the entry of a sharded database. It has no counts unless all shards give theirs."""
    shard_map = request.server.state.sharded.find(name)
    info = _entry_of(request, shard_map.record_name)
    last_backup = request.server.backups.last_success(shard_map.name)
    for field_of_one_shard in ("DocumentsCount", "TotalSize", "LoadError"):
        info.pop(field_of_one_shard, None)
    info |= {
        "Name": shard_map.name,
        "IsSharded": True,
        "IsHere": True,  # every node serves it
        "ShardCount": len(shard_map.shards),
        "ReplicationFactor": shard_map.replication_factor,
        "NodesTopology": nodes_topology(request, shard_map.shown_topology),
        "BackupInfo": {"LastBackup": wire_time(last_backup)} if last_backup else None,
    }
    if shard_map.is_disabled:
        return {**info, "State": "disabled", "LoadError": None, "Condition": None}
    condition = health.condition(request.server, name)
    if condition.serves_all:
        info |= await summary(request.server.sharding.shards(name), shard_map)
    else:
        info["State"] = condition.state
    return _with_condition(info, condition)


def _with_condition(info: dict[str, Any], condition: Condition) -> dict[str, Any]:
    """Add the condition to an entry. It also gives the `State`, unless an instance has failed, which says more."""
    is_stated = condition != ONLINE and not info.get("LoadError")
    return info | {"State": condition.state if is_stated else info["State"], "Condition": condition.text}


def database_info(request: Request, name: str) -> dict[str, Any]:
    """The entry of a database in lists, whether it is open or not, on this node or on others."""
    return _with_condition(_entry_of(request, name), health.condition(request.server, name))


def _entry_of(request: Request, name: str) -> dict[str, Any]:
    """Return the entry of one group, with the state of its instance on this node."""
    state = request.server.state
    stored = state.records.get(name)
    if stored is None:
        raise DatabaseDoesNotExist(name)
    info: dict[str, Any] = {
        "Name": name,
        "Disabled": bool(stored["Disabled"]),
        "IsEncrypted": state.records.is_encrypted(name),
        "LockMode": stored["LockMode"],
        "Consistency": strong.mode_of(stored),
        "HasFailover": None if (voters := state.records.voters(name)) is None else voters.has_failover,
        "IsConverting": strong.is_converting(stored),
        "NodesTopology": nodes_topology(request, Topology.of_record(stored)),
        "DeletionInProgress": dict.fromkeys(state.files.deletions(name), "HardDelete"),
        "IsHere": state.records.is_here(name),
    }
    last_backup = request.server.backups.last_success(name)
    info["BackupInfo"] = {"LastBackup": wire_time(last_backup)} if last_backup else None
    databases = request.server.databases
    unloaded = databases.unloaded.get(to_lower(name))
    try:
        # Listing a database does not count as using it, so this neither loads it nor keeps it loaded.
        opened, _ = databases.look_up(to_lower(name))
        statistics = unloaded.statistics if unloaded else (opened or databases.find(name)).database.statistics()
    except DatabaseNotRelevant:
        info["State"] = "offline (not on this node)"
        return info
    except PynoriError as error:
        info["State"] = "disabled" if info["Disabled"] else "failed"
        info["LoadError"] = None if info["Disabled"] else error.message
        return info
    info["State"] = "idle" if unloaded else "online"
    if statistics is not None:
        info["DocumentsCount"] = statistics.documents
        info["TotalSize"] = {"SizeInBytes": statistics.size_bytes}
    return info


def nodes_topology(request: Request, known: Topology) -> dict[str, Any]:
    """The nodes of a database by their roles, in order, each with its address and who feeds it."""
    urls = request.node_urls()
    away = request.server.state.away()  # the last members stay members when they are lost

    def nodes(tags: list[str]) -> list[dict[str, Any]]:
        return [{"NodeTag": tag, "NodeUrl": urls.get(tag), "ResponsibleNode": known.mentor(tag)} for tag in tags]

    def status(tag: str) -> dict[str, Any]:
        detail = "NotResponding" if tag in away else known.statuses.get(tag, "Ok")
        shown = database_topology.status_for_clients(detail)
        more = {} if shown == detail else {"Detail": detail}
        return {"LastStatus": shown, "LastError": known.reasons.get(tag), **more}

    return {
        "Members": nodes(known.members),
        "Promotables": nodes(known.promotables),
        "Rehabs": nodes(known.rehabs),
        "Status": {tag: status(tag) for tag in known.instances},
        "PriorityOrder": known.priority_order,
        "PausedReplication": known.paused,
        "DynamicNodesDistribution": known.is_dynamic,
    }


async def enable(request: Request) -> Response:
    """Enable databases that were disabled."""
    return await set_disabled(request, False)


async def disable(request: Request) -> Response:
    """Disable databases. The server closes them and keeps them closed."""
    return await set_disabled(request, True)


async def set_disabled(request: Request, disabled: bool) -> Response:
    results: list[dict[str, Any]] = []
    names = name_list(request.json_object())
    request.note(databases=names)
    for name in names:
        reason = None
        try:
            await request.server.databases.set_disabled(name, disabled)
        except PynoriError as error:
            reason = error.message
        results.append({"Name": name, "Success": reason is None, "Reason": reason, "Disabled": disabled})
    request.note(failed=[result["Name"] for result in results if not result["Success"]])
    return json_response({"Status": results})


def compact(request: Request) -> Response:
    """Start an operation that rewrites the files of a database without their free space."""
    body = request.json_object()
    name = body.get("DatabaseName")
    if not isinstance(name, str) or not name:
        raise InvalidArgument("the body must have 'DatabaseName', a string")
    request.note(database=name)
    server = request.server
    operation = request.start_operation(server.operations, "DatabaseCompact", f"Compacting database: {name}")
    try:
        refuse_sharded(request, name)
        server.databases.start_compaction(name, operation)
    except PynoriError as error:
        operation.fail(error)
    return json_response({"OperationId": operation.id, "OperationNodeTag": server.node_tag})


async def set_lock(request: Request) -> Response:
    """Allow or forbid the deletion of databases."""
    body = request.json_object()
    mode = body.get("Mode")
    if mode not in LOCK_MODES:
        raise InvalidArgument(f"'Mode' must be one of {', '.join(LOCK_MODES)}, got '{str(mode)[:40]}'")
    names = name_list(body)
    request.note(databases=names, mode=mode)
    names = [request.server.state.sharded.record_name(name) for name in names]
    for name in names:
        named_record(request, name)
    for name in names:
        await request.server.state.records.update(name, setting(LockMode=mode))
    return Response(204)


def refuse_sharded(request: Request, name: str) -> None:
    """Raise OperationFailed if a request that is about one group of instances names a whole sharded database."""
    state = request.server.state
    if not state.records.has(name) and (shard_map := state.sharded.get(name)) is not None:
        numbers = ", ".join(str(shard.number) for shard in shard_map.shards)
        raise OperationFailed(
            f"database '{name}' is sharded. Name one of its shards, which are {numbers}. On the command line, add "
            "--shard N. In a request, append a dollar sign and the number to the name."
        )


def named_record(request: Request, name: str) -> dict[str, Any]:
    """The record of a database that a request to the server names. Raises: NamedDatabaseDoesNotExist."""
    refuse_sharded(request, name)
    stored = request.server.state.records.get(name)
    if stored is None:
        raise NamedDatabaseDoesNotExist(name)
    return stored


async def reorder(request: Request) -> Response:
    """Set the order of a database's members. Clients prefer the first one. `Was` and `WasFixed` are conditions."""
    name = request.named_database()
    body = typed(request.json_object(), MembersOrder=TEXTS, Fixed=SWITCH, Was=TEXTS, WasFixed=SWITCH)
    order = request.with_tags(body, "MembersOrder").get("MembersOrder")
    named_record(request, name)
    if order is None:
        raise InvalidArgument("the body must have 'MembersOrder', a list of node tags")
    is_fixed = bool(body.get("Fixed"))
    expected_order = request.with_tags(body, "Was").get("Was")

    def change(known: Topology) -> Topology:
        is_same_order = expected_order in (None, known.members)
        if not is_same_order or body.get("WasFixed") not in (None, bool(known.priority_order)):
            members = ", ".join(known.members)
            raise Conflict(f"the order of the members was changed in the meantime, and is now {members}")
        return database_topology.reorder(known, order, is_fixed)

    await request.server.state.records.change_topology(name, change)
    return Response(200)


async def add_node(request: Request) -> Response:
    """Add an instance of a database to the named node, or to the node that has the fewest."""
    name = request.named_database()
    named_record(request, name)
    wanted = request.tag_of(request.text("node")) or None
    mentor_tag = request.tag_of(request.text("mentor")) or None
    added = await request.server.databases.add_instance(name, wanted, mentor_tag)
    return changed_topology(request, name, request.server.state.raft_index, [added], status=201)


async def promote(request: Request) -> Response:
    """Make a node a member of a database's topology at once, even if it has not caught up."""
    name, node = request.named_database(), request.named_node("node")
    stored = named_record(request, name)
    if node not in Topology.of_record(stored).instances:
        raise InvalidArgument(f"Database {stored['DatabaseName']} doesn't have a node '{node}' to promote")
    state = request.server.state
    raft_index = state.raft_index
    if node not in Topology.of_record(stored).members:
        if node in state.away():  # Clients would be sent to it.
            raise Conflict(f"node {node} does not respond, so it cannot become a member. Start it first.")
        raft_index = await state.records.change_topology(name, lambda known: database_topology.promote(known, node))
    return changed_topology(request, name, raft_index, [])


async def modify_topology(request: Request) -> Response:
    """Replace the members, promotables and rehabs of a database, and their order."""
    name = request.named_database()
    requested = checked_topology(request.with_tags(request.json_object(), *LISTS_OF_NODES))
    before = Topology.of_record(named_record(request, name))
    state = request.server.state
    nodes = topology.nodes(state.topology)
    wanted = database_topology.given(before, requested, nodes).instances
    if dropped := [tag for tag in before.instances if tag not in wanted]:
        await request.server.databases.remove_instances(name, dropped, Terms(keeps_files=True))
    try:
        raft_index = await state.records.change_topology(
            name, lambda known: database_topology.given(known, requested, nodes)
        )
    except PynoriError as error:
        if dropped:
            note_departures(error, dropped, [name])
        raise
    return changed_topology(request, name, raft_index, [])


async def set_dynamic_distribution(request: Request) -> Response:
    """Set whether the cluster replaces an instance of the database whose node stays unreachable."""
    name = request.named_database()
    enabled = request.flag("enable") or request.flag("enabled")  # the .NET client sends the first, Node the second
    named_record(request, name)
    raft_index = await request.server.state.records.change_topology(
        name, lambda known: database_topology.with_dynamic(known, enabled)
    )
    return changed_topology(request, name, raft_index, [])


def changed_topology(
    request: Request, name: str, raft_index: int, added: list[str], status: int = 200
) -> Response:  # fmt: skip
    """Return the response to a change of a database's topology. `added` has the tags of its new nodes."""
    stored = named_record(request, name)
    return json_response(
        {
            "RaftCommandIndex": raft_index,
            "Name": stored["DatabaseName"],
            "Topology": Topology.of_record(stored).for_clients(),
            "NodesAddedTo": addresses(request, added),
        },
        status=status,
    )


async def put_settings(request: Request) -> Response:
    """Replace the settings of the database. Only an operator changes its limits, consistency and shards' settings."""
    settings = checked_settings(request.json_object())
    request.note(settings=list(settings), limits=stated_limits(settings))

    def change(record: dict[str, Any]) -> None:
        stored = record["Settings"]
        refuse_missing_settings(settings, stored)
        if not operators_settings(settings).items() <= operators_settings(stored).items():
            request.require(Permission.OPERATOR, "a change of the database's limits, consistency or shards' settings")
        record["Settings"] = (
            settings if request.may(Permission.OPERATOR) else with_operators_settings_of(stored, settings)
        )

    await request.server.state.records.update(request.database_name, change)
    return Response(204)


def setting(**values: Any) -> Callable[[dict[str, Any]], None]:
    """A change of a record that sets these properties."""

    def change(record: dict[str, Any]) -> None:
        record.update(values)

    return change


async def load_sample(request: Request) -> Response:
    """Fill an empty database with RavenDB's example shop or, with `own=true`, with the data of `serve --sample`."""
    if request.flag("own"):
        await fill_sample(request.open_database().database)
        return Response(204)
    kinds = {to_lower(kind.strip()) for text in request.texts("operateontypes") for kind in text.split(",")}
    wanted = (not kinds or kind_name in kinds for kind_name in ("indexes", "attachments", "revisiondocuments"))
    await load_shop(request.open_database(), *wanted)
    return Response(204)
