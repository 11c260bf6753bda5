"""A census of requests: every route that clients call on data and every part of RQL, beside RavenDB, the slowest first.

    python bench/macro/census.py [--ravendb COMMAND] [--orders 60000] [--seconds 2] [--rounds 3] [WORD...]

COMMAND starts RavenDB without TLS, and takes --ServerUrl and --DataDir; without it Pynori runs alone. Words choose the
rows whose names hold one of them. Needs `cc`. The data is in census_shop.py, and the rows are in census_rows.py. A row
is timed only if all servers respond with success and with the same, non-zero numbers of results. CPU time includes
child processes, and the indexing that a write causes.
"""

from __future__ import annotations

import argparse
import contextlib
import gzip
import http.client
import json
import random
import shlex
import socket
import statistics
import sys
import tempfile
from collections import Counter
from pathlib import Path
from typing import Any

from applications import turn
from beside_ravendb import Server
from census_rows import DATABASE, ROWS, Request, Row
from census_shop import Draw, Shop
from harness import PYNORI
from replay import COLUMNS, Figures, Replay, with_serial

from pynori.runtime.zstd import zstd

CHECKED_OPERATIONS = 5
# The members of a response that hold its results, at any depth.
RESULT_KEYS = frozenset(("Results", "Includes", "Values", "Entries", "Highlightings", "Collections"))
Table = dict[str, list[Figures]]  # the figures of each server, by the name of the row


class Incomparable(Exception):
    """A row would measure an error, an empty result, or different work on each server."""


def fill(server: Server, shop: Shop, folder: Path) -> None:
    """Store the shop, unless an earlier run has left one of this size in the server's folder."""
    marker = folder / f"shop-{shop.orders}"
    if marker.exists():
        server.database = DATABASE
    else:
        server.begin_anew(DATABASE)
        for step in shop.steps():
            server.call(*step)
        marker.touch()
    server.wait_for_indexes()


def exchange(server: Server, request: Request) -> Any:
    """Send a request as the load generator would, and return the JSON of the response, or else its bytes."""
    host, _, port = server.address.partition(":")
    with socket.create_connection((host, int(port)), timeout=300) as connection:
        connection.sendall(with_serial(request.encode()))
        response = http.client.HTTPResponse(connection, method=request.method)
        response.begin()
        body = response.read()
    if response.getheader("Content-Encoding") == "gzip":
        body = gzip.decompress(body)
    elif response.getheader("Content-Encoding") == "zstd":
        body = zstd.decompress(body)
    if response.status >= 300 and response.status != 304:
        raise Incomparable(f"status {response.status} from {server.address}: {body[:400]!r}")
    try:
        return json.loads(body)
    except ValueError:
        return body


def count_results(value: Any, counts: Counter[str]) -> None:
    """Add the numbers of results in a response to `counts`, by the member that holds them."""
    if isinstance(value, list):
        for element in value:
            count_results(element, counts)
    elif isinstance(value, dict):
        for key, member in value.items():
            if key in RESULT_KEYS and isinstance(member, list | dict):
                counts[key] += len(member)
            if key != "@metadata":
                count_results(member, counts)


def check(servers: list[Server], row: Row, operations: list[list[Request]]) -> Counter[str]:
    """Return the numbers of results of some operations, or raise Incomparable. A query creates its index here."""
    counts_of_servers = []
    for server in servers:
        for request in operations[0]:
            exchange(server, request)
        server.wait_for_indexes()
        counts: Counter[str] = Counter()
        for operation in operations[1 : CHECKED_OPERATIONS + 1]:
            for request in operation:
                count_results(exchange(server, request), counts)
        if counts.get("Results") == 0:
            raise Incomparable(f"no results from {server.address}")
        counts_of_servers.append(+counts)
    if any(counts != counts_of_servers[0] for counts in counts_of_servers):
        raise Incomparable(f"the servers count other results: {[dict(counts) for counts in counts_of_servers]}")
    return counts_of_servers[0]


def measure(servers: list[Server], load: Replay, options: argparse.Namespace) -> list[Figures]:
    """Return the medians of each server over all rounds, after a warm-up."""
    for server in servers:
        load.run(server.address, server.process.pid, options.warm_up)
        server.wait_for_indexes()
    rounds = [[turn(servers, server, load, options.seconds) for server in servers] for _ in range(options.rounds)]
    return [Figures.median(samples) for samples in zip(*rounds, strict=True)]


def ratios(figures: list[Figures]) -> tuple[float, float]:
    """Return the advantage of the first server over the last, by throughput and by CPU time."""
    own, other = figures[0], figures[-1]
    return own.rate / other.rate, other.cpu_us / own.cpu_us


def format_row(name: str, figures: list[Figures]) -> str:
    cells = [name]
    for server_figures in figures:
        cells += server_figures.cells()
    if len(figures) > 1:
        cells += [f"{ratio:.2f}" for ratio in ratios(figures)]
    return f"| {' | '.join(cells)} |"


def print_table(table: Table, sort_by: str) -> None:
    """Print the rows with the lowest ratio first, or without a second server those with the most CPU time."""
    column = ("rate", "cpu").index(sort_by)
    print(f"\n{COLUMNS} of each server; ratios of throughput and of CPU time")
    for name, figures in sorted(table.items(), key=lambda row: (ratios(row[1])[column], -row[1][0].cpu_us)):
        print(format_row(name, figures))
    compared = [ratios(figures) for figures in table.values() if len(figures) > 1]
    for what, values in zip(("throughput", "CPU time"), zip(*compared, strict=True), strict=False):
        print(f"{what}: {min(values):.2f} to {max(values):.1f}, median {statistics.median(values):.1f}")


def compare_with(table: Table, saved_file: Path) -> Table:
    """Return Pynori's figures beside those of the last server in a saved run: RavenDB, or else the earlier Pynori."""
    saved = json.loads(saved_file.read_text())
    return {name: [figures[0], Figures(**saved[name][-1])] for name, figures in table.items() if name in saved}


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("words", nargs="*", default=[""])
    parser.add_argument("--ravendb", type=shlex.split, metavar="COMMAND")
    parser.add_argument("--orders", type=int, default=60_000, help="the size of the shop, at least 2,000")
    parser.add_argument("--seconds", type=float, default=2, help="of each round")
    parser.add_argument("--rounds", type=int, default=3, help="0 only checks the rows")
    parser.add_argument("--warm-up", type=float, default=2, metavar="SECONDS", help="of each row on each server")
    parser.add_argument("--requests", type=int, default=2_000, help="different operations in each row")
    parser.add_argument("--data-dir", type=Path, help="keep the servers' data here, and use it again in later runs")
    parser.add_argument("--sort-by", choices=("rate", "cpu"), default="cpu")
    parser.add_argument("--save", type=Path, metavar="FILE", help="write the figures as JSON")
    parser.add_argument("--compare", type=Path, metavar="FILE", help="print ratios against a saved run")
    return parser.parse_args()


def main() -> None:
    options = parse_options()
    shop = Shop(options.orders)
    commands = {"pynori": [*PYNORI, "serve", "--log-level=warn"]}
    if options.ravendb:
        commands["ravendb"] = options.ravendb
    chosen = {name: row for name, row in ROWS.items() if any(word in name for word in options.words)}
    table: Table = {}
    failed = []
    with tempfile.TemporaryDirectory() as scratch, contextlib.ExitStack() as stack:
        servers = []
        for name, command in commands.items():
            folder = (options.data_dir or Path(scratch)).resolve() / f"{name}-{shop.orders}"
            servers.append(Server(command, folder / "data", stack))
            fill(servers[-1], shop, folder)
            print(f"{name}: {shop.orders:,} orders, process {servers[-1].process.pid}", file=sys.stderr)
        for name, row in sorted(chosen.items(), key=lambda named: named[1].is_write):
            dice = random.Random(name)
            count = options.requests if options.rounds else CHECKED_OPERATIONS + 1
            operations = [row.operation(Draw(shop, dice)) for _ in range(count)]
            try:
                counts = check(servers, row, operations)
            except Incomparable as error:
                print(f"{name}: {error}", file=sys.stderr)
                failed.append(name)
                continue
            if not options.rounds:
                print(f"{name}: {dict(counts)}", file=sys.stderr)
                continue
            load = Replay(Path(scratch), ([request.encode() for request in operation] for operation in operations))
            table[name] = measure(servers, load, options)
            print(format_row(name, table[name]), file=sys.stderr)
    if options.save:
        saved = {name: [server_figures._asdict() for server_figures in figures] for name, figures in table.items()}
        options.save.write_text(json.dumps(saved, indent=1))
    print_table(compare_with(table, options.compare) if options.compare else table, options.sort_by)
    if failed:
        raise SystemExit(f"not measured: {'; '.join(failed)}")


if __name__ == "__main__":
    main()
