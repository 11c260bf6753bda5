"""`pynori alerts`: list the alerts and hints of a cluster, and dismiss them."""

from __future__ import annotations

from typing import Any

import click

from pynori.cli import exit_codes
from pynori.cli.columns import utc
from pynori.cli.nodes import NODE_AS_TAG, names_of, with_names
from pynori.cli.server import URL, server_at
from pynori.cli.terminal import AS_JSON, end, print_json, say, show
from pynori.client.http import with_query
from pynori.runtime.sharding.shard_names import describe_group


@click.command
@URL
@click.option("--all", "shows_all", is_flag=True, help="Also list dismissed and recently resolved alerts.")
@click.option("--node", metavar="NODE", type=NODE_AS_TAG, help="Only the alerts of this node.")
@click.option("--dismiss", "ids", metavar="ID", multiple=True, help="Hide this alert until its problem comes back.")
@AS_JSON
def command(url: str, shows_all: bool, node: str | None, ids: tuple[str, ...], as_json: bool) -> None:
    """List the alerts and hints of all nodes, or dismiss some.

    \b
    pynori alerts
    pynori alerts --dismiss 3fa29c01d7

    The exit code is 7 while an alert that is not a hint is active, or a node does not respond.
    """
    with server_at(url) as client:
        for id in ids:
            client.request("POST", with_query("/admin/alerts/dismiss", id=id, node=node))
            say(f"alert {id} is dismissed")
        if ids:
            return
        response = client.get_json(with_query("/alerts", all="true" if shows_all else None, node=node))
    silent = [with_names(report["Error"]) for report in response["Nodes"] if report["Error"]]
    if as_json:
        print_json(**response)
    else:
        show(*(line for alert in response["Alerts"] for line in _lines(alert)), *silent)
        if not response["Alerts"]:
            show("No alerts on the other nodes." if silent else "No alerts.")
    count = sum(alert["State"] == "active" and alert["Severity"] != "hint" for alert in response["Alerts"])
    if count or silent:
        end(exit_codes.PROBLEMS_FOUND, f"active alerts: {count}; nodes that gave no report: {len(silent)}")


def where(alert: dict[str, Any]) -> str:
    nodes = f"node{'s' if len(alert['Nodes']) > 1 else ''} {names_of(alert['Nodes'])}"
    return f"{nodes}, {describe_group(alert['Database'], 'database')}" if alert["Database"] else nodes


def _lines(alert: dict[str, Any]) -> list[str]:
    times = f", {alert['Count']:,} times" if alert["Count"] > 1 else ""
    ended = f", {alert['State']} {utc(alert['EndedAt'])}" if alert["EndedAt"] else ""
    return [
        f"{alert['Severity'].upper()} {alert['Id']}: {alert['Text']}",
        f"    on {where(alert)}, since {utc(alert['Since'])}{times}{ended}",
        f"    {alert['Advice']}",
    ]
