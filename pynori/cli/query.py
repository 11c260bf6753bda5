"""`pynori query`: ask a folder or a server, and print a table, JSON or CSV, or write Parquet."""

from __future__ import annotations

import difflib
import warnings
from pathlib import Path
from typing import Any

import click
import msgspec

from pynori import Database
from pynori.api.columns import cell_text, shortened
from pynori.api.results import Results
from pynori.cli import exit_codes
from pynori.cli.columns import align
from pynori.cli.explain import parameters_of
from pynori.cli.files import using
from pynori.cli.keys import with_keys
from pynori.cli.known_collections import collection_names
from pynori.cli.named_database import database_at, is_encrypted_at
from pynori.cli.outputs import open_output, output_key, with_protection
from pynori.cli.server import URL
from pynori.cli.terminal import AS_JSON, end, print_json, say, show, show_csv
from pynori.queries.results import tables
from pynori.rql.ast import SourceKind
from pynori.rql.parser import parse
from pynori.runtime.net.address import with_scheme
from pynori.runtime.reporting.log import one_line
from pynori.security.keys import Key
from pynori.text.filters import lower


@click.command
@click.argument("words", nargs=-1, metavar="[FOLDER_OR_URL] QUERY")
@click.option("--database", help="The database on the server at --url, instead of a folder or a URL.")
@URL
@click.option("--parameter", "-p", "given", multiple=True, metavar="NAME=JSON", help="A query parameter (repeatable).")
@AS_JSON
@click.option(
    "--csv", "as_csv", is_flag=True, help="Print CSV. A string that looks like a formula or a number gets a ' first."
)
@click.option(
    "--parquet", type=click.Path(dir_okay=False, path_type=Path), help="Write a Parquet file (needs pyarrow)."
)
@click.option(
    "--allow-partial", is_flag=True, help="Leave out documents that are in conflict, or that a static index lacks."
)
@with_keys
@with_protection
def command(
    words: tuple[str, ...], database: str | None, url: str, given: tuple[str, ...], as_json: bool, as_csv: bool,
    parquet: Path | None, allow_partial: bool,
) -> None:  # fmt: skip
    """Run an RQL query. A folder may be open in other programs.

    \b
    pynori query shop 'from Products where price > $least' -p least=10
    pynori query http://127.0.0.1:8080/Shop 'from Products' --csv > products.csv
    pynori query --database Shop 'from Orders' --parquet orders.parquet
    """
    if len(words) != (2 if database is None else 1):
        raise click.UsageError("expected a folder, a URL or --database, and the query in quotes")
    if as_json + as_csv + (parquet is not None) > 1:
        raise click.UsageError("only one of --json, --csv and --parquet can be used")
    parameters = parameters_of(given)
    place = words[0] if database is None else f"{with_scheme(url).rstrip('/')}/{database}"
    with database_at(place, only_reads=True, allow_partial=allow_partial) as opened:
        key = output_key(parquet is not None and is_encrypted_at(place, opened))
        if key is not None and parquet is None:
            raise click.UsageError("--output-key-file applies only to --parquet")
        results = opened.query(words[-1], **parameters)
        _require_collection(opened, words[-1])
        with using(parquet or Path("standard output")):
            if as_json:
                print_json(results=[*map(msgspec.Raw, results.texts())], total=results.total, index=str(results.index))
            elif as_csv:
                _print_csv(list(results.texts()))
            elif parquet is not None:
                _write_parquet(results, parquet, key)
            elif results:
                _print_table(results.columns())
    if not as_json:
        total = max(results.total, len(results))
        say(f"{f'{len(results):,} of ' * (len(results) < total)}{total:,} result{'s' * (total != 1)}")


def _require_collection(opened: Database, text: str) -> None:
    """End the program if a query reads a collection in which the database has never had a document."""
    source = parse(text).source
    if source.kind is not SourceKind.COLLECTION:
        return
    names = collection_names(opened)
    if lower(source.name) not in map(lower, names):
        near = difflib.get_close_matches(source.name, names, 1)
        hint = f" Did you mean '{near[0]}'?" if near else ""
        end(exit_codes.NOT_FOUND, f"there is no collection '{source.name}'.{hint}")


def _print_table(columns: dict[str, list[Any]]) -> None:
    if not columns:
        return
    texts = [[one_line(shortened(cell_text(value))) for value in (name, *values)] for name, values in columns.items()]
    are_numbers = [all(value is None or type(value) in (int, float) for value in values) for values in columns.values()]
    show(*align(list(zip(*texts, strict=True)), are_numbers, has_rule=True))


def _print_csv(results: list[bytes]) -> None:
    rows = list(tables.rows_of(results, series=()))
    show_csv(b"".join(tables.lines_of(rows, tables.columns_of(rows, metadata_last=True), is_download=False)).decode())


def _write_parquet(results: Results[Any], path: Path, key: Key | None) -> None:
    try:
        from pynori.api.arrow import write_parquet
        from pynori.importer.parquet import with_exact_columns
    except ImportError as error:
        end(exit_codes.FAILED, str(error))
    # The warnings are about columns of JSON strings, whose values `with_exact_columns` keeps.
    with warnings.catch_warnings(action="ignore", category=UserWarning):
        table = results.to_arrow()
    with open_output(path, key) as file:
        write_parquet(with_exact_columns(table, list(results.texts())), file)
