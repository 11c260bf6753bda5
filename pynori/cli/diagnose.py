"""`pynori diagnose`: the reports of one node, for finding what is slow or stuck."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Any

import click

from pynori import limits
from pynori.cli.columns import figure, table, utc
from pynori.cli.nodes import NODE_AS_TAG, name_of, with_names
from pynori.cli.server import URL, server_at
from pynori.cli.terminal import AS_JSON, print_json, say, show
from pynori.client.http import database_path, with_query
from pynori.letters import to_lower
from pynori.runtime.reporting.log import LEVELS
from pynori.runtime.reporting.sizes import format_size
from pynori.runtime.scheduling import threads

Json = dict[str, Any]
NODE = click.option(
    "--node", metavar="NODE", type=NODE_AS_TAG, help="The node to report on, if it is not the one at --url."
)
DATABASE = click.option("--database", help="Only this database. Its admin may ask; else it needs an operator.")
FOLLOW = click.option("--follow", "-f", is_flag=True, help="Keep printing new entries, until Ctrl-C.")


@click.group
def command() -> None:
    """Show the slow queries, requests, logs, storage times, Raft log, settings and threads of a node.

    \b
    pynori diagnose slow-queries
    pynori diagnose requests --database shop
    pynori diagnose raft --node B
    """


def _print(url: str, path: str, as_json: bool, lines: Callable[[Json], list[str]]) -> None:
    with server_at(url) as client:
        report = client.get_json(path)
    if as_json:
        print_json(**report)
    else:
        show(*lines(report))


def _path(report: str, database: str | None = None, **query: object) -> str:
    if database is None:
        return with_query(f"/admin/monitoring/{report}", **query)
    return database_path(database, f"/admin/{report}", query)


def _follow(
    url: str, path: Callable[[int | None], str], as_json: bool, line: Callable[[Json], str], polls: float
) -> None:
    """Print the entries of a report with a cursor, as one JSON object each if wanted. polls: after the first."""
    cursor = None
    with server_at(url) as client, contextlib.suppress(KeyboardInterrupt):
        while True:
            report = client.get_json(path(cursor))
            if report["Missed"]:
                say(f"{report['Missed']:,} entries came too fast, and are left out")
            for entry in report["Entries"]:
                if as_json:
                    print_json(**entry)
                else:
                    show(line(entry))
            if report.get("IsPartial"):
                say(f"a node records {limits.LIVE_REQUESTS_STEP} requests for each poll, so some are left out here")
            cursor, polls = report["Cursor"], polls - 1
            if polls < 0:
                return
            threads.sleep(limits.MONITOR_FRESH_MS)


@command.command("slow-queries")
@URL
@NODE
@DATABASE
@FOLLOW
@AS_JSON
def slow_queries(url: str, node: str | None, database: str | None, follow: bool, as_json: bool) -> None:
    """Print the queries that took Monitoring.SlowQueryInMs or longer, with the time of each stage."""

    def line(entry: Json) -> str:
        stages = ", ".join(f"{to_lower(name)} {ms:,.0f}" for name, ms in entry["Stages"].items())
        parameters = "" if entry["Parameters"] == "{}" else f" {entry['Parameters']}"
        head = f"{utc(entry['Time'])} {entry['Database']} {entry['Index']} {entry['DurationMs']:,.0f} ms ({stages})"
        trace = f" trace {entry['TraceId']}" if entry.get("TraceId") else ""
        return f"{head}{trace}: {entry['Query']}{parameters}"

    polls = float("inf") if follow else 0
    _follow(url, lambda after: _path("slow-queries", database, node=node, after=after), as_json, line, polls)


@command.command()
@URL
@NODE
@DATABASE
@click.option("--seconds", type=click.IntRange(1), help="End after this time.")
@AS_JSON
def requests(url: str, node: str | None, database: str | None, seconds: int | None, as_json: bool) -> None:
    """Print each HTTP request as it ends, until Ctrl-C."""

    def line(entry: Json) -> str:
        words = (entry["Time"][11:23], entry["Caller"], str(entry["Status"]), f"{entry['DurationMs']:8.2f} ms")
        return " ".join(filter(None, (*words, entry["Method"], entry["Url"], entry["Query"])))

    polls = seconds or float("inf")
    _follow(url, lambda after: _path("requests", database, node=node, after=after), as_json, line, polls)


@command.command()
@URL
@NODE
@click.option("--level", type=click.Choice(list(LEVELS)), help="Only lines from this level up.")
@FOLLOW
@AS_JSON
def logs(url: str, node: str | None, level: str | None, follow: bool, as_json: bool) -> None:
    """Print the last 2,000 log lines."""

    def line(entry: Json) -> str:
        rest = (
            f" {name}={value}" for name, value in entry.items() if name not in ("ts", "level", "src", "node", "msg")
        )
        return f"{entry['ts']} {entry['level']:5} {entry['src']}: {entry['msg']}{''.join(rest)}"

    polls = float("inf") if follow else 0
    _follow(url, lambda after: _path("logs", node=node, level=level, after=after), as_json, line, polls)


@command.command()
@URL
@NODE
@AS_JSON
def indexes(url: str, node: str | None, as_json: bool) -> None:
    """Show what the last 32 batches of each index have cost, the most expensive index first."""
    headings = ("database", "index", "state", "lag s", "batches", "documents", "ms", "ms/document", "longest ms")
    fields = (
        "Database", "Name", "State", "LagSeconds", "Batches", "Documents", "DurationMs", "MsPerDocument",
        "LongestBatchMs",
    )  # fmt: skip

    def lines(report: Json) -> list[str]:
        return table(headings, ([index[field] for field in fields] for index in report["Indexes"]))

    _print(url, _path("indexes", node=node), as_json, lines)


@command.command()
@URL
@NODE
@AS_JSON
def storage(url: str, node: str | None, as_json: bool) -> None:
    """Show the times of syncs and checkpoints since the start, and the journal of each loaded database."""
    names = {"Sync": "journal sync", "LargeSync": "journal sync, 1 MB or more", "Checkpoint": "checkpoint"}

    def lines(report: Json) -> list[str]:
        times = ([names[name], *figures.values()] for name, figures in report["Times"].items())
        databases = (
            [db["Name"], format_size(db["SizeBytes"]), db["Commits"], db["Syncs"], format_size(db["JournalBytes"]),
             db["Checkpoints"], db["QueuedTransactions"], db["WriterWaits"]]
            for db in report["Databases"]
        )  # fmt: skip
        headings = ("database", "size", "commits", "syncs", "journal written", "checkpoints", "queued", "memory waits")
        return [*table(("", "count", "mean ms", "p50 ms", "p99 ms"), times), "", *table(headings, databases)]

    _print(url, _path("storage", node=node), as_json, lines)


@command.command()
@URL
@NODE
@click.option("--count", type=click.IntRange(0), default=10, show_default=True, help="Entries and events to show.")
@AS_JSON
def raft(url: str, node: str | None, count: int, as_json: bool) -> None:
    """Show the node's term and vote, its peers, the end of its Raft log, and its recent elections."""

    def lines(report: Json) -> list[str]:
        peers = (
            [name_of(row["Tag"]), row["Role"], _link(row), row["RoundTripMs"], row["Behind"]] for row in report["Peers"]
        )
        events = report["Events"][-count:] if count else ()
        entries = (
            [row["Index"], row["Term"], row["Command"], row["SizeBytes"], "yes" if row["IsCommitted"] else "no"]
            for row in report["Entries"]
        )
        return [
            f"node {name_of(report['Node'])}, {to_lower(report['Role'])} of term {report['Term']}; "
            f"leader {name_of(figure(report['Leader']))}, voted for {name_of(figure(report['VotedFor']))}",
            f"log from {report['FirstIndex']} to {report['LastIndex']}, committed {report['CommitIndex']}, "
            f"applied {report['AppliedIndex']}",
            "", *table(("peer", "role", "connection", "round trip ms", "entries behind"), peers),
            "", *table(("index", "term", "command", "bytes", "committed"), entries),
            "", *(f"{utc(event['Time'])} {with_names(event['Text'])}" for event in events),
        ]  # fmt: skip

    _print(url, _path("raft", node=node, count=count), as_json, lines)


def _link(peer: Json) -> str:
    since = peer["UnreachableSince"]
    if peer["IsConnected"] and not since:
        return "open"
    return f"unreachable since {utc(since)}" if since else "none yet"


@command.command()
@URL
@NODE
@click.option("--all", "shows_all", is_flag=True, help="Also list the settings that have their default.")
@AS_JSON
def settings(url: str, node: str | None, shows_all: bool, as_json: bool) -> None:
    """Show the settings in force, and where each came from."""

    def lines(report: Json) -> list[str]:
        shown = (setting for setting in report["Settings"] if shows_all or setting["Origin"] != "default")
        return table(
            ("setting", "value", "origin"),
            ([setting["Name"], setting["Value"], setting["Origin"]] for setting in shown),
        )

    _print(url, _path("settings", node=node), as_json, lines)


@command.command("threads")
@URL
@NODE
@click.option("--stacks", is_flag=True, help="Also print the stack of each thread that runs Python.")
@AS_JSON
def show_threads(url: str, node: str | None, stacks: bool, as_json: bool) -> None:
    """Show the threads, the one with the most CPU time first."""

    def lines(report: Json) -> list[str]:
        rows = (
            [str(row["Id"]), row["Name"], row["CpuSeconds"], row["State"], row["WaitsIn"]] for row in report["Threads"]
        )
        shown = table(("id", "name", "CPU s", "state", "waits in"), rows)
        for thread in report["Threads"]:
            if stacks and thread["Stack"]:
                shown += ["", f"{thread['Id']} {thread['Name']}", *(f"  {call}" for call in thread["Stack"])]
        return shown

    _print(url, _path("threads", node=node), as_json, lines)
