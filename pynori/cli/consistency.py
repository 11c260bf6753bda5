"""`pynori database consistency`: show whether a database is strong, and convert it."""

from __future__ import annotations

from typing import Any

import click

from pynori.cli import exit_codes
from pynori.cli.columns import table
from pynori.cli.nodes import name_of, names_of, with_names
from pynori.cli.server import URL, keep_to, server_at
from pynori.cli.terminal import end, print_json, say, show
from pynori.client.http import HttpClient, with_query
from pynori.cluster.model.strong import EVENTUAL, NO_FAILOVER, SINGLE, STRONG
from pynori.runtime.reporting.commands import format_group_command
from pynori.runtime.scheduling import threads
from pynori.runtime.time.clock import SystemClock

PATH = "/admin/databases/consistency"
_POLL_MS = 200
_STATES = {
    "Ready": "ready",
    "Converting": "converting",
    "NeedsCopy": "needs a copy",
    "NeedsRecovery": "needs a recovery",
    "Unavailable": "unavailable",
}
_MODES = {
    STRONG: "is strong",
    EVENTUAL: "is eventually consistent",
    SINGLE: "has one copy and needs no log. It is strong from its second copy on.",
}
_STRONG_MEANING = "it is strong: its copies act as one server while a majority is up"
_GOALS = {STRONG: "strong consistency", EVENTUAL: "eventual consistency", SINGLE: "one copy without a log"}

Status = dict[str, Any]


@click.command("consistency")
@URL
@click.argument("name")
@click.argument("mode", type=click.Choice(["strong", "eventual"], case_sensitive=False), required=False)
@click.option("--no-wait", is_flag=True, help="Only start the conversion.")
@click.option("--timeout", type=click.IntRange(1), help="Stop waiting after so many seconds. The conversion goes on.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")
def command(url: str, name: str, mode: str | None, no_wait: bool, timeout: int | None, as_json: bool) -> None:
    """Show the consistency, the leader and the members' lag of database NAME, or convert it to another mode.

    The database stays in use, but its writes wait during the last step. To cancel a conversion, ask for the mode that
    the database still has. With `strong`, it also waits until new copies have become members.
    """
    path = with_query(PATH, name=name)
    with server_at(url) as client:
        if mode:
            keep_to(client, name)
            client.request("POST", with_query(PATH, name=name, mode=mode))
        status = _wait_for(client, path, mode.capitalize(), timeout) if mode and not no_wait else client.get_json(path)
    if as_json:
        print_json(**status)
    else:
        show(*_describe(status))


def _wait_for(client: HttpClient, path: str, mode: str, timeout_s: int | None) -> Status:
    """Return the status when the database has a mode, and say meanwhile what it waits for."""
    clock = SystemClock()
    started_ms = clock.monotonic_ms()
    last_reason = None
    while True:
        status: Status = client.get_json(path)
        if (status["Wanted"] == EVENTUAL) != (mode == EVENTUAL):
            end(exit_codes.FAILED, "the conversion was cancelled")
        if not status["IsConverting"] and not (mode == STRONG and _is_being_copied(status)):
            return status
        if status["WaitsFor"] not in (None, last_reason):
            last_reason = status["WaitsFor"]
            say(f"waiting: {with_names(last_reason)}")
        if timeout_s and clock.monotonic_ms() - started_ms > timeout_s * 1_000:
            end(exit_codes.FAILED, f"the conversion has not finished in {timeout_s} s. It goes on in the cluster.")
        threads.sleep(_POLL_MS)


def _is_being_copied(status: Status) -> bool:
    """Return whether a running node has a new copy that cannot take over yet."""
    return any(member["Role"] == "Promotable" and member["State"] != "Unavailable" for member in status["Members"])


def _describe(status: Status) -> list[str]:
    is_strong = status["Consistency"] == STRONG
    lines = [f"{status['Name']} {_MODES[status['Consistency']]}"]
    if status["IsConverting"]:
        reason = f", and waits: {with_names(status['WaitsFor'])}" if status["WaitsFor"] else ""
        lines.append(f"it is being converted to {_GOALS[status['Wanted']]}{reason}")
    if status["Awaited"]:
        lines.append(f"it is then copied to {names_of(status['Awaited'])}")
    if not is_strong:
        return lines
    if "Shards" not in status:
        return lines + _describe_members(status)
    for shard in status["Shards"]:
        lines += ["", f"shard {shard['Number']}" if shard["Number"] >= 0 else "the original", *_describe_members(shard)]
    return lines


def _describe_members(status: Status) -> list[str]:
    if status["Voters"] is None:
        return [f"on {names_of(member['NodeTag'] for member in status['Members'])}, without a log"]
    lines = []
    if not status["HasMajority"]:
        lines.append("it has no majority, and refuses requests")
    lines.append(f"leader: {name_of(status['Leader']) if status['Leader'] else 'none'}")
    lines.append(f"voters: {', '.join(map(name_of, status['Voters']))}")
    if status["Joining"]:
        lines.append(f"not voting yet: {', '.join(map(name_of, status['Joining']))}")
    if len(status["Voters"]) > 1 and not status["HasFailover"]:
        lines.append(NO_FAILOVER)
    if status["Witness"]:
        lines.append(f"witness: {name_of(status['Witness'])}")
    rows = (
        (name_of(member["NodeTag"]), _STATES[member["State"]], member["Position"], member["Lag"])
        for member in status["Members"]
    )
    return lines + table(("node", "state", "last commit", "lag"), rows)


def describe_growth(status: Status) -> list[str]:
    """Return what an operator should know about a database that was just given another copy."""
    if status["Awaited"]:
        reason = f", which waits: {with_names(status['WaitsFor'])}" if status["WaitsFor"] else ""
        return [f"{status['Name']} is copied to {names_of(status['Awaited'])} after its conversion to strong{reason}"]
    if status["Consistency"] != STRONG:
        return []
    if len(status["WantedVoters"]) == 2:
        return [_STRONG_MEANING, NO_FAILOVER]
    return [_STRONG_MEANING]


def say_missing_failover(client: HttpClient, *names: str) -> None:
    """Say so if one of some databases or shards, which a command has just made or copied, has two voters."""
    for name in names:
        status = client.get_json(with_query(PATH, name=name))
        if any(len(group["WantedVoters"] or ()) == 2 for group in status.get("Shards", [status])):
            say(NO_FAILOVER)
            return


def say_choice(client: HttpClient, name: str) -> None:
    """Say which consistency a new database has."""
    database = client.get_json(with_query("/databases", name=name))
    conversion = format_group_command("consistency", name, "strong")
    if database.get("IsConverting"):
        say(f"it is not strong yet, because it has taken over kept files. To wait: {conversion}")
    elif database.get("Consistency") == STRONG:
        say(_STRONG_MEANING)
        say_missing_failover(client, name)
    elif database.get("Consistency") != SINGLE:
        say("it is eventually consistent: every copy takes writes, and they may conflict")
        say(f"to make the copies act as one server, run: {conversion}")
