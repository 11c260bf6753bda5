"""Converts the statuses, progress and results of backups to the JSON that RavenDB's clients read.

The sizes and `CurrentAt` are Pynori's additions.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any

from pynori.backup.schedule import Due
from pynori.runtime.time.clock import wire_time
from pynori.runtime.time.durations import timespan_text
from pynori.server.tasks.backups.definition import LOCAL, S3
from pynori.server.tasks.backups.status import DestinationStatus, Made, Progress, Status


def status(task_id: int, known: Status) -> dict[str, Any] | None:
    """Return a task's status as RavenDB's PeriodicBackupStatus, or None if there is nothing to report."""
    if not known.destinations and known.delayed_until is None:
        return None
    newest = _newest(known)
    failure_times = (destination.failed_at for destination in known.destinations.values())
    status_json = {
        "TaskId": task_id,
        "NodeTag": known.node or None,
        "DelayUntil": _time(known.delayed_until),
        **_times(newest),
        "LastFullBackupInternal": _began(newest.full),
        "LastIncrementalBackupInternal": _time(newest.current_at),
        "LocalBackup": _destination(known.destinations.get(LOCAL)),
        "UploadToS3": _destination(known.destinations.get(S3)),
        **{f"UploadTo{kind}": {"Skipped": True} for kind in ("Glacier", "Azure", "GoogleCloud", "Ftp")},
        "Error": {"Exception": known.error, "At": _time(max(filter(None, failure_times)))} if known.error else None,
        "LastOperationId": known.operation_id,
    }
    if (last := newest.last) is None:
        return status_json
    return status_json | {
        "BackupType": "Snapshot" if last.is_snapshot else "Backup",
        "IsFull": last.is_full,
        "IsEncrypted": last.is_encrypted,
        "LastEtag": last.last_etag,
        "LastDatabaseChangeVector": last.change_vector,
        "LastRaftIndex": {"LastEtag": last.raft_index},
        "FolderName": last.folder,
        "DurationInMs": last.duration_ms,
    }


def task(known: Status, due: Due | None, now: datetime) -> dict[str, Any]:
    """The fields of an OngoingTaskBackup that change while it works."""
    upcoming = None
    if due is not None:
        next_at = max(due.at, now)
        wait = timespan_text((next_at - now) // timedelta(milliseconds=1))
        upcoming = {"DateTime": wire_time(next_at), "TimeSpan": wait, "IsFull": due.is_full}
    return {
        **_times(_newest(known)),
        "LastExecutingNodeTag": known.node or None,
        "OnGoingBackup": progress(known.progress) if known.progress else None,
        "NextBackup": upcoming,
        "DestinationStatus": {kind: _destination(destination) for kind, destination in known.destinations.items()},
    }


def progress(running: Progress) -> dict[str, Any]:
    """Return a running backup's progress, which clients read as both RunningBackup and BackupProgress."""
    return {
        "StartTime": wire_time(running.began_at),
        "IsFull": running.is_full,
        "RunningBackupTaskId": running.operation_id,
        "Documents": {"ReadCount": running.items},
        "SizeInBytes": running.size_bytes,
    }


def result(made: Mapping[str, Made], notes: Sequence[str]) -> dict[str, Any]:
    """Return RavenDB's BackupResult. As in RavenDB, its directory is only the name of the chain's folder."""
    written = [f"Wrote {backup_file.directory}/{backup_file.name}" for backup_file in made.values()] or [
        "Nothing has changed"
    ]
    result_json: dict[str, Any] = {
        "Messages": [*written, *notes],
        "Elapsed": timespan_text(sum(backup_file.duration_ms for backup_file in made.values())),
        "Documents": {
            "Processed": True,
            "ReadCount": max((backup_file.documents for backup_file in made.values()), default=0),
        },
    }
    for kind in (LOCAL, S3):
        destination_json = _destination(None)
        if file := made.get(kind):
            destination_json = _destination(
                DestinationStatus(full=file) if file.is_full else DestinationStatus(incremental=file)
            )
            destination_json["BackupDirectory"] = file.folder
        result_json[f"{kind}Backup"] = destination_json
    if LOCAL not in made:  # clients look there for the name of the file, wherever it has gone
        result_json["LocalBackup"] |= {name: result_json["S3Backup"][name] for name in ("BackupDirectory", "FileName")}
    return result_json


def _destination(status_or_none: DestinationStatus | None) -> dict[str, Any]:
    """Return the JSON of one destination. None stands for one that is not used, which clients see as skipped."""
    destination = status_or_none or DestinationStatus()
    full, incremental, last = destination.full, destination.incremental, destination.last
    return {
        **_times(destination),
        "Skipped": status_or_none is None,
        "Exception": destination.error or None,
        "CurrentAt": _time(destination.current_at),
        "FullBackupDurationInMs": full and full.duration_ms,
        "IncrementalBackupDurationInMs": incremental and incremental.duration_ms,
        "BackupDirectory": last and last.directory,
        "FileName": last and last.name,
        "SizeInBytes": last and last.size_bytes,
        "ChainSizeInBytes": last and last.chain_size_bytes,
    }


def _newest(task_status: Status) -> DestinationStatus:
    """Return the status of the destination that has the most recent backup."""
    return max(
        task_status.destinations.values(),
        key=lambda destination: _began(destination.last) or "",
        default=DestinationStatus(),
    )


def _times(destination: DestinationStatus) -> dict[str, str | None]:
    return {"LastFullBackup": _began(destination.full), "LastIncrementalBackup": _began(destination.incremental)}


def _began(backup: Made | None) -> str | None:
    return None if backup is None else wire_time(backup.began_at)


def _time(timestamp: datetime | None) -> str | None:
    return None if timestamp is None else wire_time(timestamp)
