"""`pynori etl verify`: compares the source and the target of a task, on the node that runs it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import click

from pynori import limits
from pynori.cli import exit_codes
from pynori.cli.backup_places import result_of
from pynori.cli.etl_remote import remote_at
from pynori.cli.server import server_at, with_tls
from pynori.cli.terminal import AS_JSON, print_json, say, show
from pynori.client.http import database_path
from pynori.letters import to_lower

Report = dict[str, Any]

_EXIT_CODES = {"Equal": exit_codes.DONE, "Different": exit_codes.PROBLEMS_FOUND, "Incomplete": exit_codes.PARTLY_DONE}


@click.command("verify")
@click.argument("database")
@click.argument("name")
@click.option("--repair", is_flag=True, help="Have the task write again what differs.")
@click.option(
    "--unknown",
    type=click.Choice(["report", "ignore", "delete"]),
    default="report",
    show_default=True,
    help="What to do with extra rows or documents of which the source has no trace. delete needs --repair.",
)
@click.option("--ignore", multiple=True, metavar="NAME", help="A column or property not to compare; repeatable.")
@click.option(
    "--wait",
    type=click.IntRange(0, 86_400),
    default=60,
    show_default=True,
    metavar="SECONDS",
    help="How long to wait for a task that lags.",
)
@click.option(
    "--limit",
    type=click.IntRange(0, limits.ETL_VERIFY_LISTED_MAX),
    default=100,
    show_default=True,
    help="The number of differences to list. All are counted.",
)
@AS_JSON
@with_tls
def command(
    database: str, name: str, repair: bool, unknown: str, ignore: tuple[str, ...], wait: int, limit: int, as_json: bool
) -> None:
    """Compare the source and the target of the task NAME while both are in use.

    Exits with 0 if they are equal, with 7 if they differ, and with 8 if something could not be verified.
    """
    if unknown == "delete" and not repair:
        raise click.UsageError("--unknown delete needs --repair")
    options = {"Repair": repair, "Unknown": unknown, "Ignore": ignore, "WaitSeconds": wait, "Limit": limit}
    with remote_at(database) as remote:
        task = remote.task(name)
        node = task["ResponsibleNode"]
        is_here = node["NodeTag"] in (None, remote.client.get_json("/cluster/topology")["NodeTag"])
        url = remote.client.url if is_here or task.get("Shards") else node["NodeUrl"]
    with server_at(url) as client:
        path = database_path(remote.name, "/admin/etl/verify", {"configurationName": task["TaskName"]})
        paths = database_path(remote.name, "/operations/state"), database_path(remote.name, "/operations/kill")
        report = result_of(client, client.call("POST", path, options), *paths)
    if as_json:
        print_json(TaskName=task["TaskName"], **report)
    else:
        show(*_lines(report))
        for note in report["Notes"]:
            say(note)
    raise SystemExit(_EXIT_CODES[report["Outcome"]])


def _lines(report: Report) -> Iterator[str]:
    for difference in report["Differences"]:
        line = f"{to_lower(difference['Kind']):10}  {difference['Id']}  {difference['Detail']}"
        if difference["IsRepaired"]:
            line += "  [repaired]"
        elif difference["Reason"]:
            line += f"  [{'' if difference['Kind'] == 'Unverified' else 'not repaired: '}{difference['Reason']}]"
        yield line
    if unlisted := sum(report["Counts"].values()) + report["Repaired"] - len(report["Differences"]):
        yield f"and {unlisted:,} more; see --limit"
    counts = {to_lower(kind): count for kind, count in report["Counts"].items()}
    counts |= {"repaired": report["Repaired"], "in flight and not compared": report["InFlight"]}
    parts = [f"{report['Checked']:,} checked", *(f"{count:,} {words}" for words, count in counts.items() if count)]
    yield "; ".join([f"{to_lower(report['Outcome'])}: {', '.join(parts)}", *report["Obstacles"]])
