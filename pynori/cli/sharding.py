"""`pynori database shard`: show the shards of a database, and divide, split and merge them."""

from __future__ import annotations

from typing import Any

import click

from pynori import limits
from pynori.cli import columns, exit_codes
from pynori.cli.nodes import NODE_AS_TAG, name_of, names_of, with_names
from pynori.cli.server import URL, server_at
from pynori.cli.terminal import end, print_json, say, show
from pynori.client.http import HttpClient, with_query
from pynori.runtime.scheduling import threads

COUNT = click.IntRange(1, limits.DATABASE_SHARDS_MAX)
NUMBER = click.IntRange(0)
MEGABYTES = click.FloatRange(0, 10**6)
POLL_MS = 200
RATE = click.option("--rate", type=MEGABYTES, default=0, help="Copy at most so many megabytes per second.")
NO_WAIT = click.option("--no-wait", is_flag=True, help="Return at once. The cluster goes on by itself in any case.")


@click.group("shard")
def command() -> None:
    """Show and change the shards of a database. It stays in use meanwhile.

    \b
    pynori database shard divide crm 6        makes six shards of it, also if it was not sharded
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
        found = _status(client, name)
    if as_json:
        print_json(**found)
    else:
        headings = ("shard", "state", "buckets", "documents", "size", "nodes")
        show(*columns.table(headings, map(_row, found["Shards"])))
        if (resharding := found["Resharding"]) is not None:
            show(f"resharding, {resharding['Reason']}: {_progress(resharding)}")
    errors = [shard["Error"] for shard in found["Shards"] if shard["Error"] and shard["State"] == "Serving"]
    if found["LostBuckets"]:
        errors.append(f"the buckets {_ranges(found['LostBuckets'])} were lost with the last node of their shard")
    if errors:
        end(exit_codes.PROBLEMS_FOUND, with_names("\n".join(errors)))


@command.command()
@URL
@click.argument("name")
@click.argument("count", type=COUNT)
@click.option("--replication-factor", type=click.IntRange(1), help="The number of nodes that hold each new shard.")
@RATE
@NO_WAIT
def divide(url: str, name: str, count: int, replication_factor: int | None, rate: float, no_wait: bool) -> None:
    """Divide database NAME evenly among COUNT new shards. An unsharded database becomes a sharded one."""
    path = with_query("/admin/resharding/divide", name=name, shards=count, replicationFactor=replication_factor)
    _reshard(url, name, path, rate, no_wait)


@command.command()
@URL
@click.argument("name")
@click.argument("shard", type=NUMBER)
@click.option("--parts", type=click.IntRange(2), default=2, show_default=True, help="The number of new shards.")
@RATE
@NO_WAIT
def split(url: str, name: str, shard: int, parts: int, rate: float, no_wait: bool) -> None:
    """Replace SHARD of database NAME by several new shards."""
    _reshard(url, name, with_query("/admin/resharding/split", name=name, shard=shard, parts=parts), rate, no_wait)


@command.command()
@URL
@click.argument("name")
@click.argument("shards", type=NUMBER, nargs=-1, required=True)
@RATE
@NO_WAIT
def merge(url: str, name: str, shards: tuple[int, ...], rate: float, no_wait: bool) -> None:
    """Replace some SHARDS of database NAME by one new shard."""
    path = with_query("/admin/resharding/merge", name=name) + "".join(f"&shard={shard}" for shard in shards)
    _reshard(url, name, path, rate, no_wait)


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
        path = with_query("/admin/databases/shard", name=name, node=node, replaceLost=str(replace_lost).lower())
        added = client.call("PUT", path)
    say(f"shard {added['ShardNumber']} of {name} is on {names_of(added['ShardTopology']['Members'])}")


def _status(client: HttpClient, name: str) -> dict[str, Any]:
    return dict(client.get_json(with_query("/sharding/status", name=name)))


def _bytes(megabytes: float) -> int:
    return max(1, round(megabytes * limits.MIB)) if megabytes else 0


def _reshard(url: str, name: str, path: str, megabytes_per_second: float, no_wait: bool) -> None:
    with server_at(url) as client:
        started = client.call("POST", f"{path}&bytesPerSecond={_bytes(megabytes_per_second)}")
        if no_wait:
            say(f"the resharding has begun. To follow it, run: pynori database shard status {name}")
            return
        try:
            state = _follow(client, started["OperationId"])
        except KeyboardInterrupt:
            end(exit_codes.INTERRUPTED, f"the resharding goes on. To end it, run: pynori database shard cancel {name}")
    if state["Status"] != "Completed":
        end(exit_codes.FAILED, state["Result"]["Message"])
    say(state["Result"]["Message"])


def _follow(client: HttpClient, operation_id: int) -> Any:
    """Print the progress whenever it changes, and return the last state."""
    said = ""
    while (state := client.get_json(with_query("/operations/state", id=operation_id)))["Status"] == "InProgress":
        if state["Progress"] and (progress := _progress(state["Progress"])) != said:
            say(said := progress)
        threads.sleep(POLL_MS)
    return state


def _progress(progress: dict[str, Any]) -> str:
    percent = 100 * progress["Processed"] // progress["Total"] if progress["Total"] else 0
    return with_names(f"{percent}% copied; {progress['WaitingFor']}")


def _ranges(buckets: list[list[int]]) -> str:
    return ", ".join(f"{start}-{end - 1}" for start, end in buckets) or "none"


def _row(shard: dict[str, Any]) -> list[columns.Cell]:
    nodes = [name_of(tag) for tag in shard["Members"]]
    nodes += [f"{name_of(tag)} (catching up)" for tag in (*shard["Promotables"], *shard["Rehabs"])]
    moves = [f"; moving from {name_of(source)} to {name_of(target)}" for source, target in shard["Moves"].items()]
    return [
        "original" if shard["Number"] < 0 else str(shard["Number"]),
        "unavailable" if shard["Error"] and shard["State"] != "Retired" else shard["State"].lower(),
        _ranges(shard["Buckets"]),
        shard["DocumentCount"],
        None if shard["SizeInBytes"] is None else columns.size(shard["SizeInBytes"]),
        ", ".join(nodes) + "".join(moves),
    ]
