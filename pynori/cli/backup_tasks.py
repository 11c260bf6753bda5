"""The verbs of `pynori backup` about tasks: schedule, status, now, delay, disable, enable, unschedule."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click

from pynori.cli import exit_codes
from pynori.cli.backup_places import KEY_FILE, place_of, result_of, served_at
from pynori.cli.place import ending_on_errors
from pynori.cli.server import URL, server_at
from pynori.cli.terminal import AS_JSON, end, print_json, say, show
from pynori.client.http import HttpClient, database_path, with_query
from pynori.runtime.durations import timespan_text
from pynori.security.keys import key_in

SERVER_WIDE = "/admin/configuration/server-wide"
ALL = "*"  # in the place of a database
UNITS_MS = {"s": 1_000, "min": 60_000, "h": 3_600_000, "d": 86_400_000, "w": 604_800_000}
TASK = click.option("--name", help="The name or the id of the task, if there are several.")
DATABASE = click.argument("database")

verbs = click.Group()


class WithTaskVerbs(click.Command):
    """A command whose first argument may be one of the verbs here."""

    def make_context(
        self, info_name: str | None, args: list[str], parent: click.Context | None = None, **extra: Any
    ) -> click.Context:
        if args and args[0] in verbs.commands:
            return verbs.commands[args[0]].make_context(f"{info_name} {args[0]}", args[1:], parent, **extra)
        return super().make_context(info_name, args, parent, **extra)

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Scheduled backups, as `pynori backup VERB`"):
            formatter.write_dl([(name, verb.get_short_help_str(100)) for name, verb in verbs.commands.items()])


def duration(text: str) -> str:
    """The wire's form of `90min` or `14d`."""
    found = re.fullmatch(r"([0-9]{1,8}) ?([a-z]+)", text.strip().lower())
    if found is None or found[2] not in UNITS_MS:
        raise click.BadParameter(f"{text!r} is no duration: give a whole number with one of {', '.join(UNITS_MS)}")
    return timespan_text(int(found[1]) * UNITS_MS[found[2]])


@verbs.command()
@URL
@DATABASE
@click.argument("backups")
@click.option("--full", default="0 2 * * *", show_default=True, metavar="CRON", help="When to make full backups.")
@click.option("--incremental", metavar="CRON", help="When to make incremental backups.")
@click.option("--time-zone", default="UTC", show_default=True, help="The zone of both, such as Europe/Berlin.")
@click.option("--keep-for", type=duration, help="How long each backup can be restored, such as 14d.")
@click.option("--keep-last", type=click.IntRange(1), help="Keep this many full backups with their incremental ones.")
@click.option("--snapshot", is_flag=True, help="Full backups include the files of the indexes.")
@click.option("--backup-key-file", type=KEY_FILE, help="Encrypt the backups with this key.")
@click.option("--node", help="The node that makes the backups while it can.")
@click.option("--pin", is_flag=True, help="No other node takes over from --node.")
@click.option("--name", default="Backup", show_default=True, help="The task's name. A task of this name is replaced.")
def schedule(
    url: str, database: str, backups: str, full: str, incremental: str | None, time_zone: str, keep_for: str | None,
    keep_last: int | None, snapshot: bool, backup_key_file: Path | None, node: str | None, pin: bool, name: str,
) -> None:  # fmt: skip
    """Back up DATABASE regularly to BACKUPS, a folder of the server or a bucket.

    \b
    pynori backup schedule Shop /var/backups/shop --incremental '*/5 * * * *' --keep-for 14d
    pynori backup schedule '*' s3://backups/all --full @daily --keep-last 7        every database, also later ones
    """
    url, database = _located(url, database)
    with ending_on_errors():
        key, place = key_in(backup_key_file), place_of(backups)
    if isinstance(place, dict) and place["AwsSessionToken"]:
        say("AWS_SESSION_TOKEN is set: the task fails once these temporary keys expire")
    task = {
        "Name": name, "BackupType": "Snapshot" if snapshot else "Backup", "MentorNode": node, "PinToMentorNode": pin,
        "FullBackupFrequency": full, "IncrementalBackupFrequency": incremental, "TimeZone": time_zone,
        "RetentionPolicy": {"MinimumBackupAgeToKeep": keep_for, "MinimumBackupCountToKeep": keep_last},
        "BackupEncryptionSettings": {"Key": key.text()} if key else None,
        **({"LocalSettings": {"FolderPath": place}} if isinstance(place, str) else {"S3Settings": place}),
    }  # fmt: skip
    with server_at(url) as client:
        earlier = next((each for each in _tasks(client, database) if each["TaskName"] == name), {})
        if database == ALL:
            client.call("PUT", f"{SERVER_WIDE}/backup", task | {"ExcludedDatabases": earlier.get("ExcludedDatabases")})
            was_encrypted, is_encrypted = earlier.get("BackupEncryptionSettings"), key is not None
        else:
            path = database_path(database, "/admin/periodic-backup")
            made = client.call("POST", path, task | {"TaskId": earlier.get("TaskId")})
            stored = _task(client, database, str(made["TaskId"]))
            was_encrypted, is_encrypted = earlier.get("IsEncrypted"), stored["IsEncrypted"]
            show(*_lines(database, stored))
    say(f"The task '{name}' was {'replaced' if earlier else 'defined'}")
    if was_encrypted and not is_encrypted:
        say("Its backups were encrypted, and the next ones will not be: --backup-key-file is missing")


@verbs.command()
@URL
@click.argument("database", default=ALL)
@AS_JSON
@click.option("--check", is_flag=True, help="Exit with 7 unless each database has tasks that have all succeeded.")
def status(url: str, database: str, as_json: bool, check: bool) -> None:
    """Show the last and the next backups of DATABASE, or of all databases."""
    url, database = _located(url, database)
    with server_at(url) as client:
        names = client.get_json("/databases?namesOnly=true")["Databases"] if database == ALL else [database]
        found = {name: _tasks(client, name) for name in names}
    if as_json:
        print_json(databases=found)
    else:
        for name, tasks in found.items():
            show(*[line for task in tasks for line in _lines(name, task)] or [f"{name}: no backup task"])
    if check and (missing := [f"{name}: {lack}" for name, tasks in found.items() for lack in _lacks(tasks)]):
        end(exit_codes.PROBLEMS_FOUND, "; ".join(missing))


@verbs.command()
@URL
@DATABASE
@TASK
@click.option("--incremental", is_flag=True, help="Continue the task's chain, if it has one.")
def now(url: str, database: str, name: str | None, incremental: bool) -> None:
    """Run the task of DATABASE now, and wait for it."""
    url, database = _located(url, database, one=True)
    with server_at(url) as client:
        path, task_id = database_path(database, "/admin/backup/database"), _task(client, database, name)["TaskId"]
        started = client.call("POST", with_query(path, taskId=task_id, isFullBackup=str(not incremental).lower()))
        cluster = client.get_json("/cluster/topology")
    node = started["ResponsibleNode"]
    with server_at(url if node == cluster["NodeTag"] else cluster["Topology"]["AllNodes"][node]) as client:
        paths = database_path(database, "/operations/state"), database_path(database, "/operations/kill")
        show(*result_of(client, started, *paths)["Messages"])


@verbs.command()
@URL
@DATABASE
@click.argument("time", type=duration)
@TASK
def delay(url: str, database: str, time: str, name: str | None) -> None:
    """Stop the running backup of DATABASE, and start none for a TIME such as 2h."""
    url, database = _located(url, database, one=True)
    with server_at(url) as client:
        task = _task(client, database, name)
        query = {"database": database, "taskId": task["TaskId"], "duration": time}
        client.call("POST", with_query("/admin/backup-task/delay", **query))
    say(f"The task '{task['TaskName']}' waits for {time}")


@verbs.command()
@URL
@DATABASE
@TASK
def disable(url: str, database: str, name: str | None) -> None:
    """Switch the task of DATABASE off."""
    say(f"The task '{_change(url, database, name, 'POST', disable='true')}' is switched off")


@verbs.command()
@URL
@DATABASE
@TASK
def enable(url: str, database: str, name: str | None) -> None:
    """Switch the task of DATABASE on."""
    say(f"The task '{_change(url, database, name, 'POST', disable='false')}' is switched on")


@verbs.command()
@URL
@DATABASE
@TASK
def unschedule(url: str, database: str, name: str | None) -> None:
    """Delete the task of DATABASE. Its backups stay."""
    say(f"The task '{_change(url, database, name, 'DELETE')}' was deleted; its backups stay")


def _located(url: str, database: str, one: bool = False) -> tuple[str, str]:
    """The server and the name, also when the database is given by its address."""
    url, database = served_at(database) or (url, database)
    if not database or (one and database == ALL):
        raise click.UsageError("Name one database")
    return url, database


def _tasks(client: HttpClient, database: str) -> list[dict[str, Any]]:
    if database == ALL:
        return [each | {"TaskName": each["Name"]} for each in client.get_json(f"{SERVER_WIDE}/tasks")["Results"]]
    tasks = client.get_json(database_path(database, "/tasks"))["OngoingTasks"]
    return [each for each in tasks if each["TaskType"] == "Backup"]


def _task(client: HttpClient, database: str, name: str | None) -> dict[str, Any]:
    tasks = _tasks(client, database)
    found = [each for each in tasks if name in (None, each["TaskName"], str(each["TaskId"]))]
    if not tasks:
        end(exit_codes.NOT_FOUND, f"{database} has no backup task. Define one: pynori backup schedule")
    if len(found) != 1:
        known = ", ".join(f"'{each['TaskName']}' ({each['TaskId']})" for each in tasks)
        end(exit_codes.WRONG_USAGE if found else exit_codes.NOT_FOUND, f"--name must be one of {known}")
    return found[0]


def _change(url: str, database: str, name: str | None, method: str, **query: str) -> str:
    """Switch a task, by POST, or DELETE it. Returns its name."""
    url, database = _located(url, database)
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
    where = f"on node {task['ResponsibleNode']['NodeTag']}" if task["TaskState"] == "Enabled" else "switched off"
    yield f"{database}: {task['TaskName']} ({task['TaskId']}), {where}{', encrypted' if task['IsEncrypted'] else ''}"
    for kind in ("Full", "Incremental"):
        expression, last = task[f"{kind}BackupFrequency"], task[f"Last{kind}Backup"]
        if expression or last:
            planned = f"'{expression}' {task['TimeZone'] or 'UTC'}" if expression else "not scheduled"
            yield f"  {kind.lower():12} {planned}; last: {_time(last) if last else 'none'}"
    for each in task["DestinationStatus"].values():
        if each["FileName"]:
            yield f"  {'file':12} {each['BackupDirectory']}/{each['FileName']}"
            yield f"  {'size':12} {each['SizeInBytes']:,} bytes; its chain: {each['ChainSizeInBytes']:,} bytes"
    if running := task["OnGoingBackup"]:
        written = f"{running['Documents']['ReadCount']:,} items, {running['SizeInBytes']:,} bytes"
        yield f"  {'running':12} since {_time(running['StartTime'])}: {written}"
    elif upcoming := task["NextBackup"]:
        yield f"  {'next':12} {_time(upcoming['DateTime'])}, {'full' if upcoming['IsFull'] else 'incremental'}"
    if task["Error"]:
        yield f"  {'error':12} {task['Error']}"


def _lacks(tasks: list[dict[str, Any]]) -> Iterator[str]:
    enabled = [task for task in tasks if task["TaskState"] == "Enabled"]
    if not enabled:
        yield "no backup is scheduled"
    for task in enabled:
        if task["Error"] or not task["LastFullBackup"]:
            yield f"'{task['TaskName']}' {'has failed' if task['Error'] else 'has made no backup yet'}"


def _time(wire_time: str) -> str:
    return f"{wire_time[:10]} {wire_time[11:19]} UTC"
