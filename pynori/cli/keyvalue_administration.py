"""`pynori shard`: the placement of the key-value service's shards, their transfers, snapshots and restores."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import click

from pynori.cli import columns, exit_codes
from pynori.cli.backup_places import KEY_FILE, place_of, result_of
from pynori.cli.backup_tasks import duration
from pynori.cli.caution import DRY_RUN, show_dry_run
from pynori.cli.named_database import ending_on_errors
from pynori.cli.nodes import NODE_AS_GIVEN
from pynori.cli.server import URL, server_at
from pynori.cli.terminal import AS_JSON, end, print_json, say, show
from pynori.client.http import with_query
from pynori.security.keys import key_in

SHARDS = "/admin/shards"
SUFFIX = ".pynori-kv-snapshot"
PLACE = click.argument("place", default="")
SHARD = click.option("--shard", type=click.IntRange(0), help="One shard instead of all.")
KEY = click.option("--backup-key-file", type=KEY_FILE, help="The key that encrypts the snapshots.")
NAME = click.option("--name", default="Snapshot", show_default=True, help="The name of the schedule.")


@click.group
def command() -> None:
    """Show, move, snapshot and restore the shards of the key-value service.

    \b
    pynori shard status
    pynori shard snapshot /var/backups/kv
    pynori shard schedule s3://backups/kv --at @hourly --keep-last 24
    pynori shard restore /var/backups/kv --shard 17

    PLACE is a folder on the server or s3://BUCKET/FOLDER. Without it, the server uses its default folder.
    """


@command.command()
@URL
@click.option("--all", "shows_all", is_flag=True, help="Also list every shard that has been used.")
@AS_JSON
def status(url: str, shows_all: bool, as_json: bool) -> None:
    """Show the nodes with their zones, replicas and leads, and the shards that are moving."""
    with server_at(url) as client:
        placement = client.get_json(f"{SHARDS}?votes=true")
    if as_json:
        print_json(**placement)
        return
    show(
        f"{len(placement['Shards'])} of {placement['TotalShards']} shards in use, replication factor "
        f"{placement['ReplicationFactor']}, {placement['ShardsToMove']} to move",
    )
    rows: list[Sequence[columns.Cell]] = []
    for node in placement["Nodes"]:
        state = "leaving" if node["IsLeaving"] else node["State"]
        remark = f"{node['CannotVote']} replicas are old or lost, and cannot vote" if node.get("CannotVote") else ""
        place = (node["Name"], node["Tag"], node["Address"], node["Zone"] or None)
        rows.append((*place, state, node["Replicas"], node["Leads"], remark))
    show(*columns.table(("node", "tag", "address", "zone", "state", "replicas", "leads", ""), rows))
    for shard in placement["Shards"]:
        if shows_all or shard["MovingTo"]:
            moving = f", moving to {' '.join(shard['MovingTo'])}" if shard["MovingTo"] else ""
            show(f"shard {shard['Id']} on {' '.join(shard['Replicas'])}, led by {shard['Leader'] or '-'}{moving}")


@command.command()
@URL
@click.argument("shard", type=click.IntRange(0))
@click.argument("nodes", type=NODE_AS_GIVEN, nargs=-1)
@click.option("--leader", metavar="NODE", type=NODE_AS_GIVEN, help="The replica that is to lead.")
def transfer(url: str, shard: int, nodes: tuple[str, ...], leader: str | None) -> None:
    """Move the replicas of SHARD to NODES, or only its lead, and wait for that."""
    moved = _run(url, "transfer", {"Shard": shard, "Replicas": nodes, "Leader": leader})
    show(f"shard {shard} on {' '.join(moved['Replicas'])}, led by {moved['Leader'] or '-'}")


@command.command()
@URL
@PLACE
@SHARD
@KEY
def snapshot(url: str, place: str, shard: int | None, backup_key_file: Path | None) -> None:
    """Write a snapshot to PLACE while the service keeps running."""
    result = _run(url, "snapshot", {"Shard": shard, **_settings(place, backup_key_file)})
    show(result["File"])
    say(f"{result['Shards']} shards in {result['SizeBytes']:,} bytes")


@command.command()
@URL
@PLACE
def snapshots(url: str, place: str) -> None:
    """List the snapshots in PLACE, oldest first."""
    with server_at(url) as client:
        listing = client.call("POST", f"{SHARDS}/snapshots", _settings(place, None))
    for file in listing["Snapshots"]:
        show(f"{file['SizeBytes']:15,} {listing['Location'].rstrip('/')}/{file['Name']}")
    if not listing["Snapshots"]:
        say(f"there is no snapshot in {listing['Location']}")


@command.command()
@URL
@PLACE
@SHARD
@KEY
@click.option("--replace", is_flag=True, help="Restore although the shards have keys, which are then lost.")
@DRY_RUN
def restore(
    url: str, place: str, shard: int | None, backup_key_file: Path | None, replace: bool, dry_run: bool
) -> None:
    """Restore the snapshot at PLACE, or the newest one in that folder."""
    folder, slash, name = place.rpartition("/") if place.endswith(SUFFIX) else (place, "", "")
    if dry_run:
        with server_at(url) as client:
            listed = client.call("POST", f"{SHARDS}/snapshots", _settings(folder or slash, None))["Snapshots"]
        if not (names := [snapshot["Name"] for snapshot in listed if name in ("", snapshot["Name"])]):
            end(exit_codes.NOT_FOUND, f"there is no snapshot at {place}")
        target = "every shard" if shard is None else f"shard {shard}"
        show_dry_run(f"restore {target} from {names[-1]}", [f"the present keys of {target}"] if replace else [])
        return
    body = {"Shard": shard, "Name": name, "Replace": replace, **_settings(folder or slash, backup_key_file)}
    restored = _run(url, "restore", body)
    say(f"{restored['Shards']} shards were restored from {restored['File']}")


@command.command()
@URL
@click.argument("place")
@click.option("--at", default="0 2 * * *", show_default=True, metavar="CRON", help="When snapshots are taken.")
@click.option("--time-zone", default="UTC", show_default=True, help="The time zone, such as Europe/Berlin.")
@click.option("--keep-for", type=duration, help="Keep snapshots for this duration, such as 14d.")
@click.option("--keep-last", type=click.IntRange(1), help="Keep this many snapshots.")
@KEY
@click.option("--node", type=NODE_AS_GIVEN, help="The preferred node for the snapshots.")
@click.option("--pin", is_flag=True, help="Do not fail over from --node to another node.")
@NAME
@click.option("--replace", is_flag=True, help="Replace the schedule of this name.")
def schedule(
    url: str, place: str, at: str, time_zone: str, keep_for: str | None, keep_last: int | None,
    backup_key_file: Path | None, node: str | None, pin: bool, name: str, replace: bool,
) -> None:  # fmt: skip
    """Take snapshots of all shards to PLACE on a schedule."""
    task = {
        "Name": name, "FullBackupFrequency": at, "TimeZone": time_zone, "MentorNode": node, "PinToMentorNode": pin,
        "RetentionPolicy": {"MinimumBackupAgeToKeep": keep_for, "MinimumBackupCountToKeep": keep_last},
    }  # fmt: skip
    with server_at(url) as client:
        if not replace and any(entry["Name"] == name for entry in client.get_json(f"{SHARDS}/schedules")["Schedules"]):
            end(exit_codes.CONFLICT, f"the schedule '{name}' already exists. Use --name to add another, or --replace.")
        client.call("PUT", f"{SHARDS}/schedules", task | _settings(place, backup_key_file))
        stored = client.get_json(f"{SHARDS}/schedules")["Schedules"]
    show(*(line for entry in stored if entry["Name"] == name for line in _lines(entry)))


@command.command()
@URL
@AS_JSON
@click.option("--check", is_flag=True, help="Exit with 7 if there is no schedule, or one has not succeeded.")
def schedules(url: str, as_json: bool, check: bool) -> None:
    """Show the schedules with their last and next snapshots."""
    with server_at(url) as client:
        stored = client.get_json(f"{SHARDS}/schedules")["Schedules"]
    if as_json:
        print_json(schedules=stored)
    else:
        show(*[line for entry in stored for line in _lines(entry)] or ["no snapshot schedule"])
    failing = [entry["Name"] for entry in stored if entry.get("Error") or not entry.get("LastSuccessAt")]
    if check and (failing or not stored):
        end(exit_codes.PROBLEMS_FOUND, f"{', '.join(failing)} has not succeeded" if stored else "there is no schedule")


@command.command()
@URL
@NAME
@DRY_RUN
def unschedule(url: str, name: str, dry_run: bool) -> None:
    """Delete a schedule. Its snapshots are kept."""
    with server_at(url) as client:
        if dry_run:
            if all(known["Name"] != name for known in client.get_json(f"{SHARDS}/schedules")["Schedules"]):
                end(exit_codes.NOT_FOUND, f"there is no schedule '{name}'")
            show_dry_run(f"delete the schedule '{name}', and keep its snapshots")
            return
        client.request("DELETE", with_query(f"{SHARDS}/schedules", name=name))
    say(f"The schedule '{name}' was deleted; its snapshots are kept")


def _settings(place: str, key_file: Path | None) -> dict[str, Any]:
    """Return the destination and the encryption key in the form of a backup's definition."""
    with ending_on_errors():
        key = key_in(key_file)
        target = place_of(place) if place else None
    where = {"LocalSettings": {"FolderPath": target}} if isinstance(target, str) else {"S3Settings": target}
    return {**where, "BackupEncryptionSettings": {"Key": key.text()} if key else None}


def _run(url: str, action: str, body: dict[str, Any]) -> dict[str, Any]:
    with server_at(url) as client:
        started = client.call("POST", f"{SHARDS}/{action}", body)
        return result_of(client, started, "/operations/state", "/admin/operations/kill")


def _lines(schedule: dict[str, Any]) -> Iterator[str]:
    encrypted = ", encrypted" if schedule["IsEncrypted"] else ""
    yield f"{schedule['Name']}: '{schedule['FullBackupFrequency']}' to {', '.join(schedule['Destinations'])}{encrypted}"
    if schedule.get("LastSuccessAt"):
        yield f"  last {schedule['LastSuccessAt'][:19]} UTC on node {schedule['LastNode']}: {schedule['LastFiles'][0]}"
    if schedule.get("Error"):
        yield f"  failed {schedule['LastFailureAt'][:19]} UTC {schedule['Error']}"
    node = schedule["ResponsibleNode"] or "-"
    yield f"  next {schedule['NextAt'][:19]} UTC on node {node}" if schedule["NextAt"] else "  disabled"
