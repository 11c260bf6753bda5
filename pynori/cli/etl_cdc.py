"""`pynori etl capture`: creates a CDC sink from the source's own columns and keys. Also `pynori etl forget-slot`."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

import click
import msgspec

from pynori.cli import exit_codes
from pynori.cli.named_database import ending_on_errors
from pynori.cli.server import URL, node_with, server_at, with_tls
from pynori.cli.terminal import end, say, show
from pynori.client.http import RequestFailed, database_path, with_query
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
@click.option(
    "--join",
    "joins",
    multiple=True,
    metavar="TABLE:COLUMNS=PARENT",
    help="The parent of an embedded table, and the columns that hold its primary key, separated by commas.",
)
@click.option(
    "--fixed-columns", is_flag=True, help="List the present columns in the definition, and ignore those added later."
)
@click.option(
    "--dry-run",
    is_flag=True,
    help="Print the definition as JSON, and to stderr the statements that the task would run. Create nothing.",
)
@click.option(
    "--replace", is_flag=True, help="Accept collections that have other documents. Rows take over those with their ids."
)
@click.option("--allow-unencrypted", is_flag=True, help="Let an encrypted database read a source without verified TLS.")
@with_tls
def command(
    database: str,
    name: str,
    source: str,
    roots: Sequence[str],
    embedded: Sequence[str],
    joins: Sequence[str],
    fixed_columns: bool,
    dry_run: bool,
    replace: bool,
    allow_unencrypted: bool,
) -> None:
    """Load PostgreSQL tables into DATABASE, a URL, and keep following their changes.

    \b
    pynori etl capture http://127.0.0.1:8080/Shop legacy --from postgresql://app@db/shop --table orders --embed lines

    All columns are mapped, including those that are added later. The parent of an embedded table is the first table
    before it to which it, or one of its partitions, has a foreign key. If it has none, or several to that table, name
    the columns and the parent: --join payment:customer_id=customer.
    """
    try:
        address, database = parse_database_address(with_scheme(database))
    except ValueError as error:
        raise click.UsageError(str(error)) from None
    if not database:
        raise click.UsageError("DATABASE must be a URL that ends with the name of a database")
    connection = {"Name": name, "Type": "Sql", "FactoryName": "Npgsql", "ConnectionString": source}
    schemas = sorted(
        {"public", *(table_name.partition(".")[0] for table_name in (*roots, *embedded) if "." in table_name)}
    )
    with ending_on_errors(), server_at(node_with(str(address), database)) as client:
        path = database_path(database, "/admin/cdc-sink")
        schema = client.call("POST", f"{path}/schema", {"Connection": connection, "Schemas": schemas})
        if schema["Errors"]:
            end(exit_codes.FAILED, schema["Errors"][0])
        tables = _tables(schema["Tables"], roots, embedded, joins, fixed_columns)
        task: Json = {"Name": name, "ConnectionStringName": name, "Tables": tables}
        if allow_unencrypted:
            task["AllowEtlOnNonEncryptedChannel"] = True
        check = client.call("POST", f"{path}/dry-run", {"Connection": connection, "Configuration": task})
        if dry_run:
            show(*msgspec.json.format(msgspec.json.encode(task)).decode().split("\n"))
            if not check["Success"]:
                end(exit_codes.FAILED, check["Error"])
            for statement in check.get("Statements", ()):
                say(f"{statement};")
            return
        if not check["Success"]:
            end(exit_codes.FAILED, f"the CDC sink was not created: {check['Error']}")
        strings = database_path(database, "/admin/connection-strings")
        stored = client.get_json(strings)["SqlConnectionStrings"].get(name)
        if stored not in (None, connection):
            end(exit_codes.FAILED, f"a different connection string named '{name}' already exists")
        client.call("PUT", strings, connection)
        try:
            client.call("PUT", with_query(path, replace=replace), task)
        except RequestFailed:
            if stored is None:
                client.call("DELETE", with_query(strings, connectionString=name, type="Sql"))
            raise
    say(f"The CDC sink '{name}' is created. `pynori etl list` shows its progress.")


def _tables(
    known: list[Json], roots: Sequence[str], embedded: Sequence[str], joins: Sequence[str], fixed_columns: bool
) -> list[Json]:
    """Return the `Tables` of the task: the mapping of each root, with its embedded tables nested in it. `known` has the
    tables of the source.
    """
    explicit_keys = _parse_joins(known, embedded, joins)
    root_tables = [_find(known, name) for name in roots]
    root_mappings = [
        _table_mapping(root, fixed_columns) | {"CollectionName": root["SourceTableName"]} for root in root_tables
    ]
    parents = list(root_mappings)
    for name in embedded:
        table = _find(known, name)
        keys = [explicit_keys[_title(table)]] if _title(table) in explicit_keys else table["ForeignKeys"]
        candidates = ((parent, choices) for parent in parents if (choices := _possible_joins(keys, parent)))
        if (join := next(candidates, None)) is None:
            if _title(table) in explicit_keys:
                raise click.UsageError(f"the parent of '{name}' must be a --table, or an --embed before it")
            raise click.UsageError(
                f"'{name}' has no foreign key to the primary key of a table before it. Name its parent with --join."
            )
        parent_mapping, choices = join
        if len(choices) > 1:
            parent_name = _title(parent_mapping).removeprefix("public.")
            options = " or ".join(f"--join {name}:{','.join(columns)}={parent_name}" for columns in choices)
            raise click.UsageError(f"'{name}' has several foreign keys to '{parent_name}'. Choose one: {options}.")
        (join_columns,) = choices
        embedding = {"PropertyName": table["SourceTableName"], "JoinColumns": join_columns, "CaseSensitiveKeys": True}
        mapping = _table_mapping(table, fixed_columns) | embedding
        parents.append(mapping)
        parent_mapping.setdefault("EmbeddedTables", []).append(mapping)
    return root_mappings


def _parse_joins(known: list[Json], embedded: Sequence[str], joins: Sequence[str]) -> dict[str, Json]:
    """Return each --join as a foreign key, by the title of its embedded table."""
    embedded_titles = {_title(_find(known, name)) for name in embedded}
    keys = {}
    for join in joins:
        if (parts := re.fullmatch(r"(.+?):(.+)=(.+)", join)) is None:
            raise click.UsageError(f"--join must have the form TABLE:COLUMNS=PARENT, got '{join}'")
        table, columns, parent = _find(known, parts[1]), parts[2].split(","), _find(known, parts[3])
        if _title(table) not in embedded_titles:
            raise click.UsageError(f"--join must name a table of --embed, got '{parts[1]}'")
        if _title(table) in keys:
            raise click.UsageError(f"--join must name each table once, got '{parts[1]}' twice")
        if unknown := set(columns).difference(column["Name"] for column in table["Columns"]):
            raise click.UsageError(f"table '{parts[1]}' has no column '{min(unknown)}'")
        if len(columns) != len(parent["PrimaryKeyColumns"]):
            expected = ", ".join(parent["PrimaryKeyColumns"])
            raise click.UsageError(f"--join must have a column for each of '{parts[3]}' ({expected}), got '{parts[2]}'")
        keys[_title(table)] = {
            "Columns": columns,
            "ReferencedSchema": parent["SourceTableSchema"],
            "ReferencedTable": parent["SourceTableName"],
            "ReferencedColumns": parent["PrimaryKeyColumns"],
        }
    return keys


def _title(table: Json) -> str:
    return f"{table['SourceTableSchema']}.{table['SourceTableName']}"


def _find(known: list[Json], name: str) -> Json:
    for table in known:
        if _title(table) in (name, f"public.{name}"):
            if not table["PrimaryKeyColumns"]:
                raise click.UsageError(f"table '{name}' has no primary key")
            return table
    raise click.UsageError(f"the source has no table '{name}'. Names are case-sensitive.")


def _table_mapping(table: Json, fixed_columns: bool) -> Json:
    """Return a mapping of all columns. Unless they are fixed, it lists only the key, and the task finds the others."""
    columns = [
        {
            "Column": column["Name"],
            "Name": column["Name"],
            "Type": "Default" if column["IsPrimaryKey"] else column["SuggestedType"],
        }
        for column in table["Columns"]
        if fixed_columns or column["IsPrimaryKey"]
    ]
    names = ("SourceTableSchema", "SourceTableName", "PrimaryKeyColumns")
    other_columns = "Ignore" if fixed_columns else "SameName"
    return {name: table[name] for name in names} | {"Columns": columns, "OtherColumns": other_columns}


def _possible_joins(foreign_keys: list[Json], parent: Json) -> list[tuple[str, ...]]:
    """Return the columns of each distinct foreign key to the parent's primary key, in that key's order."""
    joins = []
    for key in foreign_keys:
        by_referenced_column = dict(zip(key["ReferencedColumns"], key["Columns"], strict=True))
        is_to_parent = (key["ReferencedSchema"], key["ReferencedTable"]) == (
            parent["SourceTableSchema"], parent["SourceTableName"],
        )  # fmt: skip
        if is_to_parent and set(by_referenced_column) == set(parent["PrimaryKeyColumns"]):
            joins.append(tuple(by_referenced_column[column] for column in parent["PrimaryKeyColumns"]))
    return list(dict.fromkeys(joins))
