"""Turns the URL and the options of `pynori etl create` into a connection string and the fields of its kind of task."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import unquote

from pynori.backup.destinations_s3 import settings_at
from pynori.errors import InvalidArgument
from pynori.etl.definitions import Transform
from pynori.letters import to_lower
from pynori.runtime.net.address import parse_database_address
from pynori.sql.addresses import is_sql_url, parse_address

_FACTORIES = {
    "postgresql": "Npgsql",
    "mysql": "MySqlConnector.MySqlConnectorFactory",
    "sqlite": "Microsoft.Data.Sqlite",
}
_OLAP = dict.fromkeys(f"{kind}Settings" for kind in ("Local", "S3", "Azure", "Glacier", "GoogleCloud", "Ftp"))
_QUEUE = dict.fromkeys(
    f"{kind}ConnectionSettings" for kind in ("Kafka", "RabbitMq", "AzureQueueStorage", "AmazonSqs", "AzureServiceBus")
)  # RavenDB's Python client needs all of these fields


def connection_string(url: str) -> dict[str, Any]:
    """Convert a target's URL to a connection string, which still lacks its name. Raises: InvalidArgument."""
    url = url.strip()
    scheme, has_scheme, rest = url.partition("://")
    if is_sql_url(url):
        return {"Type": "Sql", "ConnectionString": url, "FactoryName": _FACTORIES[parse_address(url).kind]}
    match to_lower(scheme) if has_scheme else "":
        case "http" | "https":
            try:
                address, name = parse_database_address(url)
            except ValueError as error:
                raise InvalidArgument(str(error)) from None
            if not name:
                raise InvalidArgument(f"the URL must end with the name of a database, as in {address}/Reports")
            return {"Type": "Raven", "Database": name, "TopologyDiscoveryUrls": [str(address)]}
        case "amqp" | "amqps":
            return {
                "Type": "Queue",
                "BrokerType": "RabbitMq",
                **_QUEUE,
                "RabbitMqConnectionSettings": {"ConnectionString": url},
            }
        case "kafka":
            servers, _, query = rest.partition("?")
            options = {
                unquote(name): unquote(value) for name, _, value in (e.partition("=") for e in query.split("&") if e)
            }
            if "@" in servers:
                raise InvalidArgument("a kafka:// URL takes its login as the options sasl.username and sasl.password")
            settings = {
                "BootstrapServers": servers.rstrip("/"),
                "ConnectionOptions": options,
                "UseRavenCertificate": False,
            }
            return {"Type": "Queue", "BrokerType": "Kafka", **_QUEUE, "KafkaConnectionSettings": settings}
        case "parquet":  # as with sqlite: three slashes before a relative path, four before an absolute one
            folder = {
                "FolderPath": unquote(rest.removeprefix("/")),
                "Disabled": False,
                "GetBackupConfigurationScript": None,
            }
            return {"Type": "Olap", **_OLAP, "LocalSettings": folder}
        case "s3":
            bucket = {"Disabled": False, "GetBackupConfigurationScript": None, **settings_at(url, os.environ)}
            return {"Type": "Olap", **_OLAP, "S3Settings": bucket}
    raise InvalidArgument(
        f"{f'ETL to {scheme[:20]}:// is not supported' if has_scheme else 'the target must be a URL'}. Use http(s)://, "
        "postgresql://, mysql://, sqlite:///, amqp(s)://, kafka://, parquet:/// or s3://."
    )


def kind_fields(
    string: Mapping[str, Any], script: str, tables: Sequence[str], is_insert_only: bool, schedule: str | None
) -> dict[str, Any]:
    """Return the fields of a task's definition that depend on the kind of its target.

    Raises: InvalidArgument for an option that does not fit the target.
    """
    kind = string["Type"]
    for option, is_given, kinds in (
        ("--table", tables, ("Sql", "Olap")), ("--insert-only", is_insert_only, ("Sql",)),
        ("--schedule", schedule, ("Olap",)),
    ):  # fmt: skip
        if is_given and kind not in kinds:
            raise InvalidArgument(f"{option} does not apply to this kind of target")
    if kind == "Sql":
        return {"EtlType": kind, "SqlTables": sql_tables(script, tables, is_insert_only)}
    if kind == "Olap":
        columns = {name: column for name, _, column in (each.partition(":") for each in tables)}
        named = [{"TableName": name, "DocumentIdColumn": column or None} for name, column in columns.items()]
        return {"EtlType": kind, "OlapTables": named, "RunFrequency": schedule}
    return {"EtlType": kind, **({"BrokerType": string.get("BrokerType")} if kind == "Queue" else {})}


def parquet_fields(task: Mapping[str, Any], columns: Sequence[str], format_version: int | None) -> dict[str, Any]:
    """Return what `--column` and `--format-version` add to a task. Raises: InvalidArgument."""
    if not columns and format_version is None:
        return {}
    if task["EtlType"] != "Olap":
        raise InvalidArgument(f"{'--column' if columns else '--format-version'} does not apply to this kind of target")
    loaded = _loaded_by(task["Transforms"][0]["Script"])
    tables = {to_lower(table["TableName"]): dict(table) for table in task["OlapTables"]}
    for column in columns:
        path, _, type = column.rpartition(":")
        table = max((name for name in loaded if to_lower(path).startswith(f"{to_lower(name)}.")), key=len, default=None)
        if table is None:
            raise InvalidArgument(
                f"--column must be TABLE.COLUMN:TYPE with a table that the script loads to, got '{column}'"
            )
        declared = tables.setdefault(to_lower(table), {"TableName": table, "DocumentIdColumn": None})
        declared.setdefault("Columns", {})[path[len(table) + 1 :]] = type
    return {"OlapTables": list(tables.values()), "FormatVersion": format_version}


def sql_tables(script: str, tables: Sequence[str], is_insert_only: bool) -> list[dict[str, Any]]:
    """Return `SqlTables` for all tables that the script loads to. Raises: InvalidArgument.

    Those that `--table` names come last, in that order.
    """
    loaded = {to_lower(name): name for name in _loaded_by(script)}
    columns = {name: column for name, _, column in (each.partition(":") for each in tables)}
    for name in columns:
        if loaded.pop(to_lower(name), None) is None:
            named = ", ".join(_loaded_by(script)) or "none"
            raise InvalidArgument(f"--table must name a table that the script loads to ({named}), got '{name}'")
    return [
        {"TableName": name, "DocumentIdColumn": column or "id", "InsertOnlyMode": is_insert_only}
        for name, column in (dict.fromkeys(loaded.values(), "") | columns).items()
    ]


def _loaded_by(script: str) -> list[str]:
    return Transform.of({"Name": "", "Script": script, "ApplyToAllDocuments": True, "DocumentIdPostfix": ""}).loaded()
