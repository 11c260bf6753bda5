"""`pynori restore`: lists backups, and makes a new database of one, on a server or in a folder."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Any

import click
import msgspec

from pynori.backup.chains import only_one_shard, restore_points
from pynori.backup.destinations import destination_at
from pynori.backup.names import UNKNOWN_TIME, backup_file, is_part
from pynori.backup.order import RestoreOrder
from pynori.cli import exit_codes
from pynori.cli.backup_places import KEY_FILE, place_of, result_of, served_at
from pynori.cli.files import using
from pynori.cli.named_database import ending_on_errors
from pynori.cli.server import server_at, with_tls
from pynori.cli.terminal import AS_JSON, end, print_json, say, show
from pynori.client.http import RequestFailed, ServerNotReachable, with_query
from pynori.documents.restore_points import RestorePoint, first_undoubted
from pynori.errors import BackupDoesNotExist, InvalidArgument
from pynori.letters import to_lower
from pynori.limits import NEW_DATABASE_COPIES
from pynori.runtime.reporting.commands import format_command
from pynori.runtime.time.clock import SystemClock
from pynori.runtime.time.timestamps import parse_timestamp
from pynori.security.keys import key_in

TIME = re.compile(r"(\d{4}-\d\d-\d\d)?[T ]?(?:(\d\d?)(:\d\d(?::\d\d(?:\.\d+)?)?) ?(Z|UTC|[+-]\d\d:?\d\d)?)?")


@click.command
@click.argument("backups")
@click.argument("target", required=False)
@click.option("--before", help="Use the last backup before this local time: 10:42, '2026-03-09 10:42', or 09:42Z.")
@click.option("--database", help="Use only backups of this database.")
@click.option("--disable-tasks", is_flag=True, help="Disable all ongoing tasks of the new database.")
@click.option("--start-tasks", is_flag=True, help="Start the tasks even if the original may still run them.")
@click.option("--skip-indexes", is_flag=True, help="Leave out the indexes.")
@click.option("--key-file", type=KEY_FILE, help="The key of the new database, and by default of the backup.")
@click.option("--backup-key-file", type=KEY_FILE, help="The key of the backup.")
@click.option("--in-the-clear", is_flag=True, help="Do not encrypt the new database, even if its source was encrypted.")
@click.option("--url", help="Without TARGET: list the backups that this server finds at BACKUPS.")
@AS_JSON
@with_tls
def command(
    backups: str, target: str | None, before: str | None, database: str | None, key_file: Path | None,
    backup_key_file: Path | None, url: str | None, as_json: bool, **switches: bool,
) -> None:  # fmt: skip
    """Restore the newest backup in BACKUPS as the new database TARGET, a URL or a folder.

    BACKUPS is a folder, a bucket, or one file in either. Without TARGET the backups are listed.
    A backup that is in doubt is restored only if BACKUPS names its file.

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
        points = _filter_points(_points(backups, served[0] if served else url), database, moment)
        if not target:
            _list(points, as_json)
            return
        if len(names := sorted({candidate.database_name for candidate in points})) > 1:
            raise InvalidArgument(f"{backups} contains backups of {', '.join(names)}. Choose one with --database.")
        point = points[0] if backup_file(backups) else first_undoubted(points)
        if skipped := points[: points.index(point)]:
            say(f"Skipping {len(skipped)} newer backups that are in doubt, the newest because {skipped[0].doubt}")
        key, backup_key = key_in(key_file), key_in(backup_key_file)
        order = RestoreOrder(destination_at(point.location), point.file_name, key, backup_key, **switches)
        say(f"Restoring {point.file_name}, made at {_shown(point.date_time)}")
        result = _to_server(*served, order) if served else _to_folder(Path(target), order)
    if as_json:
        print_json(backup=point, result=result)
    say(f"Restored to {target}.")
    if served:
        _report_single_copy(*served)
    _report_tasks(result.get("Tasks") or [])
    if result.get("LeftOut"):
        end(exit_codes.PARTLY_DONE, "\n  ".join(["not restored:", *result["LeftOut"]]))


def _report_single_copy(url: str, name: str) -> None:
    """Say so if a database is on only one node of a larger cluster. A failure here does not fail the restore."""
    with server_at(url) as client, suppress(RequestFailed, ServerNotReachable):
        member_count = len(client.get_json("/cluster/topology")["Topology"]["Members"])
        if member_count > 1 and len(client.get_json(with_query("/topology", name=name))["Nodes"]) == 1:
            copy_count = min(member_count, NEW_DATABASE_COPIES)
            say("The database has one copy. To add more, run these two commands:")
            say(format_command("database set-replication-factor", name, copy_count, url=url))
            say(format_command("cluster spread", url=url))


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
    if file := backup_file(backups):
        beside = _points(backups.removesuffix(file.name) or ".", url)
        if not (named := [each for each in beside if each.file_name.endswith(f"/{file.name}")]):
            raise BackupDoesNotExist(f"there is no file {backups}")
        return [min(named, key=lambda each: len(each.location))]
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
    for point in reversed(points):
        documents = "" if point.documents is None else f"{point.documents:,} documents"
        show(f"{_shown(point.date_time)}  {point.database_name}  {documents:>21}  {point.file_name}")
        if point.error:
            show(f"  cannot be restored: {point.error}")
        if point.doubt:
            show(f"  in doubt: {point.doubt}")


def _to_folder(directory: Path, order: RestoreOrder) -> dict[str, Any]:
    from pynori.embed.restores import restore_folder

    with using(directory), ending_on_errors():
        return restore_folder(order, directory)


def _to_server(url: str, name: str, order: RestoreOrder) -> dict[str, Any]:
    place = place_of(str(order.backups))
    body: dict[str, Any] = {
        "DatabaseName": name, "LastFileNameToRestore": order.last_file, "DisableOngoingTasks": order.disable_tasks,
        "SkipIndexes": order.skip_indexes, "InTheClear": order.in_the_clear, "StartOngoingTasks": order.start_tasks,
        "EncryptionKey": order.key and order.key.text(),
        "BackupEncryptionSettings": {"Key": order.backup_key and order.backup_key.text()},
    }  # fmt: skip
    body |= {"Type": "Local", "BackupLocation": place} if isinstance(place, str) else {"Type": "S3", "Settings": place}
    with server_at(url) as client:
        started = client.call("POST", "/admin/restore/database", body)
        return result_of(client, started, "/operations/state", "/admin/operations/kill")
