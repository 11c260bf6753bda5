"""Application work through pynori.open, beside psycopg with JSONB, PyMongo and sqlite3. Every write is synced.

    POSTGRESQL_BIN=FOLDER python -m bench.headline --mongod PROGRAM [ROW ...]

docs/benchmarks.md describes the rows and the method.
"""

from __future__ import annotations

import argparse
import asyncio
import shutil
import tempfile
from contextlib import ExitStack
from pathlib import Path
from statistics import median

import uvloop

from bench.headline import help_desk, rows
from bench.headline.measuring import Figures, measure, wait_for_rest
from bench.headline.rows import SCAN_MAX, Nearest, Sizes
from bench.headline.store import Store, Style, Table
from bench.headline.with_pynori import Pynori
from bench.headline.with_sqlite import Sqlite
from pynori.embed.steps import result_of

ROWS = rows.ROWS | help_desk.ROWS
PRODUCTS = ("server", "postgresql", "mongodb", "folder", "sqlite")
PAIRS = (("server", "postgresql"), ("server", "mongodb"), ("folder", "sqlite"))
# The blocking styles come first, since a product without asyncio misses the writes of the others.
STYLES = [Style(is_async, is_typed) for is_async in (False, True) for is_typed in (False, True)]
Results = dict[tuple[str, Style], dict[str, Figures]]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    styles = list(map(str, STYLES))
    parser.add_argument("rows", nargs="*", default=list(ROWS), help=f"these, or their beginnings: {', '.join(ROWS)}")
    parser.add_argument("--products", nargs="+", choices=PRODUCTS, default=PRODUCTS)
    parser.add_argument("--styles", nargs="+", choices=styles, default=styles)
    parser.add_argument("--mongod", default=shutil.which("mongod"), help="MongoDB's server program")
    parser.add_argument("--documents", type=int, default=10_000, help="in each collection")
    parser.add_argument("--vectors", type=int, default=50_000)
    parser.add_argument("--operations", type=int, default=200, help="in one round; fewer of those that cost more")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--tasks", type=int, default=8, help="the concurrent callers with asyncio")
    parser.add_argument("--ef-search", type=int, default=40, help="of pgvector; more gives a higher recall")
    arguments = parser.parse_args()
    if not all(any(name.startswith(word) for name in ROWS) for word in arguments.rows):
        parser.error(f"the rows are {', '.join(ROWS)}")
    if "mongodb" in arguments.products and not arguments.mongod:
        parser.error("pass --mongod, or leave mongodb out of --products")
    if min(arguments.documents, arguments.vectors) <= SCAN_MAX or arguments.documents < arguments.operations:
        parser.error(f"--documents and --vectors must exceed {SCAN_MAX}, and --operations must not exceed --documents")
    return arguments


def start(product: str, stack: ExitStack, path: Path, arguments: argparse.Namespace) -> Store:
    if product == "postgresql":
        from bench.headline.with_postgres import Postgres

        return Postgres(stack, arguments.ef_search)
    if product == "mongodb":
        from bench.headline.with_mongodb import MongoDb

        return MongoDb(stack, path, arguments.mongod)
    return Sqlite(stack, path) if product == "sqlite" else Pynori(stack, path, is_served=product == "server")


def print_line(*cells: object) -> None:
    print(f"| {' | '.join(map(str, cells))} |", flush=True)


def print_head(*titles: str) -> None:
    print()
    print_line(*titles)
    print_line(*["---"] * len(titles))


def print_figures(row_name: str, style: Style, by_product: dict[str, Figures]) -> None:
    for product, (cpu_us, server_us, rate, p99_ms, recall) in by_product.items():
        costs = (f"{cpu_us:,.1f}", f"{server_us:,.1f}", f"{rate:,.0f}", f"{p99_ms:.2f}")
        print_line(row_name, style, product, *costs, "" if recall is None else f"{recall:.3f}")


def print_ratios(results: Results, own: str, peer: str) -> None:
    ratios = {}
    for key, by_product in results.items():
        if (ours := by_product.get(own)) and (theirs := by_product.get(peer)):
            ratios[key] = (theirs.cpu_us / ours.cpu_us, ours.rate / theirs.rate, theirs.p99_ms / ours.p99_ms)
    if not ratios:
        return
    print(f"\nPynori ({own}) beside {peer}. Above 1, Pynori is better.")
    print_head("row", "style", "CPU time", "rate", "p99")
    columns = list(zip(*ratios.values(), strict=True))
    summaries = {("median", ""): map(median, columns), ("lowest", ""): map(min, columns)}
    for titles, values in (ratios | summaries).items():
        print_line(*titles, *(f"{value:.2f}" for value in values))


def run_rows(stores: dict[str, Store], arguments: argparse.Namespace, loop: asyncio.Runner) -> Results:
    sizes = Sizes(arguments.documents, arguments.vectors, arguments.operations, arguments.tasks)
    results: Results = {}
    created: set[Table] = set()
    print_head("row", "style", "product", "CPU µs", "of which the server", "a second", "p99 ms", "recall")
    for row_name, make_row in ROWS.items():
        if not row_name.startswith(tuple(arguments.rows)):
            continue
        row = make_row(sizes)
        capable = {name: store for name, store in stores.items() if store.has_vectors or not isinstance(row, Nearest)}
        contents = {table: documents for table, documents in row.contents().items() if table not in created}
        created.update(contents)
        for store in capable.values():
            for table, documents in contents.items():
                store.create(table, documents)
            wait_for_rest(store)
        for style in STYLES:
            entrants = {name: store for name, store in capable.items() if store.has_asyncio or not style.is_async}
            if entrants and str(style) in arguments.styles:
                run = loop.run if style.is_async else result_of  # A blocking program has no event loop.
                results[row_name, style] = run(measure(row, style, entrants, arguments.rounds))
                print_figures(row_name, style, results[row_name, style])
    return results


def main() -> None:
    arguments = parse_arguments()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        stores = {product: start(product, stack, folder / product, arguments) for product in arguments.products}
        for product, store in stores.items():
            print(f"- {product}: {store.version}")
        loop = stack.enter_context(asyncio.Runner(loop_factory=uvloop.new_event_loop))
        results = run_rows(stores, arguments, loop)
    for own, peer in PAIRS:
        print_ratios(results, own, peer)


if __name__ == "__main__":
    main()
