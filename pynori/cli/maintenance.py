"""The subcommands of `pynori cluster` and `pynori database` that move, pause and repair parts of a running cluster."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, BinaryIO

import click
import msgspec

from pynori import limits
from pynori.cli import consistency, exit_codes
from pynori.cli.caution import DRY_RUN, say_losses, show_dry_run
from pynori.cli.nodes import NODE_AS_TAG, forget_names, name_of, names_of, with_names
from pynori.cli.server import URL, node_with, server_at
from pynori.cli.sharding_option import SHARD
from pynori.cli.terminal import end, say, show, show_bytes
from pynori.client.http import HttpClient, RequestFailed, ServerNotReachable, database_path, with_query
from pynori.errors import DatabaseDoesNotExist
from pynori.letters import to_lower
from pynori.runtime.reporting.commands import format_command
from pynori.runtime.scheduling import threads
from pynori.runtime.sharding.shard_names import SEPARATOR, describe_group, split_name
from pynori.runtime.time.clock import SystemClock

CALL_WAIT_MS = 3_600_000  # the server changes every database before it responds
STALL_MS = 45_000  # a copy whose source or target is down for so long is not waited for
LOOK_MS = 250  # between two polls of the server
ON_NODE = "/admin/databases/on-node"
WAIT = click.option("--wait/--no-wait", default=True, show_default=True, help="Wait until the copies are complete.")
NODE = click.option(
    "--node", metavar="NODE", type=NODE_AS_TAG, help="Only this node. By default, every node that holds the database."
)
JSON_FILE = click.File("rb")
# the statuses of an instance whose copy makes no progress
_STALLED = ("NotResponding", "DatabaseNotLoaded", "WaitingForMentor", "WaitingForVote", "Retired")


@click.command()
@URL
@click.argument("tag", metavar="NODE", type=NODE_AS_TAG)
@click.argument("address")
@click.option("--force", is_flag=True, help="Go on even if databases or writes to shards are lost with the node.")
@WAIT
@DRY_RUN
def replace(url: str, tag: str, address: str, force: bool, wait: bool, dry_run: bool) -> None:
    """Replace the lost NODE with the empty node at ADDRESS, for all its databases and shards.

    If the command is interrupted, run it again. The exit code is 8 if a database cannot be copied now.
    """
    with server_at(url, CALL_WAIT_MS) as client:
        route = "/admin/cluster/node/replace" + ("/preview" if dry_run else "")
        path = with_query(route, nodeTag=tag, url=address, force=to_lower(str(force)))
        response = client.call("GET" if dry_run else "POST", path)
        _show_moves(response["Moves"])
        if response["EmptyShards"]:
            show(f"shards that start empty: {' '.join(map(str, response['EmptyShards']))}")
        if moving := response.get("MovingShards"):
            show(f"of these, shards that were moving and may have arrived whole: {' '.join(map(str, moving))}")
        if dry_run:
            show_dry_run(f"replace node {tag} with the node at {address}", response["Losses"])
            return
        say_losses(response.get("Losses", ()))
        new, blocked = response["NodeTag"], response["Blocked"]
        forget_names()
        say(f"node {name_of(new)} is at {address} now. Shards move by themselves; `pynori shard status` shows them.")
        if wait:
            _until(lambda: new not in client.get_json("/cluster/topology")["Topology"]["Promotables"])
            blocked |= _wait_for_copies(client, lambda name: name not in blocked)
    _end_if_blocked(blocked)


@click.command()
@URL
@click.option(
    "--without",
    metavar="NODE",
    type=NODE_AS_TAG,
    help="Move all databases off this node, for example before you remove it.",
)
@click.option("--dry-run", is_flag=True, help="Only show the moves.")
@WAIT
def spread(url: str, without: str | None, dry_run: bool, wait: bool) -> None:
    """Make the copies that databases lack, and balance the databases over the nodes.

    An instance is deleted only after its replacement is complete, and the other members have all its writes.
    """
    with server_at(url, CALL_WAIT_MS) as client:
        path = with_query("/admin/cluster/spread", without=without, **{"dry-run": to_lower(str(dry_run))})
        response = client.call("POST", path)
        _show_moves(moves := response["Moves"])
        leads = response.get("Leads", [])
        blocked = response["Blocked"]
        if wait and not dry_run:
            blocked |= _wait_for_copies(client, lambda name: name not in blocked)
            left = [name for name, nodes in groups_of(client).items() if without in nodes["Status"]]
            blocked = dict.fromkeys(left, f"no other node can take it from node {without}") | blocked
            if not blocked and any(SEPARATOR in move["Database"] for move in moves):  # The new instances can lead now.
                leads += client.call("POST", path).get("Leads", [])
        for lead in leads:
            show(
                f"{describe_group(lead['Database']):24} the lead from {name_of(lead['From'])} to {name_of(lead['To'])}"
            )
        if wait and not dry_run:
            consistency.say_missing_failover(client, *(move["Database"] for move in moves if not move["From"]))
        moves += leads
    _end_if_blocked(blocked)
    count = "1 move" if len(moves) == 1 else f"{len(moves)} moves"
    say(f"{count} {'needed' if dry_run else 'done' if wait else 'begun'}")


@click.command()
@URL
@click.argument("tag", metavar="NODE", type=NODE_AS_TAG)
def drain(url: str, tag: str) -> None:
    """Move the clients, tasks and leads of NODE to other nodes. It keeps its data, and goes on replicating.

    The command first waits until another member has the node's writes, and refuses if none can get them.
    """
    with server_at(url, CALL_WAIT_MS) as client:
        kept = client.call("POST", with_query("/admin/cluster/drain", nodeTag=tag))["StillServed"]
    if kept:
        names = ", ".join(map(describe_group, kept))
        end(exit_codes.PARTLY_DONE, f"node {name_of(tag)} is drained, but is the only available member of {names}")
    say(f"node {name_of(tag)} is drained. To end that: {format_command('cluster undrain', name_of(tag))}")


@click.command()
@URL
@click.argument("tag", metavar="NODE", type=NODE_AS_TAG)
def undrain(url: str, tag: str) -> None:
    """Let the drained NODE serve again."""
    with server_at(url, CALL_WAIT_MS) as client:
        client.call("POST", with_query("/admin/cluster/drain", nodeTag=tag, value="false"))
    say(f"node {name_of(tag)} serves again as soon as it has caught up")


@click.command("pause-replication")
@URL
@click.argument("name")
@click.option("--node", metavar="NODE", type=NODE_AS_TAG, help="Only the links to and from this node.")
@SHARD
def pause_replication(url: str, name: str, node: str | None) -> None:
    """Pause the replication of database NAME, between its members and to other databases."""
    _pause(url, name, node, True)


@click.command("resume-replication")
@URL
@click.argument("name")
@click.option("--node", metavar="NODE", type=NODE_AS_TAG, help="Only end the pause of this node.")
@SHARD
def resume_replication(url: str, name: str, node: str | None) -> None:
    """Resume the replication of database NAME."""
    _pause(url, name, node, False)


@click.command("move-task")
@URL
@click.argument("name")
@click.argument("task")
@click.argument("node", type=NODE_AS_TAG)
@click.option("--pin", is_flag=True, help="No other node takes over while that one is down.")
@click.option("--type", "kind", help="The type of the task, such as Backup, if several have the name.")
def move_task(url: str, name: str, task: str, node: str, pin: bool, kind: str | None) -> None:
    """Move a backup, replication or ETL TASK, or a subscription, of database NAME to NODE."""
    with server_at(node_with(url, name)) as client:
        path = database_path(name, "/admin/tasks/move")
        client.call("POST", with_query(path, taskName=task, node=node, pin=to_lower(str(pin)), type=kind))
    _say_if_shard(name, "tasks")
    say(f"node {name_of(node)} runs '{task}'")


@click.command()
@URL
@click.argument("name")
@NODE
@SHARD
def checkpoint(url: str, name: str, node: str | None) -> None:
    """Write the committed changes of database NAME from the journals to the data file now."""
    for tag, address in _instances(url, name, node).items():
        if _is_reached(address, tag):
            _call(address, "POST", database_path(name, "/admin/checkpoint"))
        else:
            _call(url, "POST", with_query(ON_NODE, name=name, node=tag, action="checkpoint"))
        say(f"node {name_of(tag)} has made a checkpoint")


@click.command("move-journals")
@URL
@click.argument("name")
@click.argument("folder", required=False)
@NODE
@SHARD
def move_journals(url: str, name: str, folder: str | None, node: str | None) -> None:
    """Move the journals of database NAME into FOLDER on each node; without FOLDER, back beside the data file.

    One instance after the other is closed for the time of the copy.
    """
    for tag, address in _instances(url, name, node).items():
        if _is_reached(address, tag):
            moved = _call(address, "PUT", database_path(name, "/admin/journals", {"folder": folder}))
        else:
            moved = _call(url, "POST", with_query(ON_NODE, name=name, node=tag, action="journals", folder=folder))
        show(f"{name_of(tag):4} {moved['Path']}")


@click.command("limit")
@URL
@click.argument("name")
@click.option(
    "--priority", type=click.Choice(["high", "normal", "low"]), help="Its rank among the databases of a node."
)
@click.option(
    "--background-mb",
    type=click.IntRange(0),
    help="Megabytes a second for indexing, backups and scrubbing; 0: no limit.",
)
def set_limits(url: str, name: str, priority: str | None, background_mb: int | None) -> None:
    """Set the priority of database NAME or its limit on background I/O, and show its limits."""
    requested = {"Limits.Priority": priority, "Limits.MaxBackgroundMbPerSecond": background_mb}
    changed = {key: str(value) for key, value in requested.items() if value is not None}
    with server_at(node_with(url, name)) as client:
        stored = _read_settings(client, name)
        settings = {
            key: value for key, value in stored.items() if to_lower(key) not in map(to_lower, changed)
        } | changed
        if changed:
            client.call("PUT", database_path(name, "/admin/configuration/settings"), settings)
            _say_if_shard(name, "limits")
    show(*(f"{key} = {value}" for key, value in settings.items() if key.lower().startswith("limits.")))


def _read_settings(client: HttpClient, name: str) -> dict[str, str]:
    """Return the settings in the record of a database, or end the program if there is no such database."""
    try:
        return dict(client.get_json(with_query("/admin/databases", name=name))["Settings"])
    except RequestFailed as error:
        if error.status == 404:  # RavenDB's clients expect this response to have no body.
            end(exit_codes.NOT_FOUND, DatabaseDoesNotExist(name).message)
        raise


@click.command("try-merge")
@URL
@click.argument("name")
@click.argument("script", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.argument("versions", nargs=-1, type=JSON_FILE)
@click.option("--id", help="Take the versions of this document, which is in conflict, instead of files.")
@click.option("--tombstone", is_flag=True, help="One more version is a deletion.")
@SHARD
def try_merge(
    url: str, name: str, script: Path, versions: tuple[BinaryIO, ...], id: str | None, tombstone: bool
) -> None:
    """Run the merge script in the file SCRIPT on VERSIONS, which are JSON files. Nothing is stored in database NAME."""
    if bool(versions) == bool(id):
        raise click.UsageError("name either the files of the versions or --id")
    try:
        source = script.read_text("utf-8-sig")
        documents = [msgspec.json.decode(version.read().decode("utf-8-sig"), type=msgspec.Raw) for version in versions]
    except ValueError as error:
        end(exit_codes.FAILED, f"the script must be UTF-8 text, and each version a JSON object: {error}")
    with server_at(node_with(url, name)) as client:
        if id:
            conflicts = client.get_json(with_query(database_path(name, "/replication/conflicts"), docId=id))["Results"]
            if len(conflicts) < 2:
                end(exit_codes.NOT_FOUND, f"document '{id}' is not in conflict")
            documents = [version["Doc"] for version in conflicts if version["Doc"] is not None]
            tombstone |= len(documents) < len(conflicts)
        body = {"Script": source, "Documents": documents, "HasTombstone": tombstone}
        path = database_path(name, "/admin/replication/conflicts/solver/test")
        tried = msgspec.json.decode(client.request("POST", path, msgspec.json.encode(body)), type=_Tried)
    for line in tried.output:
        say(line)
    if not tried.is_resolved:
        say("the script leaves the conflict to the next rule")
    elif tried.is_tombstone:
        say("the script deletes the document")
    else:
        show_bytes(msgspec.json.format(tried.result) + b"\n")


class _Tried(msgspec.Struct, rename="pascal"):
    result: msgspec.Raw
    is_tombstone: bool
    is_resolved: bool
    output: list[str]


@click.command()
@URL
@click.argument("name")
@click.argument("node", type=NODE_AS_TAG)
@click.option("--force", is_flag=True, help="Go on even if the instance has writes that no other member has.")
@DRY_RUN
@SHARD
def repair(url: str, name: str, node: str, force: bool, dry_run: bool) -> None:
    """Replace the damaged files of database NAME on NODE with a new copy from another member."""
    if dry_run:
        with server_at(url) as client:
            preview = preview_removal(client, name, node, force, keep_files=False)
        if preview["DeletesDatabase"]:
            advice = "Restore a backup, or run pynori salvage."
            end(exit_codes.FAILED, f"node {name_of(node)} has the only copy of {describe_group(name)}. {advice}")
        show_dry_run(
            f"delete the files of {describe_group(name)} on node {node}, and copy them again", preview["Losses"]
        )
        return
    (address,) = _instances(url, name, node).values()
    is_reached = _is_reached(address, node)
    route = "/admin/databases/repair" if is_reached else ON_NODE
    passed_on = {} if is_reached else {"node": node, "action": "repair"}
    with server_at(address if is_reached else url, CALL_WAIT_MS) as client:
        response = client.call("POST", with_query(route, name=name, force=to_lower(str(force)), **passed_on))
        say_losses(response.get("Losses", ()))
        say(f"the instance was removed, and node {name_of(response['From'])} sends a new copy")
        _end_if_blocked(_wait_for_copies(client, lambda each: to_lower(each) == to_lower(name)))
    say(f"node {name_of(node)} has a new copy of {describe_group(name)}")


@click.command()
@URL
@click.argument("name")
@click.argument("node", type=NODE_AS_TAG)
@click.option("--force", is_flag=True, help="Go on even if another instance has more, or this one is incomplete.")
@DRY_RUN
@SHARD
def recover(url: str, name: str, node: str, force: bool, dry_run: bool) -> None:
    """Continue the strong database NAME from its instance on NODE, when its majority is lost for good.

    Writes that have not reached NODE are lost. The other instances put their files aside, and take new copies.
    """
    flags = {"force": to_lower(str(force)), "dry-run": to_lower(str(dry_run))}
    with server_at(url, CALL_WAIT_MS) as client:
        response = client.call("POST", with_query("/admin/databases/recover", name=name, node=node, **flags))
    if dry_run:
        show_dry_run(f"continue {describe_group(name)} from node {node}", response["Losses"])
        return
    say_losses(response["Losses"])
    say(f"{describe_group(name)} continues from node {name_of(node)}. If nodes are lost, replace or remove them now.")


OF_CLUSTER = (replace, spread, drain, undrain)
OF_DATABASE = (
    pause_replication, resume_replication, move_task, checkpoint, move_journals, set_limits, try_merge, repair, recover,
)  # fmt: skip


def preview_removal(client: HttpClient, name: str, node: str, force: bool, keep_files: bool) -> Any:
    """Ask what the removal of an instance would do. A server that cannot tell refuses, and changes nothing."""
    flags = {"force": to_lower(str(force)), "keep-files": to_lower(str(keep_files))}
    return client.get_json(with_query("/admin/databases/node/remove/preview", name=name, node=node, **flags))


def _say_if_shard(name: str, shared: str) -> None:
    """Tell that a change which was sent to one shard holds for all. `shared` names what they have in common."""
    database, number = split_name(name)
    if number is not None:
        say(f"all shards share their {shared}, so this has changed the whole database {database}")


def _pause(url: str, name: str, node: str | None, pauses: bool) -> None:
    with server_at(url) as client:
        path = with_query(database_path(name, "/admin/replication/pause"), node=node, value=to_lower(str(pauses)))
        paused = client.call("POST", path)["Paused"]
    nodes = "" if "*" in paused else f" to and from node {names_of(paused)}"
    say(
        f"the replication of {describe_group(name)}{nodes} is paused"
        if paused
        else f"the replication of {describe_group(name)} is running"
    )


def _show_moves(moves: list[dict[str, Any]]) -> None:
    for move in moves:
        source = f"from {name_of(move['From'])}" if move["From"] else "a new copy"
        show(f"{describe_group(move['Database']):24} {source} to {name_of(move['To'])}")


def _detail_of(status: dict[str, Any]) -> str:
    """Return the exact status of an instance. `LastStatus` has only the values that RavenDB's clients know."""
    return str(status.get("Detail", status["LastStatus"]))


def groups_of(client: HttpClient) -> dict[str, Any]:
    """The nodes of each database, by its name."""
    return {
        database["Name"]: database["NodesTopology"]
        for database in client.get_json("/databases?shards=true")["Databases"]
    }


def _instances(url: str, name: str, only: str | None) -> dict[str, str]:
    """The URLs of the nodes that hold a database, by tag."""
    with server_at(url) as client:
        topology = client.get_json(with_query("/topology", name=name))
    urls = {node["ClusterTag"]: node["Url"] for node in (*topology["Nodes"], *topology["Promotables"])}
    if only is not None and only not in urls:
        end(
            exit_codes.NOT_FOUND,
            f"node '{name_of(only)}' has no instance of {describe_group(name)}; these have one: {names_of(urls)}",
        )
    return urls if only is None else {only: urls[only]}


def _is_reached(address: str, tag: str) -> bool:
    """Return whether this program finds a node at its own address. Behind a forwarded port it does not."""
    with server_at(address, limits.NODE_QUESTION_MS) as client:
        try:
            return bool(client.get_json("/cluster/topology")["NodeTag"] == tag)
        except RequestFailed, ServerNotReachable:
            return False


def _call(url: str, method: str, path: str) -> Any:
    with server_at(url, CALL_WAIT_MS) as client:
        return client.call(method, path)


def _wait_for_copies(client: HttpClient, is_awaited: Callable[[str], bool]) -> dict[str, str]:
    """Wait until no awaited database has an instance that is being copied or removed.

    If all remaining ones have stalled for STALL_MS, give up and return the reasons by database name.
    """
    if client.get_json("/admin/cluster/observer/decisions")["Suspended"]:
        say("the supervisor is suspended, so this waits until you run: pynori cluster resume")
    already_shown: set[str] = set()
    clock = SystemClock()
    moved_ms = clock.monotonic_ms()
    while True:
        waiting = [
            (name, f"node {tag}: {status['LastError'] or 'it is being copied'}", _detail_of(status) in _STALLED)
            for name, nodes in groups_of(client).items()
            for tag, status in nodes["Status"].items()
            if is_awaited(name)
            and (_detail_of(status) == "Retired" or any(each["NodeTag"] == tag for each in nodes["Promotables"]))
        ]
        news = {f"{describe_group(name)} on {text}" for name, text, _ in waiting} - already_shown
        for line in sorted(news):
            say(with_names(line))
        already_shown |= news
        if news or not all(is_stalled for _, _, is_stalled in waiting):
            moved_ms = clock.monotonic_ms()
        elif not waiting or clock.monotonic_ms() - moved_ms > STALL_MS:
            return {name: text for name, text, _ in waiting}
        threads.sleep(LOOK_MS)


def _end_if_blocked(blocked: dict[str, str]) -> None:
    if blocked:
        lines = [f"{describe_group(name)} is not done: {with_names(reason)}" for name, reason in blocked.items()]
        end(exit_codes.PARTLY_DONE, "\n".join([*lines, "Remove the cause, and run the command again."]))


def _until(holds: Callable[[], bool]) -> None:
    while not holds():
        threads.sleep(LOOK_MS)
