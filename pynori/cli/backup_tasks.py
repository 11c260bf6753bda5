"""The subcommands of `pynori backup` about tasks: schedule, status, now, delay, disable, enable, unschedule."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click

from pynori.cli import exit_codes
from pynori.cli.backup_places import KEY_FILE, place_of, result_of, served_at
from pynori.cli.caution import DRY_RUN, show_dry_run
from pynori.cli.named_database import ending_on_errors
from pynori.cli.nodes import NODE_AS_TAG, name_of
from pynori.cli.server import URL, node_with, server_at
from pynori.cli.terminal import AS_JSON, end, print_json, say, show
from pynori.client.http import HttpClient, RequestFailed, database_path, with_query
from pynori.errors import BackupIsRunning
from pynori.letters import to_lower
from pynori.runtime.scheduling import threads
from pynori.runtime.time.durations import timespan_text
from pynori.security.keys import key_in

SERVER_WIDE = "/admin/configuration/server-wide"
ALL = "*"  # in the place of a database
UNITS_MS = {"s": 1_000, "min": 60_000, "h": 3_600_000, "d": 86_400_000, "w": 604_800_000}
RUNNING_POLL_MS = 200
TASK = click.option("--name", help="The name or id of the task, if there are several.")
INCLUDE_SECRETS = click.option(
    "--include-secrets", is_flag=True, help="Write the passwords and keys of tasks into an unencrypted backup too."
)
DATABASE = click.argument("database")

subcommands = click.Group()


class WithSubcommands(click.Command):
    """A command whose first argument may be one of the subcommands here."""

    group = subcommands

    def make_context(
        self, info_name: str | None, args: list[str], parent: click.Context | None = None, **extra: Any
    ) -> click.Context:
        if args and args[0] in subcommands.commands:
            return subcommands.commands[args[0]].make_context(f"{info_name} {args[0]}", args[1:], parent, **extra)
        return super().make_context(info_name, args, parent, **extra)

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Subcommands for scheduled backups"):
            formatter.write_dl(
                [(name, command.get_short_help_str(100)) for name, command in subcommands.commands.items()]
            )


def duration(text: str) -> str:
    """Convert a duration such as `90min` or `14d` to the TimeSpan string that the server expects."""
    match = re.fullmatch(r"([0-9]{1,8}) ?([a-z]+)", to_lower(text.strip()))
    if match is None or match[2] not in UNITS_MS:
        raise click.BadParameter(f"a duration must be an integer with a unit ({', '.join(UNITS_MS)}), got {text!r}")
    return timespan_text(int(match[1]) * UNITS_MS[match[2]])


@subcommands.command()
@URL
@DATABASE
@click.argument("backups")
@click.option("--full", default="0 2 * * *", show_default=True, metavar="CRON", help="The schedule of full backups.")
@click.option("--incremental", metavar="CRON", help="The schedule of incremental backups.")
@click.option("--time-zone", default="UTC", show_default=True, help="The time zone, such as Europe/Berlin.")
@click.option("--keep-for", type=duration, help="Keep backups for this duration, such as 14d.")
@click.option("--keep-last", type=click.IntRange(1), help="Keep this many full backups with their incremental ones.")
@click.option("--snapshot", is_flag=True, help="Include the index files in full backups.")
@click.option("--backup-key-file", type=KEY_FILE, help="Encrypt the backups with this key.")
@INCLUDE_SECRETS
@click.option("--node", type=NODE_AS_TAG, help="The preferred node for the backups.")
@click.option("--pin", is_flag=True, help="Do not fail over from --node to another node.")
@click.option("--name", default="Backup", show_default=True, help="The name of the task.")
@click.option("--replace", is_flag=True, help="Replace the task of this name if it differs.")
def schedule(
    url: str, database: str, backups: str, full: str, incremental: str | None, time_zone: str, keep_for: str | None,
    keep_last: int | None, snapshot: bool, backup_key_file: Path | None, node: str | None, pin: bool, name: str,
    replace: bool, include_secrets: bool,
) -> None:  # fmt: skip
    """Back up DATABASE on a schedule to BACKUPS, a folder on the server or an S3 bucket.

    \b
    pynori backup schedule Shop /var/backups/shop --incremental '*/5 * * * *' --keep-for 14d
    pynori backup schedule '*' s3://backups/all --full @daily --keep-last 7     all databases, and the key-value service
    """
    url, database = _locate(url, database)
    with ending_on_errors():
        key, place = key_in(backup_key_file), place_of(backups)
    if isinstance(place, dict) and place["AwsSessionToken"]:
        raise click.UsageError("AWS_SESSION_TOKEN is set, but a task needs credentials that do not expire")
    task = {
        "Name": name, "BackupType": "Snapshot" if snapshot else "Backup", "MentorNode": node, "PinToMentorNode": pin,
        "FullBackupFrequency": full, "IncrementalBackupFrequency": incremental, "TimeZone": time_zone,
        "RetentionPolicy": {"MinimumBackupAgeToKeep": keep_for, "MinimumBackupCountToKeep": keep_last},
        "BackupEncryptionSettings": {"Key": key.text()} if key else None, "IncludeSecrets": include_secrets,
        **({"LocalSettings": {"FolderPath": place}} if isinstance(place, str) else {"S3Settings": place}),
    }  # fmt: skip
    with server_at(url) as client:
        earlier = next((existing for existing in _tasks(client, database) if existing["TaskName"] == name), {})
        if earlier and not replace:
            _keep_existing(_definition_of(client, database, earlier), task)
            return
        if database == ALL:
            client.call("PUT", f"{SERVER_WIDE}/backup", task | {"ExcludedDatabases": earlier.get("ExcludedDatabases")})
        else:
            path = database_path(database, "/admin/periodic-backup")
            saved = client.call("POST", path, task | {"TaskId": earlier.get("TaskId")})
            stored = _task(client, database, str(saved["TaskId"]))
            show(*_lines(database, stored))
    say(f"The task '{name}' was {'replaced' if earlier else 'defined'}")


def _definition_of(client: HttpClient, database: str, listed: dict[str, Any]) -> dict[str, Any]:
    """Return the stored definition of a task that `_tasks` has listed."""
    if database == ALL:
        return listed
    tasks = client.get_json(database_path(database, "/admin/record"))["PeriodicBackups"]
    return dict(next(task for task in tasks if task["TaskId"] == listed["TaskId"]))


def _keep_existing(stored: dict[str, Any], wanted: dict[str, Any]) -> None:
    """Say that a task is already as wanted, or end the program with what differs."""

    def is_same(stored_value: Any, wanted_value: Any) -> bool:
        if isinstance(wanted_value, dict):
            return all(is_same((stored_value or {}).get(name), value) for name, value in wanted_value.items())
        return bool((stored_value or None) == (wanted_value or None))

    defaults = dict.fromkeys(("LocalSettings", "S3Settings", "Disabled"))
    fields = defaults | wanted | {"BackupEncryptionSettings": wanted["BackupEncryptionSettings"] or {"Key": None}}
    if differing := [field for field, value in fields.items() if not is_same(stored.get(field), value)]:
        end(
            exit_codes.CONFLICT,
            f"the task '{wanted['Name']}' already exists, and differs in {', '.join(differing)}. "
            "Use --name to add a second task, or --replace.",
        )
    say(f"The task '{wanted['Name']}' is already defined like this")


@subcommands.command()
@URL
@click.argument("database", default=ALL)
@AS_JSON
@click.option("--check", is_flag=True, help="Exit with 7 if a database has no task, or a task has not succeeded.")
def status(url: str, database: str, as_json: bool, check: bool) -> None:
    """Show the last and the next backups of DATABASE, or of all databases."""
    url, database = served_at(database) or (url, database)  # every node knows the status, also of a dead one
    with server_at(url) as client:
        names = client.get_json("/databases?namesOnly=true")["Databases"] if database == ALL else [database]
        tasks_by_database = {name: _tasks(client, name) for name in names}
    if as_json:
        print_json(databases=tasks_by_database)
    else:
        for name, tasks in tasks_by_database.items():
            show(*[line for task in tasks for line in _lines(name, task)] or [f"{name}: no backup task"])
    if check and (
        problems := [
            f"{name}: {problem}" for name, tasks in tasks_by_database.items() for problem in _problems_of(tasks)
        ]
    ):
        end(exit_codes.PROBLEMS_FOUND, "; ".join(problems))


@subcommands.command()
@URL
@DATABASE
@TASK
@click.option("--incremental", is_flag=True, help="Continue the task's chain, if it has one.")
def now(url: str, database: str, name: str | None, incremental: bool) -> None:
    """Run the backup task of DATABASE now and wait for it."""
    url, database = _locate(url, database, one=True)
    with server_at(url) as client:
        path, task_id = database_path(database, "/admin/backup/database"), _task(client, database, name)["TaskId"]
        started = _start_when_idle(
            client, with_query(path, taskId=task_id, isFullBackup=to_lower(str(not incremental)))
        )
        cluster = client.get_json("/cluster/topology")
    node = started["ResponsibleNode"]
    with server_at(url if node == cluster["NodeTag"] else cluster["Topology"]["AllNodes"][node]) as client:
        paths = database_path(database, "/operations/state"), database_path(database, "/operations/kill")
        show(*result_of(client, started, *paths)["Messages"])


def _start_when_idle(client: HttpClient, path: str) -> Any:
    """Start a task after the backup that it is making, which may lack the latest writes. Return the response."""
    has_announced_wait = False
    while True:
        try:
            return client.call("POST", path)
        except RequestFailed as refusal:
            if refusal.code != BackupIsRunning.code:
                raise
            if not has_announced_wait:
                say(f"Waiting, because {refusal}")
                has_announced_wait = True
        threads.sleep(RUNNING_POLL_MS)


@subcommands.command()
@URL
@DATABASE
@click.argument("time", type=duration)
@TASK
def delay(url: str, database: str, time: str, name: str | None) -> None:
    """Stop the running backup of DATABASE and postpone the task by TIME, such as 2h."""
    url, database = _locate(url, database, one=True)
    with server_at(url) as client:
        task = _task(client, database, name)
        query = {"database": database, "taskId": task["TaskId"], "duration": time}
        client.call("POST", with_query("/admin/backup-task/delay", **query))
    say(f"The task '{task['TaskName']}' is postponed by {time}")


@subcommands.command()
@URL
@DATABASE
@TASK
def disable(url: str, database: str, name: str | None) -> None:
    """Disable the backup task of DATABASE."""
    say(f"The task '{_change(url, database, name, 'POST', disable='true')}' is disabled")


@subcommands.command()
@URL
@DATABASE
@TASK
def enable(url: str, database: str, name: str | None) -> None:
    """Enable the backup task of DATABASE."""
    say(f"The task '{_change(url, database, name, 'POST', disable='false')}' is enabled")


@subcommands.command()
@URL
@DATABASE
@TASK
@DRY_RUN
def unschedule(url: str, database: str, name: str | None, dry_run: bool) -> None:
    """Delete the backup task of DATABASE. Its backups are kept."""
    if dry_run:
        url, database = _locate(url, database)
        with server_at(url) as client:
            show_dry_run(f"delete the task '{_task(client, database, name)['TaskName']}', and keep its backups")
        return
    say(f"The task '{_change(url, database, name, 'DELETE')}' was deleted; its backups are kept")


def _locate(url: str, database: str, one: bool = False) -> tuple[str, str]:
    """Return the URL of the node to ask, and the database's name. `database` may itself be a URL.

    If `one` is true, refuse the argument that stands for all databases.
    """
    url, database = served_at(database) or (url, database)
    if not database or (one and database == ALL):
        raise click.UsageError(f"DATABASE must be the name of one database, got {database!r}")
    return url if database == ALL else node_with(url, database), database


def _tasks(client: HttpClient, database: str) -> list[dict[str, Any]]:
    if database == ALL:
        return [task | {"TaskName": task["Name"]} for task in client.get_json(f"{SERVER_WIDE}/tasks")["Results"]]
    tasks = client.get_json(database_path(database, "/tasks"))["OngoingTasks"]
    return [task for task in tasks if task["TaskType"] == "Backup"]


def _task(client: HttpClient, database: str, name: str | None) -> dict[str, Any]:
    """Return the backup task with this name or id, or for None the only one. Otherwise end the program."""
    tasks = _tasks(client, database)
    matching = [task for task in tasks if name in (None, task["TaskName"], str(task["TaskId"]))]
    if not tasks:
        end(exit_codes.NOT_FOUND, f"{database} has no backup task. Create one with: pynori backup schedule")
    if len(matching) != 1:
        choices = ", ".join(f"'{task['TaskName']}' ({task['TaskId']})" for task in tasks)
        end(exit_codes.WRONG_USAGE if matching else exit_codes.NOT_FOUND, f"--name must be one of {choices}")
    return matching[0]


def _change(url: str, database: str, name: str | None, method: str, **query: str) -> str:
    """Enable or disable a backup task (`method` is POST), or remove it (DELETE). Return the task's name."""
    url, database = _locate(url, database)
    with server_at(url) as client:
        task = _task(client, database, name)
        if database == ALL:
            path, query["name"] = f"{SERVER_WIDE}/{'state' if method == 'POST' else 'task'}", task["TaskName"]
        elif method == "POST":
            path, query["key"] = database_path(database, "/admin/tasks/state"), task["TaskId"]
        else:
            path, query["id"] = database_path(database, "/admin/tasks"), task["TaskId"]
        client.call(method, with_query(path, type="Backup", **query))
    return str(task["TaskName"])


def _lines(database: str, task: dict[str, Any]) -> Iterator[str]:
    where = f"on node {name_of(task['ResponsibleNode']['NodeTag'])}" if task["TaskState"] == "Enabled" else "disabled"
    yield f"{database}: {task['TaskName']} ({task['TaskId']}), {where}{', encrypted' if task['IsEncrypted'] else ''}"
    for kind in ("Full", "Incremental"):
        expression, last = task[f"{kind}BackupFrequency"], task[f"Last{kind}Backup"]
        if expression or last:
            planned = f"'{expression}' {task['TimeZone'] or 'UTC'}" if expression else "not scheduled"
            yield f"  {to_lower(kind):12} {planned}; last: {_time(last) if last else 'none'}"
    for target in task["DestinationStatus"].values():
        if target["FileName"]:
            yield f"  {'file':12} {target['BackupDirectory']}/{target['FileName']}"
            yield f"  {'size':12} {target['SizeInBytes']:,} bytes; its chain: {target['ChainSizeInBytes']:,} bytes"
    if running := task["OnGoingBackup"]:
        written = f"{running['Documents']['ReadCount']:,} items, {running['SizeInBytes']:,} bytes"
        yield f"  {'running':12} since {_time(running['StartTime'])}: {written}"
    elif upcoming := task["NextBackup"]:
        yield f"  {'next':12} {_time(upcoming['DateTime'])}, {'full' if upcoming['IsFull'] else 'incremental'}"
    if task["Error"]:
        yield f"  {'error':12} {task['Error']}"


def _problems_of(tasks: list[dict[str, Any]]) -> Iterator[str]:
    """Yield the reasons why `status --check` fails for a database with these tasks."""
    enabled = [task for task in tasks if task["TaskState"] == "Enabled"]
    if not enabled:
        yield "no backup is scheduled"
    for task in enabled:
        if task["Error"] or not task["LastFullBackup"]:
            yield f"'{task['TaskName']}' {'has failed' if task['Error'] else 'has made no backup yet'}"


def _time(wire_time: str) -> str:
    return f"{wire_time[:10]} {wire_time[11:19]} UTC"
