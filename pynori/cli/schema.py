"""`pynori schema`: show, set and remove the schemas of collections, and check stored documents against one."""

from __future__ import annotations

from typing import IO

import click
import msgspec

from pynori import limits
from pynori.api.schemas import stored_definitions, stored_text
from pynori.cli import exit_codes
from pynori.cli.caution import DRY_RUN, show_dry_run
from pynori.cli.known_collections import ALLOW_EMPTY, collection_names, require_collections
from pynori.cli.named_database import database_at
from pynori.cli.server import with_tls
from pynori.cli.terminal import AS_JSON, end, print_json, say, show, show_bytes

DATABASE = click.argument("database")
COLLECTION = click.argument("collection")


@click.group
def command() -> None:
    """Show and change the schemas of collections. DATABASE is a folder, or a URL such as http://127.0.0.1:8080/Shop.

    \b
    pynori schema check shop Users users.json      lists the stored documents that do not fit
    pynori schema set shop Users users.json
    pynori schema show shop Users
    """


@command.command("list")
@DATABASE
@AS_JSON
@with_tls
def list_all(database: str, as_json: bool) -> None:
    """List the collections that have a schema."""
    with database_at(database, only_reads=True) as db:
        definitions = stored_definitions(db.backend.operations)
    states = {
        name: "disabled" if definition.get("Disabled") else "enforced" for name, definition in definitions.items()
    }
    if as_json:
        print_json(schemas=[{"collection": name, "state": state} for name, state in states.items()])
    else:
        show(*(f"{name}: {state}" for name, state in states.items()))


@command.command("show")
@DATABASE
@COLLECTION
@with_tls
def show_one(database: str, collection: str) -> None:
    """Print the schema of a collection."""
    with database_at(database, only_reads=True) as db:
        text = stored_text(db.backend.operations, collection)
    if text is None:
        end(exit_codes.NOT_FOUND, f"collection '{collection}' has no schema")
    show_bytes(text.removesuffix("\n").encode() + b"\n")


@command.command("set")
@DATABASE
@COLLECTION
@click.argument("file", type=click.File("rb"))
@ALLOW_EMPTY
@with_tls
def set_one(database: str, collection: str, file: IO[bytes], allow_empty: bool) -> None:
    """Refuse later writes that do not fit the JSON Schema in FILE, or on standard input for `-`."""
    text = _read(file)
    with database_at(database) as db:
        if not allow_empty and stored_text(db.backend.operations, collection) is None:
            require_collections([collection], collection_names(db))
        db.collection(collection).set_schema(text)
    say(f"set the schema of {collection}")


@command.command()
@DATABASE
@COLLECTION
@with_tls
@DRY_RUN
def remove(database: str, collection: str, dry_run: bool) -> None:
    """Remove the schema of a collection."""
    with database_at(database) as db:
        if stored_text(db.backend.operations, collection) is None:
            end(exit_codes.NOT_FOUND, f"collection '{collection}' has no schema")
        if dry_run:
            show_dry_run(f"remove the schema of '{collection}'")
            return
        db.collection(collection).remove_schema()
    say(f"removed the schema of {collection}")


@command.command()
@DATABASE
@COLLECTION
@click.argument("file", type=click.File("rb"), required=False)
@click.option(
    "--errors",
    type=click.IntRange(0, limits.SCHEMA_REPORT_ERRORS_MAX),
    default=limits.SCHEMA_REPORT_ERRORS,
    show_default=True,
    help="List at most this many documents. All are counted.",
)
@click.option("--limit", type=click.IntRange(1), help="Stop after this many documents.")
@click.option("--start-etag", type=click.IntRange(0), default=0, help="Begin with the document of this etag.")
@AS_JSON
@with_tls
def check(
    database: str,
    collection: str,
    file: IO[bytes] | None,
    errors: int,
    limit: int | None,
    start_etag: int,
    as_json: bool,
) -> None:
    """List the stored documents that do not fit the collection's schema, or the one in FILE. Exit with 7 if any."""
    text = None if file is None else _read(file)
    with database_at(database, only_reads=True) as db:
        report = db.collection(collection).check_schema(text, errors_max=errors, limit=limit, start_etag=start_etag)
        is_known = report.checked_count or start_etag or stored_text(db.backend.operations, collection) is not None
    if not is_known:
        end(exit_codes.NOT_FOUND, f"collection '{collection}' has neither documents nor a schema")
    if as_json:
        print_json(**msgspec.structs.asdict(report))
    else:
        show(*(f"{id}: {line}" for id, lines in report.errors.items() for line in lines.split("\n")))
        say(f"{report.error_count:,} of {report.checked_count:,} documents do not fit (last etag {report.last_etag})")
    if report.error_count:
        raise SystemExit(exit_codes.PROBLEMS_FOUND)


def _read(file: IO[bytes]) -> str:
    try:
        return file.read().decode("utf-8-sig")
    except UnicodeDecodeError as error:
        end(exit_codes.WRONG_USAGE, f"the schema must be UTF-8: {error}")
