"""A census of requests: every route that clients call on data and every part of RQL, beside RavenDB, the slowest first.

    python bench/macro/census.py [--ravendb COMMAND] [--orders 60000] [--seconds 2] [--rounds 3] [WORD...]

COMMAND starts RavenDB without TLS, and takes --ServerUrl and --DataDir; without it Pynori runs alone. Words choose the
rows whose names hold one of them. Needs `cc`. The data is in census_shop.py, and the rows are in census_queries.py and
census_routes.py. A row is timed only if all servers respond with success and with the same, non-zero numbers of
results. CPU time includes child processes, and the indexing that a write causes.
"""

from __future__ import annotations

import argparse
import contextlib
import functools
import json
import random
import shlex
import statistics
import subprocess
import sys
import tempfile
import zlib
from collections import Counter
from pathlib import Path

import census_queries
import census_routes
import census_shop
from applications import turn
from beside_ravendb import Server
from census_client import AwaitedLoad, Incomparable, connect, count_results, perform
from census_rows import DATABASE, Draw, Row
from census_shop import Shop
from harness import PYNORI
from replay import COLUMNS, Figures, Operation, Replay

ROWS = census_queries.ROWS | census_routes.ROWS
CHECKED_OPERATIONS = 8
WARMING_ROWS = ("load, order", "query, six orders", "order by a date", "select fields", "save, new small document")
WARMING_S = 15
LOAD_BYTES_MAX = 8 << 20  # A row with large requests has fewer different ones.
Table = dict[str, list[Figures]]  # the figures of each server, by the name of the row


def fill(server: Server, shop: Shop, folder: Path) -> None:
    """Store the shop, unless an earlier run has left the same one in the server's folder."""
    marker = folder / "shop"
    version = str(zlib.crc32(Path(census_shop.__file__).read_bytes()))
    server.database = DATABASE
    if not marker.exists() or marker.read_text() != version:
        server.begin_anew(DATABASE)
        for step in shop.steps():
            server.call(*step)
        marker.write_text(version)
    server.wait_for_indexes()


def draw_operations(name: str, shop: Shop, server: Server, count: int) -> list[Operation]:
    """Return up to `count` operations of a row. They differ between servers only in what a server chooses."""
    dice = random.Random(name)
    fetch = functools.cache(lambda path: json.loads(server.call("GET", path)))
    operations: list[Operation] = []
    size_bytes = 0
    while len(operations) < count and size_bytes < LOAD_BYTES_MAX:
        operations.append([request.encode() for request in ROWS[name].operation(Draw(shop, dice, fetch))])
        size_bytes += sum(map(len, operations[-1]))
    return operations


def sample_results(server: Server, row: Row, operations: list[Operation]) -> Counter[str]:
    """Return the numbers of results of the first operations. A query creates its index here."""
    with connect(server.address) as connection:
        perform(connection, operations[0], row.is_awaited)
        server.wait_for_indexes()
        responses = [perform(connection, operation, row.is_awaited) for operation in operations[:CHECKED_OPERATIONS]]
    counts = count_results(responses)
    if counts.get("Results") == 0 and not row.may_be_empty:
        raise Incomparable("no results")
    return +counts


def check(servers: dict[str, Server], row: Row, operations: dict[str, list[Operation]]) -> Counter[str]:
    """Return the numbers of results that all servers agree on, or raise Incomparable."""
    counts = {}
    for name, server in servers.items():
        try:
            counts[name] = sample_results(server, row, operations[name])
        except Incomparable as error:
            raise Incomparable(f"{name}: {error}") from None
    own = counts["pynori"]
    if not row.is_approximate and any(other != own for other in counts.values()):
        raise Incomparable(f"the servers count other results: {counts}")
    return own


def warm_up_runtime(server: Server, shop: Shop, scratch: Path) -> None:
    """Let RavenDB's compiler optimize the code that most rows share, which takes longer than the warm-up of a row."""
    operations = [operation for name in WARMING_ROWS for operation in draw_operations(name, shop, server, 200)]
    random.Random(1).shuffle(operations)
    Replay(scratch, operations).run(server.address, server.process.pid, WARMING_S)


def measure(loads: dict[Server, Replay | AwaitedLoad], options: argparse.Namespace) -> list[Figures]:
    """Return the medians of each server over all rounds, after a warm-up."""
    for server, load in loads.items():
        load.run(server.address, server.process.pid, options.warm_up)
        server.wait_for_indexes()
    rounds = [
        [turn(list(loads), server, load, options.seconds) for server, load in loads.items()]
        for _ in range(options.rounds)
    ]
    return [Figures.median(samples) for samples in zip(*rounds, strict=True)]


def run_row(name: str, servers: dict[str, Server], scratch: Path, options: argparse.Namespace) -> list[Figures]:
    """Check a row, and return the figures of each server. There are none if no rounds are asked for."""
    row = ROWS[name]
    count = options.requests if options.rounds else CHECKED_OPERATIONS
    operations = {key: draw_operations(name, Shop(options.orders), server, count) for key, server in servers.items()}
    counts = check(servers, row, operations)
    if not options.rounds:
        print(f"{name}: {dict(counts)}", file=sys.stderr)
        return []
    loads: dict[Server, Replay | AwaitedLoad] = {}
    for key, server in servers.items():
        (scratch / key).mkdir(exist_ok=True)
        loads[server] = AwaitedLoad(operations[key]) if row.is_awaited else Replay(scratch / key, operations[key])
    figures = measure(loads, options)
    print(format_row(name, figures), file=sys.stderr)
    return figures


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
    chosen = [name for name in ROWS if any(word in name for word in options.words)]
    table: Table = {}
    failed = []
    with tempfile.TemporaryDirectory() as scratch, contextlib.ExitStack() as stack:
        servers = {}
        for name, command in commands.items():
            folder = (options.data_dir or Path(scratch)).resolve() / f"{name}-{shop.orders}"
            servers[name] = Server(command, folder / "data", stack)
            fill(servers[name], shop, folder)
            print(f"{name}: {shop.orders:,} orders, process {servers[name].process.pid}", file=sys.stderr)
        if options.ravendb and options.rounds:
            warm_up_runtime(servers["ravendb"], shop, Path(scratch))
        for name in chosen:
            try:
                if figures := run_row(name, servers, Path(scratch), options):
                    table[name] = figures
            except (Incomparable, subprocess.CalledProcessError) as error:
                print(f"{name}: NOT MEASURED: {error}", file=sys.stderr)
                failed.append(name)
    if options.save:
        saved = {name: [server_figures._asdict() for server_figures in figures] for name, figures in table.items()}
        options.save.write_text(json.dumps(saved, indent=1))
    print_table(compare_with(table, options.compare) if options.compare else table, options.sort_by)
    if failed:
        raise SystemExit(f"not measured: {'; '.join(failed)}")


if __name__ == "__main__":
    main()
