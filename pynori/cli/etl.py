"""`pynori etl`: create, test, watch, steer and remove the ETL tasks of a database."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import IO, Any

import click
import msgspec

from pynori import limits
from pynori.cli import columns, etl_cdc, etl_verify, exit_codes
from pynori.cli.caution import DRY_RUN, show_dry_run
from pynori.cli.etl_remote import Remote, Task, remote_at
from pynori.cli.etl_targets import connection_string, kind_fields, parquet_fields, sql_tables
from pynori.cli.known_collections import require_collections
from pynori.cli.nodes import name_of
from pynori.cli.server import with_tls
from pynori.cli.terminal import AS_JSON, end, print_json, say, show
from pynori.client.http import HttpClient, RequestFailed, ServerNotReachable
from pynori.etl.definitions import Transform
from pynori.letters import to_lower
from pynori.runtime.files.encodings import BYTE_ORDER_MARK, evident_encoding
from pynori.runtime.reporting.commands import format_command, format_options

DATABASE = click.argument("database")
NAME = click.argument("name")
REPLACE = click.option(
    "--replace",
    is_flag=True,
    help="Accept a target that has other data. What has the id of a document is then replaced or deleted.",
)
ALLOW_EMPTY = click.option(
    "--allow-empty", is_flag=True, help="Accept a collection or a target database that does not exist yet."
)
SCRIPT_NAME = "main"  # of the one script that `create` gives a task


@click.group
def command() -> None:
    """Show and change ETL tasks. DATABASE is a URL such as http://127.0.0.1:8080/Shop.

    \b
    pynori etl create "$SHOP" reports --to postgresql://app@db/reports --collection Orders --script orders.js
    pynori etl test "$SHOP" reports orders/1
    pynori etl list "$SHOP"
    """


@command.command()
@DATABASE
@NAME
@click.option(
    "--to", "url", metavar="URL", envvar="PYNORI_ETL_TARGET",
    help="The target: http(s)://HOST/DATABASE, postgresql://, mysql://, sqlite:///, amqp(s)://, kafka://, "
    "parquet:/// or s3://. It is stored as the connection string NAME.  [default: $PYNORI_ETL_TARGET]",
)  # fmt: skip
@click.option("--connection", metavar="NAME", help="A stored connection string, instead of --to.")
@click.option("--collection", "collections", multiple=True, help="A collection to read; repeatable.  [default: all]")
@click.option("--script", type=click.File("rb"), help="The file with the script; - is standard input.")
@click.option(
    "--table", "tables", multiple=True, metavar="TABLE[:COLUMN]",
    help="A table and its column for the document's id; repeatable.  [default: the script's, with id]",
)  # fmt: skip
@click.option("--insert-only", is_flag=True, help="Never delete rows.")
@click.option("--schedule", metavar="CRON", help="When Parquet files are written, in UTC.")
@click.option(
    "--column",
    "columns",
    multiple=True,
    metavar="TABLE.COLUMN:TYPE",
    help="A Parquet column and its type: String, Boolean, DateTime, Int64, Decimal or Double; repeatable.",
)
@click.option("--format-version", type=click.IntRange(1, 2), help="The format of Parquet files.  [default: 2]")
@click.option("--max-failures", type=int, help="The number of failed documents past which the task stops.")
@click.option("--allow-unencrypted", is_flag=True, help="Let an encrypted database send or store data in the clear.")
@REPLACE
@ALLOW_EMPTY
@click.option("--node", help="The node that runs it while that node is available.")
@click.option("--disabled", is_flag=True, help="Do not start it.")
@with_tls
def create(
    database: str, name: str, url: str | None, connection: str | None, collections: tuple[str, ...],
    script: IO[bytes] | None, tables: tuple[str, ...], insert_only: bool, schedule: str | None,
    columns: tuple[str, ...], format_version: int | None, max_failures: int | None, allow_unencrypted: bool,
    replace: bool, allow_empty: bool, node: str | None, disabled: bool,
) -> None:  # fmt: skip
    """Create the task NAME. It sends the documents that exist, and then each change."""
    if not url and not connection:
        raise click.UsageError("give the target with --to or --connection")
    source = _text_of(script)
    with remote_at(database) as remote:
        if not allow_empty:
            _require_collections(remote, collections, source)
        stored = remote.call("GET", "/admin/connection-strings")
        same_name = [
            candidate
            for strings in stored.values()
            for candidate in strings.values()
            if candidate.get("Name") == (connection or name)
        ]
        if connection and len(same_name) != 1:
            end(exit_codes.NOT_FOUND, f"expected one connection string '{connection}', found {len(same_name)}")
        if remote.call("GET", "/etl/stats", name=name)["Results"]:
            end(exit_codes.CONFLICT, f"an ETL task named '{name}' already exists. Change it with: pynori etl update")
        if same_name and not connection:
            option = format_options(connection=name)
            end(exit_codes.CONFLICT, f"a connection string '{name}' already exists. Use it with: {option}")
        target = same_name[0] if connection else connection_string(str(url)) | {"Name": name}
        transform = {
            "Name": SCRIPT_NAME,
            "Collections": collections,
            "ApplyToAllDocuments": not collections,
            "Script": source,
        }
        task = {
            "Name": name, "ConnectionStringName": target["Name"], "Transforms": [transform], "MentorNode": node,
            "Disabled": disabled, "MaxFailedDocuments": max_failures,
            "AllowEtlOnNonEncryptedChannel": allow_unencrypted,
            **kind_fields(target, source, tables, insert_only, schedule),
        }  # fmt: skip
        task |= parquet_fields(task, columns, format_version)
        if not connection:
            remote.call("PUT", "/admin/connection-strings", target)
        try:
            remote.call("PUT", "/admin/etl", task, replace=replace, requireTarget=not allow_empty)
        except RequestFailed:
            if not connection:
                remote.call("DELETE", "/admin/connection-strings", connectionString=name, type=target["Type"])
            raise
    say(f"created {name}. Watch it with: {format_command('etl list', database)}")


@command.command()
@DATABASE
@NAME
@click.option("--script", type=click.File("rb"), help="The file with a new script.")
@click.option(
    "--table", "tables", multiple=True, metavar="TABLE:COLUMN",
    help="A SQL table that the new script adds, and its column for the document's id; repeatable.  [default: id]",
)  # fmt: skip
@click.option("--to", "url", metavar="URL", help="A new address or password for the task's connection string.")
@click.option("--max-failures", type=int, help="The number of failed documents past which the task stops.")
@click.option("--keep-position", is_flag=True, help="Apply a new script or target only to later changes.")
@click.option("--restart", is_flag=True, help="Send all documents again after a change of the script or the target.")
@click.option("--leave-dropped", is_flag=True, help="Leave in a target database what the new script no longer writes.")
@click.option("--allow-unencrypted", is_flag=True, help="Let an encrypted database send or store data in the clear.")
@REPLACE
@ALLOW_EMPTY
@with_tls
def update(
    database: str, name: str, script: IO[bytes] | None, tables: tuple[str, ...], url: str | None,
    max_failures: int | None, keep_position: bool, restart: bool, leave_dropped: bool, allow_unencrypted: bool,
    replace: bool, allow_empty: bool,
) -> None:  # fmt: skip
    """Change a task. Another script or target needs --keep-position or --restart."""
    changes_definition = script is not None or max_failures is not None or allow_unencrypted or replace
    if url is None and not changes_definition:
        raise click.UsageError(
            "give what to change with --script, --to, --max-failures, --allow-unencrypted or --replace"
        )
    if keep_position and restart:
        raise click.UsageError("give either --keep-position or --restart")
    on_change = "keep" if keep_position else "restart" if restart else ""
    choices = {"onChange": on_change, "replace": replace, "requireTarget": url is not None and not allow_empty}
    with remote_at(database) as remote:
        task = remote.definition(name)
        if tables and (script is None or "SqlTables" not in task):
            raise click.UsageError("--table applies only to a new script of a SQL task")
        if script is not None:
            _set_script(task, _text_of(script), tables)
            if task["Transforms"][0]["ApplyToAllDocuments"] and not allow_empty:
                _require_collections(remote, (), task["Transforms"][0]["Script"])
        if url is not None:
            string = connection_string(url) | {"Name": task["ConnectionStringName"]}
            if string["Type"] != task.get("EtlType", "Sql"):
                end(exit_codes.FAILED, "--to must name the same kind of target as before")
            remote.call("PUT", "/admin/connection-strings", string, **choices)
        if allow_unencrypted:
            task["AllowEtlOnNonEncryptedChannel"] = True
        if changes_definition:
            task |= {} if max_failures is None else {"MaxFailedDocuments": max_failures}
            path = "/admin/etl" if "EtlType" in task else "/admin/cdc-sink"
            remote.call("PUT", path, task, id=task["TaskId"], leaveDropped=leave_dropped, **choices)


@command.command()
@DATABASE
@NAME
@click.argument("id")
@click.option("--script", type=click.File("rb"), help="Try this script instead of the task's.")
@click.option("--delete", is_flag=True, help="Show what the deletion of the document would do.")
@click.option("--execute", is_flag=True, help="Also run the SQL statements, in a transaction that is rolled back.")
@AS_JSON
@with_tls
def test(
    database: str, name: str, id: str, script: IO[bytes] | None, delete: bool, execute: bool, as_json: bool
) -> None:
    """Show what the task makes of the document ID, without writing. Exits with 1 if the document would fail."""
    with remote_at(database) as remote:
        task = remote.definition(name)
        if "Transforms" not in task:
            end(exit_codes.FAILED, f"the task '{name}' has no script to test")
        if script is not None:
            _set_script(task, _text_of(script))
        options = {"DocumentId": id, "IsDelete": delete, "PerformRolledBackTransaction": execute, "IncludeRows": True}
        path, results = f"/admin/etl/{to_lower(task['EtlType'])}/test", []
        for transform in _scripts_reading(remote, task["Transforms"], id):
            results.append(remote.call("POST", path, options | {"Configuration": task | {"Transforms": [transform]}}))
    if as_json:
        print_json(results=results)
    else:
        show(*(line for result in results for line in _test_lines(result)))
    for result in results:
        for error in filter(None, (*result["TransformationErrors"], result.get("ProcessError"))):
            end(exit_codes.FAILED, f"document '{id}' would fail: {error['Error']}")


def _scripts_reading(remote: Remote, transforms: list[dict[str, Any]], id: str) -> list[dict[str, Any]]:
    """Return the scripts that read a document's collection.

    If none does, return the first script, so that the server reports why it does not apply.
    """
    if len(transforms) == 1:
        return transforms
    metadata = remote.call("GET", "/docs", id=id, metadataOnly="true")["Results"][0]["@metadata"]
    collection = to_lower(metadata.get("@collection", "@empty"))
    matching = [
        transform
        for transform in transforms
        if transform["ApplyToAllDocuments"] or collection in map(to_lower, transform["Collections"])
    ]
    return matching or transforms[:1]


def _test_lines(result: dict[str, Any]) -> Iterator[str]:
    def text(value: object) -> str:
        return msgspec.json.format(msgspec.json.encode(value), indent=0).decode()

    yield from (f"output: {line}" for line in result["DebugOutput"])
    for entry in result.get("Commands", ()):
        detail = entry.get("Document") or entry.get("Counters") or entry.get("TimeSeries") or entry.get("Name")
        id = entry["Id"] + ("*" if entry.get("IdPrefixed") else "")
        yield " ".join(filter(None, (entry["Type"], id, detail and text(detail))))
    for entry in result.get("Summary", ()):
        texts = [command["CommandText"] for command in entry.get("Commands", ())]
        yield from (f"DELETE from {entry['TableName']}" for statement in texts if statement.startswith("DELETE"))
        yield from (f"INSERT into {entry['TableName']} {text(row)}" for row in entry.get("Rows", ()))
        for message in entry.get("Messages", ()):
            yield " ".join(filter(None, ("SEND to", entry["QueueName"], message["RoutingKey"], message["Body"])))
    for entry in result.get("ItemsByPartition", ()):
        names = [column["Name"] for column in entry["Columns"]]
        for row in zip(*(column["Values"] for column in entry["Columns"]), strict=True):
            yield f"APPEND to {entry['Key']} {text(dict(zip(names, row, strict=True)))}"


@command.command("list")
@DATABASE
@AS_JSON
@with_tls
def list_all(database: str, as_json: bool) -> None:
    """Show each task with its state, lag, last success, failed documents and what it holds back."""
    with remote_at(database) as remote:
        tasks = [_from_its_node(remote, listed) for listed in remote.call("GET", "/etl/stats")["Results"]]
    if as_json:
        print_json(tasks=tasks)
        return
    rows: list[tuple[str, ...]] = []
    errors: list[str] = []
    for task in tasks:
        for script in task["Stats"]:
            name = task["TaskName"] + (f"/{script['TransformationName']}" if len(task["Stats"]) > 1 else "")
            rows.append((name, *_cells(task, script["Statistics"]), task["Address"]))
            errors += filter(None, [script["Statistics"]["Error"] and f"{name}: {script['Statistics']['Error']}"])
    headings = ("NAME", "STATE", "NODE", "LAG", "LAST SUCCESS", "FAILED", "HOLDS", "ADDRESS")
    show(*columns.table(headings, rows), *errors)


def _from_its_node(remote: Remote, task: Task) -> Task:
    """Return a task's statistics from its responsible node, since only that knows whether the target responds.

    If that node cannot be reached, return `task` as it is.
    """
    url = task["ResponsibleNode"]["NodeUrl"]
    if url and any(script["Statistics"]["State"] == "NotOnThisNode" for script in task["Stats"]):
        with (
            suppress(RequestFailed, ServerNotReachable),
            HttpClient(url, limits.CHANNEL_OPEN_MS, remote.client.tls) as client,
        ):
            client.identities = remote.client.identities
            return next(
                iter(Remote(client, remote.name).call("GET", "/etl/stats", name=task["TaskName"])["Results"]), task
            )
    return task


def _cells(task: Task, stats: dict[str, Any]) -> tuple[str, ...]:
    states = {"Reconnect": "failing", "NotActive": "paused", "NotOnThisNode": "unknown"}
    lag = (
        "-"
        if stats.get("LagDocuments") is None
        else f"{stats['LagDocuments']:,}{'' if stats.get('IsLagExact', True) else '+'}"
    )
    holds = [
        f"{stats[field]:,} {unit}"
        for field, unit in (("HeldTombstones", "tombstones"), ("HeldWalBytes", "bytes of WAL"), ("Orphans", "orphans"))
        if stats.get(field)
    ]
    return (
        states.get(stats["State"], to_lower(stats["State"])), name_of(task["ResponsibleNode"]["NodeTag"] or "-"),
        lag + (f" ({stats['LagSeconds']:,.0f} s)" if stats.get("LagSeconds") else ""),
        f"{time[:19].replace('T', ' ')}Z" if (time := stats["LastSuccessTime"]) else "never",
        f"{len(stats['FailedDocuments']):,}", ", ".join(holds) or "-",
    )  # fmt: skip


@command.command()
@DATABASE
@NAME
@AS_JSON
@with_tls
def failures(database: str, name: str, as_json: bool) -> None:
    """List the documents that a task has left out, each with the reason."""
    with remote_at(database) as remote:
        failed = [
            failure for script in remote.task(name)["Stats"] for failure in script["Statistics"]["FailedDocuments"]
        ]
    if as_json:
        print_json(failures=failed)
    else:
        show(*(f"{failure['DocumentId']}  {to_lower(failure['Step'])}  {failure['Error']}" for failure in failed))


@command.command()
@DATABASE
@NAME
@click.option("--discard", is_flag=True, help="Take them off the list without sending them.")
@with_tls
def retry(database: str, name: str, discard: bool) -> None:
    """Try the failed documents again. A task that they have stopped goes on."""
    with remote_at(database) as remote:
        remote.call(
            "POST", "/admin/etl/retry", configurationName=remote.task(name)["TaskName"], discard=to_lower(str(discard))
        )


@command.command()
@DATABASE
@NAME
@click.option("--keep-position", is_flag=True, help="Accept a replaced or emptied target, and send only later changes.")
@with_tls
@DRY_RUN
def reset(database: str, name: str, keep_position: bool, dry_run: bool) -> None:
    """Send all documents again."""
    with remote_at(database) as remote:
        name = remote.task(name)["TaskName"]
        if not dry_run:
            remote.call("RESET", "/admin/etl", configurationName=name, keepPosition=keep_position)
        elif keep_position:
            show_dry_run(f"let the task '{name}' go on from its position, with its target as it is")
        else:
            show_dry_run(f"forget the position of the task '{name}', and start it again")


@command.command()
@DATABASE
@NAME
@with_tls
def disable(database: str, name: str) -> None:
    """Pause a task. It keeps its position, and the tombstones that it needs."""
    _set_state(database, name, "true")


@command.command()
@DATABASE
@NAME
@with_tls
def enable(database: str, name: str) -> None:
    """Start a task that is disabled."""
    if reason := _set_state(database, name, "false").get("PausedBecause"):
        end(exit_codes.CONFLICT, f"the task '{name}' is enabled, but does not run: {reason}")


@command.command()
@DATABASE
@NAME
@with_tls
@DRY_RUN
def remove(database: str, name: str, dry_run: bool) -> None:
    """Delete a task, and the connection string of its name if no other task uses that. The target keeps its data."""
    with remote_at(database) as remote:
        task, definition = remote.task(name), remote.definition(name)
        if dry_run:
            show_dry_run(f"delete the task '{task['TaskName']}' and its position")
            return
        remote.call("DELETE", "/admin/tasks", id=task["TaskId"], type=task["TaskType"])
        if definition["ConnectionStringName"] == task["TaskName"]:
            with suppress(RequestFailed):
                query = {"connectionString": task["TaskName"], "type": definition.get("EtlType", "Sql")}
                remote.call("DELETE", "/admin/connection-strings", **query)


def _require_collections(remote: Remote, collections: tuple[str, ...], source: str) -> None:
    """End the program if a script reads an unknown collection, or reads all and has a behavior for an unknown one."""
    wanted = collections or Transform(SCRIPT_NAME, (), source).behavior_collections().values()
    if wanted:
        require_collections(wanted, remote.call("GET", "/collections/stats", includeEmpty="true")["Collections"])


def _set_state(database: str, name: str, disables: str) -> Any:
    with remote_at(database) as remote:
        task = remote.task(name)
        return remote.call("POST", "/admin/tasks/state", key=task["TaskId"], type=task["TaskType"], disable=disables)


def _set_script(task: dict[str, Any], source: str, tables: tuple[str, ...] = ()) -> None:
    """Replace the script of a task that has exactly one.

    SQL tables that the new script adds are listed after the existing ones, and are insert-only if all of those are.
    """
    if (count := len(task.get("Transforms") or ())) != 1:
        end(exit_codes.FAILED, f"--script needs a task with one script, but '{task['Name']}' has {count}")
    task["Transforms"][0]["Script"] = source
    if existing := task.get("SqlTables"):
        names = {to_lower(entry["TableName"]) for entry in existing}
        for table in tables:
            if to_lower(table.partition(":")[0]) in names:
                raise click.UsageError(f"--table must name a table that the task does not have yet, got '{table}'")
        listed = sql_tables(source, tables, all(entry["InsertOnlyMode"] for entry in existing))
        existing += [entry for entry in listed if to_lower(entry["TableName"]) not in names]


def _text_of(file: IO[bytes] | None) -> str:
    content = b"" if file is None else file.read()
    try:
        return content.decode(evident_encoding(content) or "utf-8").removeprefix(BYTE_ORDER_MARK)
    except UnicodeError:
        end(exit_codes.FAILED, "the script must be saved as UTF-8")


command.add_command(etl_verify.command)
command.add_command(etl_cdc.command)
command.add_command(etl_cdc.forget_slot)
