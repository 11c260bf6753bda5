"""`pynori database shard`: show the shards of a database, and divide, split and merge them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any
from urllib.parse import urlencode

import click

from pynori import limits
from pynori.cli import columns, consistency, exit_codes
from pynori.cli.backup_places import state_of
from pynori.cli.caution import DRY_RUN, show_dry_run
from pynori.cli.nodes import NODE_AS_TAG, name_of, names_of, with_names
from pynori.cli.server import URL, keep_to, server_at
from pynori.cli.terminal import end, print_json, say, show
from pynori.client.http import HttpClient, with_query
from pynori.letters import to_lower
from pynori.runtime.reporting.commands import format_command
from pynori.runtime.reporting.sizes import format_size
from pynori.runtime.scheduling import threads

COUNT = click.IntRange(1, limits.DATABASE_SHARDS_MAX)
NUMBER = click.IntRange(0)
MEGABYTES = click.FloatRange(0, 10**6)
POLL_MS = 200
RATE = click.option("--rate", type=MEGABYTES, default=0, help="Copy at most so many megabytes per second.")
NO_WAIT = click.option("--no-wait", is_flag=True, help="Return at once. The cluster goes on by itself in any case.")
NODES = click.option(
    "--node", "nodes", type=NODE_AS_TAG, multiple=True, help="A node that may get new shards; repeatable. Default: any."
)
PLAN_WAIT_MS = 120_000  # the server measures the shards before it responds


def resharding_options(subcommand: Callable[..., None]) -> Callable[..., None]:
    """Add the options that all reshardings have. They are the keyword arguments of `_reshard`."""
    return NODES(RATE(NO_WAIT(DRY_RUN(subcommand))))


@click.group("shard")
def command() -> None:
    """Show and change the shards of a database. It stays in use meanwhile.

    \b
    pynori database shard divide crm 6        makes six shards of it, also if it was not sharded
    pynori database shard divide crm 6 --dry-run --node B --node C
    pynori database shard status crm
    pynori database shard split crm 2         replaces shard 2 by two new ones
    pynori database shard merge crm 3 4
    pynori database shard cancel crm
    """


@command.command()
@URL
@click.argument("name")
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def status(url: str, name: str, as_json: bool) -> None:
    """Show the size, the nodes and the moves of each shard of database NAME.

    The exit code is 7 if a shard is unavailable.
    """
    with server_at(url) as client:
        report = _status(client, name)
    if as_json:
        print_json(**report)
    else:
        headings = ("shard", "state", "buckets", "documents", "size", "nodes")
        show(*columns.table(headings, map(_row, report["Shards"])))
        if report.get("Consistency") == "Strong":
            show(f"the shards are strong. To see their leaders, run: {format_command('database consistency', name)}")
        if (resharding := report["Resharding"]) is not None:
            show(f"resharding, {resharding['Reason']}: {_progress(resharding)}")
        for shard in report["Shards"]:
            if shard.get("CopyPause"):
                show(with_names(f"move of shard {shard['Number']}: {shard['CopyPause']}"))
    errors = [shard["Error"] for shard in report["Shards"] if shard["Error"] and shard["State"] == "Serving"]
    if report["LostBuckets"]:
        errors.append(f"the buckets {_ranges(report['LostBuckets'])} were lost with the last node of their shard")
    if errors:
        end(exit_codes.PROBLEMS_FOUND, with_names("\n".join(errors)))


@command.command()
@URL
@click.argument("name")
@click.argument("count", type=COUNT)
@click.option("--replication-factor", type=click.IntRange(1), help="The number of nodes that hold each new shard.")
@resharding_options
def divide(url: str, name: str, count: int, replication_factor: int | None, **options: Any) -> None:
    """Divide database NAME evenly among COUNT new shards. An unsharded database becomes a sharded one."""
    _reshard(url, name, "divide", {"shards": count, "replicationFactor": replication_factor}, **options)


@command.command()
@URL
@click.argument("name")
@click.argument("shard", type=NUMBER, required=False)
@click.option("--shard", "shard_option", type=NUMBER, metavar="N", help="Another way to give SHARD.")
@click.option("--parts", type=click.IntRange(2), default=2, show_default=True, help="The number of new shards.")
@resharding_options
def split(url: str, name: str, shard: int | None, shard_option: int | None, parts: int, **options: Any) -> None:
    """Replace SHARD of database NAME by several new shards."""
    numbers = {shard, shard_option} - {None}
    if len(numbers) != 1:
        raise click.UsageError("name one shard, with SHARD or --shard")
    _reshard(url, name, "split", {"shard": numbers.pop(), "parts": parts}, **options)


@command.command()
@URL
@click.argument("name")
@click.argument("shards", type=NUMBER, nargs=-1)
@click.option("--shard", "shard_options", type=NUMBER, metavar="N", multiple=True, help="Another way to give SHARDS.")
@resharding_options
def merge(url: str, name: str, shards: tuple[int, ...], shard_options: tuple[int, ...], **options: Any) -> None:
    """Replace some SHARDS of database NAME by one new shard."""
    if not shards and not shard_options:
        raise click.UsageError("name the shards, with SHARDS or --shard")
    _reshard(url, name, "merge", {"shard": shards + shard_options}, **options)


@command.command()
@URL
@click.argument("name")
@click.argument("first", type=NUMBER)
@click.argument("last", type=NUMBER)
@click.argument("shard", type=NUMBER)
@resharding_options
def move(url: str, name: str, first: int, last: int, shard: int, **options: Any) -> None:
    """Move the buckets from FIRST to LAST of database NAME to SHARD. The shards that change get new numbers."""
    parameters = {"database": name, "fromBucket": first, "toBucket": last, "toShard": shard}
    _reshard(url, name, "start", parameters, **options)


@command.command()
@URL
@click.argument("name")
def cancel(url: str, name: str) -> None:
    """Cancel the resharding of database NAME or the moves of its shards. Nothing starts by itself for an hour."""
    with server_at(url) as client:
        client.request("POST", with_query("/admin/resharding/cancel", name=name))
    say(f"{name} stays as it was")


@command.command("rate")
@URL
@click.argument("name")
@click.argument("megabytes", type=MEGABYTES)
def set_rate(url: str, name: str, megabytes: float) -> None:
    """Let the running resharding of database NAME copy at most so many MEGABYTES per second. 0 is no limit."""
    with server_at(url) as client:
        client.request("POST", with_query("/admin/resharding/rate", name=name, bytesPerSecond=_bytes(megabytes)))
    say(f"the limit is {megabytes:g} MB per second" if megabytes else "there is no limit")


@command.command()
@URL
@click.argument("name")
@click.option("--node", type=NODE_AS_TAG, help="The node that holds it.")
@click.option("--replace-lost", is_flag=True, help="Give it the buckets of lost shards, whose documents are given up.")
def add(url: str, name: str, node: str | None, replace_lost: bool) -> None:
    """Add an empty shard to database NAME. Without --replace-lost it has no buckets."""
    with server_at(url) as client:
        path = with_query("/admin/databases/shard", name=name, node=node, replaceLost=to_lower(str(replace_lost)))
        added = client.call("PUT", path)
    say(f"shard {added['ShardNumber']} of {name} is on {names_of(added['ShardTopology']['Members'])}")


def _status(client: HttpClient, name: str) -> dict[str, Any]:
    return dict(client.get_json(with_query("/sharding/status", name=name)))


def _bytes(megabytes: float) -> int:
    return max(1, round(megabytes * limits.MIB)) if megabytes else 0


def _reshard(
    url: str,
    name: str,
    action: str,
    parameters: dict[str, Any],
    *,
    nodes: tuple[str, ...],
    rate: float,
    no_wait: bool,
    dry_run: bool,
) -> None:
    """Begin a resharding and follow it, or show its plan. `action` is the last part of its route."""
    given = {key: value for key, value in parameters.items() if value is not None}
    query = urlencode({"name": name, **given, "node": nodes}, doseq=True)
    with server_at(url, PLAN_WAIT_MS) as client:
        if dry_run:
            _show_plan(client.get_json(f"/admin/resharding/{action}/preview?{query}"))
            return
        keep_to(client, name)
        started = client.call("POST", f"/admin/resharding/{action}?{query}&bytesPerSecond={_bytes(rate)}")
        if no_wait:
            say(f"the resharding has begun. To follow it, run: {format_command('database shard status', name)}")
            return
        try:
            state = _follow(client, started["OperationId"])
        except KeyboardInterrupt:
            cancel_command = format_command("database shard cancel", name)
            end(exit_codes.INTERRUPTED, f"the resharding goes on. To end it, run: {cancel_command}")
        consistency.say_missing_failover(client, name)
    if state["Status"] != "Completed":
        end(exit_codes.FAILED, state["Result"]["Message"])
    say(state["Result"]["Message"])


def _show_plan(plan: dict[str, Any]) -> None:
    shards = [
        [_ranges(shard["Buckets"]), format_size(shard["SizeInBytes"]), names_of(shard["Members"])]
        for shard in plan["Shards"]
    ]
    nodes = [
        [
            name_of(node["NodeTag"]),
            format_size(node["NeededBytes"]),
            "unknown" if node["SpareBytes"] is None else format_size(node["SpareBytes"]),
        ]
        for node in plan["Nodes"]
    ]
    show_dry_run(f"reshard {plan['DatabaseName']}: {plan['Reason']}")
    show("", *columns.table(("buckets of the new shard", "estimated size", "nodes"), shards))
    show("", *columns.table(("node", "needs", "has room for"), nodes))


def _follow(client: HttpClient, operation_id: int) -> Any:
    """Print the progress whenever it changes, and return the last state."""
    last_shown = ""
    while (state := state_of(client, "/operations/state", operation_id))["Status"] == "InProgress":
        if state["Progress"] and (progress := _progress(state["Progress"])) != last_shown:
            say(progress)
            last_shown = progress
        threads.sleep(POLL_MS)
    return state


def _progress(progress: dict[str, Any]) -> str:
    percent = 100 * progress["Processed"] // progress["Total"] if progress["Total"] else 0
    return with_names(f"{percent}% copied; {progress['WaitingFor']}")


def _ranges(buckets: list[list[int]]) -> str:
    return ", ".join(f"{start}-{end - 1}" for start, end in buckets) or "none"


def _row(shard: dict[str, Any]) -> list[columns.Cell]:
    notes = dict.fromkeys(shard["Members"], "")
    notes |= dict.fromkeys((*shard["Promotables"], *shard["Rehabs"]), " (catching up)")
    notes |= dict.fromkeys(shard["Unreachable"], " (unreachable)")
    nodes = [name_of(tag) + note for tag, note in notes.items()]
    moves = [f"; moving from {name_of(source)} to {name_of(target)}" for source, target in shard["Moves"].items()]
    return [
        "original" if shard["Number"] < 0 else str(shard["Number"]),
        "unavailable" if shard["Error"] and shard["State"] != "Retired" else to_lower(shard["State"]),
        _ranges(shard["Buckets"]),
        shard["DocumentCount"],
        None if shard["SizeInBytes"] is None else format_size(shard["SizeInBytes"]),
        ", ".join(nodes) + "".join(moves),
    ]
