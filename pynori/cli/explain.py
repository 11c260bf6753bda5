"""`pynori explain QUERY`: which index answers a query and why, and what takes how long."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

import click
import msgspec

from pynori.cli import exit_codes
from pynori.cli.server import URL, node_with, server_at
from pynori.cli.terminal import AS_JSON, end, print_json, show
from pynori.client.http import HttpClient, database_path
from pynori.errors import InvalidQuery
from pynori.rql.ast import Call, Query
from pynori.rql.format import format_query
from pynori.rql.parser import parse
from pynori.runtime.time.clock import SystemClock

LABEL_SIZE = 11


@click.command
@click.argument("query")
@click.option("--database", help="The database to query. Without it, only the parsed query is shown.")
@click.option("--parameter", "-p", multiple=True, metavar="NAME=JSON", help="A query parameter (repeatable).")
@click.option("--page-size", default=25, show_default=True, help="The number of results to read.")
@AS_JSON
@URL
def command(
    query: str, database: str | None, parameter: tuple[str, ...], page_size: int, as_json: bool, url: str
) -> None:
    """Show the query plan and timings of a query.

    \b
    pynori explain "from Orders where Freight > 100"                     only the parsed query
    pynori explain 'from Orders where Freight > $f' -p f=100 --database shop
    """
    try:
        tree = parse(query)
    except InvalidQuery as error:
        end(exit_codes.FAILED, error.message)
    facts: dict[str, Any] = {"query": format_query(tree)}
    if database is not None:
        with server_at(node_with(url, database)) as client:
            facts |= asked(client, database, tree, parameters_of(parameter), page_size)
    if as_json:
        print_json(**facts)
        return
    for line in lines(facts):
        show(line)


def parameters_of(words: tuple[str, ...]) -> dict[str, Any]:
    """Parameters from words such as `name=JSON`. A value that is not JSON is a string."""
    found: dict[str, Any] = {}
    for word in words:
        name, equals, text = word.partition("=")
        if not equals or not name:
            raise click.UsageError(f"a parameter must be NAME=JSON, got '{word}'")
        try:
            found[name.removeprefix("$")] = msgspec.json.decode(text)
        except msgspec.DecodeError:
            found[name.removeprefix("$")] = text
    return found


def asked(
    client: HttpClient, database: str, tree: Query, parameters: Mapping[str, Any], page_size: int
) -> dict[str, Any]:
    """The server's reasons for its plan, and the timings of one run."""
    body = {"Query": tree.text, "QueryParameters": parameters, "PageSize": page_size, "ScanFirst": True}
    path = database_path(database, "/queries", {"debug": "explain"})
    reasons = client.call("POST", path, body)["Results"]
    timed = tree
    if not any(isinstance(each, Call) and each.name == "timings" for each in tree.includes):
        timed = replace(tree, includes=(*tree.includes, Call("timings")))
    body["Query"] = format_query(timed)
    clock = SystemClock()
    began_ms = clock.monotonic_ms()
    answer = client.call("POST", database_path(database, "/queries"), body)
    return {
        "reasons": reasons,
        "index": answer["IndexName"],
        "results": len(answer["Results"]),
        "total": answer["TotalResults"],
        "stale": answer["IsStale"],
        "round_trip_ms": round(clock.monotonic_ms() - began_ms, 3),
        "timings": answer.get("Timings"),
    }


def lines(facts: Mapping[str, Any]) -> Iterator[str]:
    """The facts as text."""
    yield from _labelled("query", facts["query"].split("\n"))
    if "index" not in facts:
        return
    yield from _labelled("index", [facts["index"]])
    yield from _labelled("because", [each["Reason"] for each in facts["reasons"]])
    yield from _labelled("results", [f"{facts['results']:,} of {facts['total']:,}"])
    yield from _labelled("up to date", ["no: the index is stale" if facts["stale"] else "yes"])
    timings = facts["timings"] or {"DurationInMs": 0.0, "Timings": None}
    spans = list(_spans(timings.get("Timings") or {}, 0))
    times = [f"{timings['DurationInMs']:.2f} ms in the server, {facts['round_trip_ms']:.2f} ms round trip"]
    yield from _labelled("time", times + spans)


def _labelled(label: str, texts: list[str]) -> Iterator[str]:
    for number, text in enumerate(texts):
        yield f"{'' if number else label:{LABEL_SIZE}} {text}"


def _spans(timings: Mapping[str, Any], depth: int) -> Iterator[str]:
    for name, span in timings.items():
        yield f"{'  ' * depth}{name:<{24 - 2 * depth}} {span['DurationInMs']:9.2f} ms"
        yield from _spans(span.get("Timings") or {}, depth + 1)
