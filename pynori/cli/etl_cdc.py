"""`pynori etl capture`: creates a CDC sink from the source's own columns and keys. Also `pynori etl forget-slot`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import click
import msgspec

from pynori.cli import exit_codes
from pynori.cli.place import ending_on_errors
from pynori.cli.server import URL, node_with, server_at, with_tls
from pynori.cli.terminal import end, say, show
from pynori.client.http import database_path, with_query
from pynori.runtime.net.address import parse_database_address, with_scheme

Json = dict[str, Any]


@click.command("forget-slot")
@URL
@click.argument("slot")
def forget_slot(url: str, slot: str) -> None:
    """Stop trying to drop the replication SLOT of a removed CDC sink, whose source is gone for good."""
    with server_at(url) as client:
        client.request("DELETE", with_query("/admin/cdc-slots", name=slot))
    say(f"the slot is forgotten. If its server returns, run there: SELECT pg_drop_replication_slot('{slot}')")


@click.command("capture")
@click.argument("database")
@click.argument("name")
@click.option("--from", "source", required=True, envvar="PYNORI_SOURCE", metavar="URL", help="A postgresql:// URL.")
@click.option(
    "--table", "roots", multiple=True, required=True, metavar="NAME", help="A table that becomes a collection."
)
@click.option("--embed", "embedded", multiple=True, metavar="NAME", help="A table that becomes an array in its parent.")
@click.option("--dry-run", is_flag=True, help="Print the definition as JSON, and create nothing.")
@with_tls
def command(
    database: str, name: str, source: str, roots: Sequence[str], embedded: Sequence[str], dry_run: bool
) -> None:
    """Load PostgreSQL tables into DATABASE, a URL, and keep following their changes.

    \b
    pynori etl capture http://127.0.0.1:8080/Shop legacy --from postgresql://app@db/shop --table orders --embed lines

    The parent of an embedded table is the first table before it to which it has a foreign key.
    """
    try:
        address, database = parse_database_address(with_scheme(database))
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    if not database:
        raise click.UsageError("DATABASE must be a URL that ends with the name of a database")
    string = {"Name": name, "Type": "Sql", "FactoryName": "Npgsql", "ConnectionString": source}
    schemas = sorted({"public", *(each.partition(".")[0] for each in (*roots, *embedded) if "." in each)})
    with ending_on_errors(), server_at(node_with(str(address), database)) as client:
        path = database_path(database, "/admin/cdc-sink")
        found = client.call("POST", f"{path}/schema", {"Connection": string, "Schemas": schemas})
        if found["Errors"]:
            end(exit_codes.FAILED, found["Errors"][0])
        task = {"Name": name, "ConnectionStringName": name, "Tables": _tables(found["Tables"], roots, embedded)}
        if dry_run:
            show(*msgspec.json.format(msgspec.json.encode(task)).decode().split("\n"))
            return
        strings = database_path(database, "/admin/connection-strings")
        if client.get_json(strings)["SqlConnectionStrings"].get(name, string) != string:
            end(exit_codes.FAILED, f"a different connection string named '{name}' already exists")
        client.call("PUT", strings, string)
        client.call("PUT", path, task)
    say(f"The CDC sink '{name}' is created. `pynori etl list` shows its progress.")


def _tables(known: list[Json], roots: Sequence[str], embedded: Sequence[str]) -> list[Json]:
    made = [_mapped(each := _find(known, name)) | {"CollectionName": each["SourceTableName"]} for name in roots]
    parents = list(made)
    for name in embedded:
        table = _find(known, name)
        joins = ((parent, columns) for parent in parents if (columns := _join_columns(table, parent)))
        if (join := next(joins, None)) is None:
            raise click.UsageError(f"'{name}' has no foreign key to the primary key of a table before it")
        own = {"PropertyName": table["SourceTableName"], "JoinColumns": join[1], "CaseSensitiveKeys": True}
        parents.append(_mapped(table) | own)
        join[0].setdefault("EmbeddedTables", []).append(parents[-1])
    return made


def _find(known: list[Json], name: str) -> Json:
    for table in known:
        if f"{table['SourceTableSchema']}.{table['SourceTableName']}" in (name, f"public.{name}"):
            if not table["PrimaryKeyColumns"]:
                raise click.UsageError(f"table '{name}' has no primary key")
            return table
    raise click.UsageError(f"the source has no table '{name}'. Names are case-sensitive.")


def _mapped(table: Json) -> Json:
    columns = [
        {
            "Column": each["Name"],
            "Name": each["Name"],
            "Type": "Default" if each["IsPrimaryKey"] else each["SuggestedType"],
        }
        for each in table["Columns"]
    ]
    names = ("SourceTableSchema", "SourceTableName", "PrimaryKeyColumns")
    return {name: table[name] for name in names} | {"Columns": columns}


def _join_columns(table: Json, parent: Json) -> list[str]:
    for key in table["ForeignKeys"]:
        own = dict(zip(key["ReferencedColumns"], key["Columns"], strict=True))
        is_to_parent = (key["ReferencedSchema"], key["ReferencedTable"]) == (
            parent["SourceTableSchema"], parent["SourceTableName"],
        )  # fmt: skip
        if is_to_parent and set(own) == set(parent["PrimaryKeyColumns"]):
            return [own[column] for column in parent["PrimaryKeyColumns"]]
    return []
