"""`pynori top`: the nodes, the busiest databases and the alerts of a cluster, live in a terminal."""

from __future__ import annotations

import contextlib
import itertools
import shutil
import sys
from typing import Any

import click

from pynori import limits
from pynori.cli.alerts import where
from pynori.cli.columns import Cell, table, utc
from pynori.cli.nodes import name_of
from pynori.cli.server import URL, server_at
from pynori.cli.terminal import AS_JSON, print_json, show
from pynori.client.http import HttpClient, ServerNotReachable
from pynori.letters import to_lower
from pynori.runtime.reporting.sizes import format_size
from pynori.runtime.scheduling import threads

Json = dict[str, Any]
_NODE_HEADINGS = (
    "node", "role", "req/s", "err/s", "p50 ms", "p99 ms", "CPU %", "memory", "disk free", "sync ms", "index lag s",
    "repl. lag s",
)  # fmt: skip
_DATABASE_HEADINGS = ("database", "nodes", "documents", "writes/s", "stale", "index lag s", "repl. lag s", "conflicts")


@click.command
@URL
@click.option("--interval", type=click.FloatRange(1, 3_600), default=2, show_default=True, help="Seconds per view.")
@click.option("--count", type=click.IntRange(1), help="End after so many views.  [default: 1 without a terminal]")
@AS_JSON
def command(url: str, interval: float, count: int | None, as_json: bool) -> None:
    """Show the load, lags and alerts of all nodes, until Ctrl-C.

    If the node at --url stops responding, the view continues through another one.
    """
    is_live = sys.stdout.isatty() and not as_json
    urls = [url]
    with contextlib.suppress(KeyboardInterrupt):
        numbers = itertools.count() if is_live and count is None else range(count or 1)
        for number in numbers:
            threads.sleep(interval * 1_000 if number else 0)
            figures = _ask_any(urls, is_first=not number)
            if as_json:
                print_json(**figures)
            elif is_live:
                width, height = shutil.get_terminal_size()
                lines = [line[:width] for line in view(figures, height - 1)]
                click.clear()
                show(*lines)
            else:
                show(*view(figures, sys.maxsize), "")


def _ask_any(urls: list[str], is_first: bool) -> Json:
    """Fetch the figures from the first node that responds, and move its URL to the front of `urls`.

    An unreachable node ends the program only for the first view (`is_first`).
    """
    for url in list(urls):
        with server_at(url, 3 * limits.MONITOR_RELAY_MS) as client:
            try:
                figures = _ask(client)
            except ServerNotReachable:
                if is_first:
                    raise
                continue
        urls[:] = dict.fromkeys([url, *urls, *(node["Url"] for node in figures["Nodes"])])
        return figures
    return {"Nodes": [], "Alerts": []}


def _ask(client: HttpClient) -> Json:
    return {**client.get_json("/admin/monitoring/history?seconds=0"), "Alerts": client.get_json("/alerts")["Alerts"]}


def view(found: Json, height: int) -> list[str]:
    """Return the screen as at most `height` lines. The databases get the room that nodes and alerts leave."""
    nodes = [node for node in found["Nodes"] if not node["Error"]]
    if not nodes:
        return ["No node responds."]
    rate = sum(node["Latest"]["RequestsPerSecond"] for node in nodes)
    head = f"{utc(nodes[0]['Latest']['Time'])}, {len(nodes)} of {len(found['Nodes'])} nodes, {rate:,.0f} requests/s"
    lines = [head, "", *table(_NODE_HEADINGS, map(_node_row, found["Nodes"])), ""]
    alerts = [f"{alert['Severity'].upper()} {where(alert)}: {alert['Text']}" for alert in found["Alerts"]]
    lines += [*(alerts[: max(1, height // 4)] or ["No alerts."]), ""]
    return (lines + table(_DATABASE_HEADINGS, _database_rows(nodes)))[:height]


def _node_row(node: Json) -> list[Cell]:
    if node["Error"]:
        return [name_of(node["Tag"]), "no report", *[None] * (len(_NODE_HEADINGS) - 2)]
    latest = node["Latest"]
    return [
        name_of(node["Tag"]), to_lower(node["Role"]), latest["RequestsPerSecond"], latest["ErrorsPerSecond"],
        latest["LatencyP50Ms"], latest["LatencyP99Ms"], latest["CpuPercent"], format_size(latest["MemoryBytes"]),
        format_size(latest["DiskFreeBytes"]) if node["DiskSizeBytes"] else None, latest["SyncMs"],
        latest["IndexLagSeconds"], latest["ReplicationLagSeconds"],
    ]  # fmt: skip


def _database_rows(nodes: list[Json]) -> list[list[Cell]]:
    """The highest figures among the instances of each database, the busiest database first."""
    instances: dict[str, dict[str, Json]] = {}
    for node in nodes:
        for instance in node["Databases"]:
            instances.setdefault(instance["Name"], {})[name_of(node["Tag"])] = instance
    fields = ("Documents", "WritesPerSecond", "StaleIndexes", "IndexLagSeconds", "ReplicationLagSeconds", "Conflicts")
    rows: list[list[Any]] = [
        [name, ",".join(by_node), *(max(instance[field] for instance in by_node.values()) for field in fields)]
        for name, by_node in instances.items()
    ]
    return sorted(rows, key=lambda row: (-row[3], row[0]))
