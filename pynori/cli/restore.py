"""`pynori restore`: lists backups, and makes a new database of one, on a server or in a folder."""

from __future__ import annotations

import math
import re
from datetime import datetime
from pathlib import Path
from typing import Any

import click
import msgspec

from pynori.backup.chains import only_one_shard, restore_points
from pynori.backup.destinations import destination_at
from pynori.backup.names import UNKNOWN_TIME, backup_file, is_part
from pynori.backup.order import ONLY_ON_SERVERS, RestoreOrder
from pynori.cli import exit_codes
from pynori.cli.backup_places import KEY_FILE, place_of, result_of, served_at
from pynori.cli.files import using
from pynori.cli.keys import Command
from pynori.cli.named_database import ending_on_errors
from pynori.cli.server import server_at, with_tls
from pynori.cli.terminal import AS_JSON, end, print_json, say, show
from pynori.cluster.model.strong import NO_FAILOVER
from pynori.documents.restore_points import RestorePoint, choose_named, choose_point
from pynori.errors import BackupDoesNotExist
from pynori.letters import to_lower
from pynori.runtime.time.clock import SystemClock
from pynori.runtime.time.timestamps import parse_timestamp
from pynori.security.keys import key_in

TIME = re.compile(r"(\d{4}-\d\d-\d\d)?[T ]?(?:(\d\d?)(:\d\d(?::\d\d(?:\.\d+)?)?) ?(Z|UTC|[+-]\d\d:?\d\d)?)?")


def shape_options(function: Command) -> Command:
    """Add the options about the new database that `restore` and `copy` share. They are fields of `RestoreOrder`."""
    options = (
        click.option(
            "--replication-factor",
            type=click.IntRange(1),
            help="The number of copies on a cluster.  [default: 3, or more if the original had more]",
        ),
        click.option(
            "--consistency",
            type=click.Choice(["Strong", "Eventual"], case_sensitive=False),
            help="The consistency of the copies.  [default: what the original names, or else strong]",
        ),
        click.option(
            "--allow-partial",
            is_flag=True,
            help="Leave out what cannot be carried over, such as identities and compare-exchange values for a folder.",
        ),
    )
    for add in reversed(options):
        function = add(function)
    return function


@click.command
@click.argument("backups")
@click.argument("target", required=False)
@click.option("--before", help="Use the last backup before this local time: 10:42, '2026-03-09 10:42', or 09:42Z.")
@click.option("--database", help="Use only backups of this database.")
@click.option("--lineage", help="Use only backups of this lineage, if different databases have the same name.")
@click.option("--disable-tasks", is_flag=True, help="Disable all ongoing tasks of the new database.")
@click.option("--start-tasks", is_flag=True, help="Start the tasks even if the original may still run them.")
@click.option("--skip-indexes", is_flag=True, help="Leave out the indexes.")
@click.option("--key-file", type=KEY_FILE, help="The key of the new database, and by default of the backup.")
@click.option("--backup-key-file", type=KEY_FILE, help="The key of the backup.")
@click.option("--in-the-clear", is_flag=True, help="Do not encrypt the new database, even if its source was encrypted.")
@click.option("--url", help="Without TARGET: list the backups that this server finds at BACKUPS.")
@shape_options
@AS_JSON
@with_tls
def command(
    backups: str,
    target: str | None,
    before: str | None,
    database: str | None,
    lineage: str | None,
    key_file: Path | None,
    backup_key_file: Path | None,
    url: str | None,
    as_json: bool,
    **choices: Any,
) -> None:
    """Restore the newest backup in BACKUPS as the new database TARGET, a URL or a folder.

    BACKUPS is a folder, a bucket, or one file in either. Without TARGET the backups are listed.
    If the newest backup is in doubt, BACKUPS must name a file.

    \b
    pynori restore /var/backups/shop
    pynori restore /var/backups/shop http://127.0.0.1:8080/ShopBefore --before 10:42 --disable-tasks
    pynori restore s3://backups/shop shop-again
    """
    if target and url:
        raise click.UsageError("--url only lists backups. To restore to a server, give TARGET as URL/NAME.")
    served = served_at(target) if target else None
    moment = None if before is None else moment_of(before, SystemClock().now())
    with ending_on_errors():
        points = _points(backups, served[0] if served else url)
        if lineage is not None and not (points := [point for point in points if point.lineage == lineage]):
            raise BackupDoesNotExist(f"{backups} has no backup of the lineage {lineage}")
        points = _filter_points(points, database, moment)
        if not target:
            _list(points, as_json)
            return
        point = points[0] if backup_file(backups) else choose_point(points, backups)
        key, backup_key = key_in(key_file), key_in(backup_key_file)
        order = RestoreOrder(destination_at(point.location), point.file_name, key, backup_key, **choices)
        say(f"Restoring {point.file_name}, made at {_shown(point.date_time)}")
        result = _to_server(*served, order) if served else to_folder(Path(target), order)
    if as_json:
        print_json(backup=point, result=result)
    say(f"Restored to {target}.")
    report(result, order)


def report(result: dict[str, Any], order: RestoreOrder) -> None:
    """Say what a restore has decided about copies and tasks, and exit with 8 if it has left something out unasked."""
    _report_copies(result)
    _report_tasks(result.get("Tasks") or [])
    left_out = result.get("LeftOut") or []
    if (order.replication_factor or 0) > result.get("ReplicationFactor", math.inf):
        left_out.append(f"{order.replication_factor} copies, because the cluster has too few nodes")
    elif order.allow_partial:
        left_out = [what for what in left_out if not what.endswith(ONLY_ON_SERVERS)]
    if left_out:
        end(exit_codes.PARTLY_DONE, "\n  ".join(["left out:", *left_out]))


def _report_copies(result: dict[str, Any]) -> None:
    count = result.get("ReplicationFactor", 1)
    if awaited := result.get("AwaitedNodes"):
        nodes = ", ".join(awaited)
        say(f"It has {result['CompleteCopies']} of {count} copies. Node {nodes} gets its copy when it responds again.")
    elif count > 1:
        say(f"It has {count} copies.")
    if absent := result.get("AbsentNodes"):
        say(f"There is no failover yet, because node {', '.join(absent)} does not respond. Start or reconnect it.")
    elif result.get("HasFailover") is False:
        say(NO_FAILOVER)


def _report_tasks(tasks: list[dict[str, Any]]) -> None:
    for task in tasks:
        outcome = f"stays paused: {task['Paused']}" if task["Paused"] else "starts"
        say(f"{task['Type']} task '{task['Name']}' to {task['Destination']} {outcome}")
    if any(task["Paused"] for task in tasks):
        say("If this database replaces the original, enable its tasks, or restore it with --start-tasks.")


def moment_of(text: str, now: datetime) -> datetime:
    """A time as somebody types it. Without a zone it is local, and without a day it is today's."""
    match = TIME.fullmatch(text.strip().upper())
    try:
        if match is None or not match[0].strip("T"):
            raise ValueError("write it as 10:42, 2026-03-09 10:42 or 2026-03-09T09:42Z")
        day, hour, rest, zone = match.groups("")
        clock = f"{hour:0>2}{rest or ':00'}{zone.replace('UTC', 'Z')}"
        moment = parse_timestamp(f"{day or now.date()}T{clock}")
        if not day:
            moment = datetime.combine(now.astimezone(moment.tzinfo).date(), moment.timetz())
        moment = moment.astimezone()
    except (ValueError, OverflowError) as error:
        raise click.BadParameter(f"'{text}' is not a valid time: {error}", param_hint="--before") from None
    if moment > now:
        raise click.BadParameter(
            f"{_shown(moment)} is in the future. Add the date or time zone.", param_hint="--before"
        )
    return moment


def _points(backups: str, url: str | None) -> list[RestorePoint]:
    """List the restore points in a place for backups, newest first. If it names one file, return only that point."""
    if is_part(backups):
        raise only_one_shard(backups)
    if backup_file(backups):
        path = backups if "/" in backups else f"./{backups}"
        return [choose_named(lambda folder: _points(folder, url), path)]
    if url is None:
        return restore_points(destination_at(backups))
    place = place_of(backups)
    kind, body = ("Local", {"FolderPath": place}) if isinstance(place, str) else ("S3", place)
    with server_at(url) as client:
        listed = client.call("POST", f"/admin/restore/points?type={kind}", body)["List"]
    return msgspec.convert(listed, list[RestorePoint])


def _filter_points(points: list[RestorePoint], database: str | None, before: datetime | None) -> list[RestorePoint]:
    """Return the restore points of `database` that are earlier than `before`. Raises BackupDoesNotExist if none are."""
    named = [point for point in points if database is None or to_lower(point.database_name) == to_lower(database)]
    if not named:
        database_names = ", ".join(sorted({point.database_name for point in points}))
        raise BackupDoesNotExist(f"there are backups of {database_names}, but none of {database}")
    named = [point for point in named if point.database_name == database] or named  # An exact spelling comes first.
    if before is None:
        return named
    if not (early := [point for point in named if UNKNOWN_TIME < point.date_time < before]):
        first = _shown(named[-1].date_time)
        raise BackupDoesNotExist(f"no backup was made before {_shown(before)}; the first is from {first}")
    return early


def _shown(moment: datetime) -> str:
    return "an unknown time" if moment == UNKNOWN_TIME else moment.astimezone().isoformat(" ", "seconds")


def _list(points: list[RestorePoint], as_json: bool) -> None:
    if as_json:
        print_json(backups=points)
        return
    has_namesakes = len({(point.database_name, point.lineage) for point in points}) > len(
        {point.database_name for point in points}
    )
    for point in reversed(points):
        documents = "" if point.documents is None else f"{point.documents:,} documents"
        show(f"{_shown(point.date_time)}  {point.database_name}  {documents:>21}  {point.file_name}")
        if has_namesakes and point.lineage:
            show(f"  lineage: {point.lineage}")
        if point.error:
            show(f"  cannot be restored: {point.error}")
        if point.doubt:
            show(f"  in doubt: {point.doubt}")


def to_folder(directory: Path, order: RestoreOrder) -> dict[str, Any]:
    from pynori.embed.restores import restore_folder

    with using(directory), ending_on_errors():
        return restore_folder(order, directory)


def request_body(name: str, order: RestoreOrder) -> dict[str, Any]:
    """Return the options of a restore as a server takes them, without the place of the backups."""
    return {
        "DatabaseName": name,
        "LastFileNameToRestore": order.last_file,
        "DisableOngoingTasks": order.disable_tasks,
        "StartOngoingTasks": order.start_tasks,
        "SkipIndexes": order.skip_indexes,
        "InTheClear": order.in_the_clear,
        "EncryptionKey": order.key and order.key.text(),
        "BackupEncryptionSettings": {"Key": order.backup_key and order.backup_key.text()},
        "ReplicationFactor": order.replication_factor,
        "Consistency": order.consistency,
    }


def _to_server(url: str, name: str, order: RestoreOrder) -> dict[str, Any]:
    place = place_of(str(order.backups))
    body = request_body(name, order)
    body |= {"Type": "Local", "BackupLocation": place} if isinstance(place, str) else {"Type": "S3", "Settings": place}
    with server_at(url) as client:
        started = client.call("POST", "/admin/restore/database", body)
        return result_of(client, started, "/operations/state", "/admin/operations/kill")
