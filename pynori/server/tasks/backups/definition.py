"""Parses and validates a client's configuration of a backup.

`checked` returns the JSON of a backup task as it is stored in the record. `configuration_of` parses what a backup holds
and where it goes, and `plan_of` adds a task's schedule and retention. Errors are raised as InvalidArgument, and never
quote a secret.

`Places` enforces the server's settings that say where backups may be stored. They are checked when a task is defined,
and again for each backup.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

from pynori.backup.destinations import Bucket, Destination, Folder
from pynori.backup.retention import Restored, Retention
from pynori.backup.schedule import LONG_AGO, Schedule, names_both_days
from pynori.cluster.commands.backups import ORIGIN
from pynori.cluster.model.records import is_encrypted
from pynori.config import Settings
from pynori.errors import InvalidArgument
from pynori.letters import to_lower
from pynori.runtime.files.folder_names import resolve
from pynori.runtime.system.extras import require_extra
from pynori.runtime.system.host import is_within
from pynori.runtime.time.durations import timespan_text
from pynori.runtime.time.timestamps import parse_timestamp
from pynori.security.keys import Key
from pynori.server.base.bodies import NUMBER, SWITCH, TEXT, duration_ms, not_supported, typed

LOCAL, S3 = "Local", "S3"
SCRIPT: Final = "GetBackupConfigurationScript"
DAYS: Final = "CronDayMatching"  # "Both" or "Either"; a stored task without it means "Either"
_FREQUENCIES: Final = ("FullBackupFrequency", "IncrementalBackupFrequency")
RESTORED_AT, RESTORED_FROM = "RestoredAt", "RestoredFromGroup"  # fields of a task that came from a restore
AGE, COUNT = "MinimumBackupAgeToKeep", "MinimumBackupCountToKeep"
# By kind of destination, the fields that the Python client insists on when it reads the settings.
_DESTINATIONS: Final = {
    LOCAL: ("FolderPath",),
    S3: (),
    "Azure": (),
    "Ftp": ("Url", "UserName", "Password", "CertificateAsBase64"),
    "Glacier": ("AwsAccessKey", "AwsSecretKey", "AwsSessionToken", "AwsRegionName", "RemoteFolderName", "VaultName"),
    "GoogleCloud": ("BucketName", "RemoteFolderName", "GoogleCredentialsJson"),
}
_LOCATION_FIELDS: Final = ("FolderPath", "CustomServerUrl", "BucketName", "RemoteFolderName")
_ENCRYPTION_MODES: Final = ("None", "UseDatabaseKey", "UseProvidedKey")


@dataclass(frozen=True, slots=True)
class Configuration:
    """What a backup holds and where it goes."""

    backup_type: str
    destinations: Mapping[str, Mapping[str, Any]] = field(repr=False)  # their settings, by kind
    encryption: str  # one of _ENCRYPTION_MODES; "": encrypted if the database is
    key: Key | None
    has_indexes: bool  # Whether a full backup includes the files of the indexes.
    notes: tuple[str, ...]  # a sentence for each setting that has no effect
    restored: Restored | None = None
    includes_secrets: bool = False  # Whether an unencrypted file has the passwords and keys of tasks.

    def omits_secrets(self, is_database_encrypted: bool) -> bool:
        """Return whether the passwords and keys of tasks are left out, because the file would reveal them unasked."""
        is_encrypted = self.key is not None or (is_database_encrypted and self.encryption != "None")
        return not (is_encrypted or self.includes_secrets)

    def place(self, kind: str) -> str:
        """Return a string that identifies a destination's location, so that a change of it can be noticed."""
        return " ".join(filter(None, (str(self.destinations[kind].get(name) or "") for name in _LOCATION_FIELDS)))


@dataclass(frozen=True, slots=True)
class Plan:
    """The parsed definition of an enabled backup task."""

    id: int
    name: str
    is_pinned: bool
    configuration: Configuration
    schedule: Schedule
    retention: Retention
    created_at: datetime


def configuration_of(given: Mapping[str, Any], *, needs_destination: bool = True) -> Configuration:
    """Check the configuration of a one-time backup, or of a task that is about to run, and return it parsed."""
    given = _with_defaults(given)
    destinations = {kind: given[f"{kind}Settings"] for kind in destination_kinds(given)}
    for kind, settings in destinations.items():
        if kind not in (LOCAL, S3):
            raise not_supported(f"{kind}Settings", f"backups to {kind}")
        if settings[SCRIPT]:
            raise not_supported(SCRIPT, "a script that computes the destination")
    if needs_destination and not destinations:
        raise InvalidArgument("a backup must have a destination: 'LocalSettings' with a 'FolderPath', or 'S3Settings'")
    if LOCAL in destinations and not (destinations[LOCAL]["FolderPath"] or "").strip():
        raise InvalidArgument("'LocalSettings' must have a 'FolderPath'")
    if S3 in destinations:
        Bucket(destinations[S3])
    encryption = given["BackupEncryptionSettings"] or {}
    key = Key(encryption["Key"]) if encryption.get("Key") else None
    snapshot = given["SnapshotSettings"] or {}
    has_indexes = given["BackupType"] == "Snapshot" and not snapshot.get("ExcludeIndexes")
    mode = encryption.get("EncryptionMode", "")
    restored_at = time_in(given, RESTORED_AT)
    restored = (
        Restored(restored_at, str(given.get(RESTORED_FROM)), bool(given.get("Disabled"))) if restored_at else None
    )
    notes = tuple(_notes(given, snapshot))
    includes_secrets = bool(given.get("IncludeSecrets"))
    return Configuration(given["BackupType"], destinations, mode, key, has_indexes, notes, restored, includes_secrets)


def plan_of(task: Mapping[str, Any]) -> Plan:
    """Parse the stored definition of a task. Raises InvalidArgument if it cannot run."""
    created_at = max(LONG_AGO, time_in(task, "CreatedAt") or LONG_AGO)
    return Plan(
        task["TaskId"], str(task["Name"]), bool(task.get("PinToMentorNode")), configuration_of(task), _schedule(task),
        _retention(_object(task, "RetentionPolicy")), created_at,
    )  # fmt: skip


def checked(given: dict[str, Any]) -> dict[str, Any]:
    """Validate a task and return it as it is stored. A disabled one may name any destination, or none."""
    task = dict.fromkeys(("MentorNode", "FullBackupFrequency", "IncrementalBackupFrequency")) | _with_defaults(given)
    _schedule(task)
    if not task.get("Disabled"):
        configuration_of(task)
    if policy := _object(task, "RetentionPolicy"):
        _retention(policy)
        age_ms = duration_ms(AGE, policy.get(AGE))
        policy |= {"Disabled": bool(policy.get("Disabled")), AGE: timespan_text(age_ms)}
    kinds = ", ".join(destination_kinds(task))
    name_suffix = f"to {kinds}" if kinds else "w/o destinations"
    name = task.get("Name") or f"{task['BackupType']} {name_suffix}"
    is_pinned = bool(task.get("PinToMentorNode"))
    return task | {"Name": name, "RetentionPolicy": policy or None, "PinToMentorNode": is_pinned}


def with_day_matching(task: Mapping[str, Any], earlier: Mapping[str, Any] | None) -> dict[str, Any]:
    """Set DAYS in a task whose cron schedule names both a day of the month and a day of the week.

    A new schedule needs "Both" to match, as in RavenDB. One that is unchanged from `earlier` keeps its meaning.
    """
    if task.get(DAYS) or not any(names_both_days(str(task.get(name) or "")) for name in _FREQUENCIES):
        return dict(task)
    is_repeated = earlier is not None and all(
        (earlier.get(name) or "") == (task.get(name) or "") for name in _FREQUENCIES
    )
    task = {**task, DAYS: (earlier.get(DAYS) or "Either") if earlier and is_repeated else "Both"}
    if not task.get("Disabled"):
        _schedule(task)  # Validate it again, since the two kinds of day may never coincide.
    return task


def destination_kinds(given: Mapping[str, Any]) -> list[str]:
    """Return the kinds of the destinations that are enabled."""
    settings_by_kind = ((kind, given.get(f"{kind}Settings")) for kind in _DESTINATIONS)
    return [
        kind for kind, settings in settings_by_kind if isinstance(settings, Mapping) and not settings.get("Disabled")
    ]


def shape(record: Mapping[str, Any], task: Mapping[str, Any]) -> dict[str, Any]:
    """Return the JSON fields that clients read of a backup task, in addition to those that all tasks have."""
    encryption = task.get("BackupEncryptionSettings")
    kinds = destination_kinds(task)
    mode = encryption.get("EncryptionMode") if isinstance(encryption, Mapping) else None
    shown_fields = ("RetentionPolicy", *_FREQUENCIES, "TimeZone")
    return {
        **{name: task.get(name) for name in shown_fields},
        "BackupType": task.get("BackupType") or "Backup",
        "BackupDestinations": kinds,
        "IsEncrypted": mode != "None" if mode else is_encrypted(record),
        "BackupUploadMode": "DirectUpload" if S3 in kinds else "Default",
        "HasCloudBackup": S3 in kinds,
        "IsServerWide": bool(task.get(ORIGIN)),
    }


def _with_defaults(configuration: Mapping[str, Any]) -> dict[str, Any]:
    """Return a configuration with the types of its settings checked, and their missing fields filled in."""
    completed = {
        **typed(dict(configuration), IncludeSecrets=SWITCH),
        "BackupType": _enum_name(configuration, "BackupType", ("Backup", "Snapshot")) or "Backup",
    }
    for kind, fields in _DESTINATIONS.items():
        settings = typed(_object(configuration, f"{kind}Settings"), FolderPath=TEXT, RemoteFolderName=TEXT)
        all_fields = dict.fromkeys((SCRIPT, *fields)) | settings | {"Disabled": bool(settings.get("Disabled"))}
        completed[f"{kind}Settings"] = all_fields if settings else None
    snapshot = typed(_object(configuration, "SnapshotSettings"), ExcludeIndexes=SWITCH)
    completed["SnapshotSettings"] = {"CompressionLevel": "Fastest", **snapshot} if snapshot else None
    completed["BackupEncryptionSettings"] = _encryption(_object(configuration, "BackupEncryptionSettings"))
    return completed


def _notes(configuration: Mapping[str, Any], snapshot: Mapping[str, Any]) -> Iterator[str]:
    """Yield a sentence for each setting that has no effect.

    They are not refused, because clients fill in some by themselves, and none changes what a backup holds.
    """
    for name, fixed_value in (("CompressionLevel", "Fastest"), ("CompressionAlgorithm", "Zstd")):
        if snapshot.get(name) not in (None, fixed_value):
            yield f"'{name}' of 'SnapshotSettings' has no effect: it is always {fixed_value}"
    if configuration.get("MaxReadOpsPerSecond"):
        yield "'MaxReadOpsPerSecond' has no effect"


def _encryption(settings: Mapping[str, Any]) -> dict[str, Any] | None:
    """Validate `BackupEncryptionSettings`, and return them as they are stored, or None if they say nothing."""
    key = Key(settings["Key"], "'Key' of 'BackupEncryptionSettings'").text() if settings.get("Key") else None
    mode = _enum_name(settings, "EncryptionMode", _ENCRYPTION_MODES) or ("UseProvidedKey" if key else "")
    if bool(key) != (mode == "UseProvidedKey"):
        raise InvalidArgument("'BackupEncryptionSettings' must have a 'Key' in the mode UseProvidedKey, and only then")
    return {"EncryptionMode": mode, "Key": key} if mode else None


def _schedule(task: Mapping[str, Any]) -> Schedule:
    fields = (*_FREQUENCIES, "TimeZone")
    task = typed(task, **dict.fromkeys(fields, TEXT))
    full, incremental, zone = ((task.get(name) or "").strip() for name in fields)
    matches_either_day = _enum_name(task, DAYS, ("Both", "Either")) != "Both"
    return Schedule(full, incremental, zone, matches_either_day)


def _retention(policy: Mapping[str, Any]) -> Retention:
    count = typed(policy, **{COUNT: NUMBER}).get(COUNT) or 0
    if count < 0:
        raise InvalidArgument(f"'{COUNT}' must not be negative, got {count}")
    age = timedelta(milliseconds=duration_ms(AGE, policy.get(AGE)))
    return Retention() if policy.get("Disabled") else Retention(age, count)


def time_in(given: Mapping[str, Any], name: str) -> datetime | None:
    """Return the timestamp in a field as UTC, or None if the field is missing or invalid."""
    try:
        return parse_timestamp(str(given.get(name))).replace(tzinfo=UTC)
    except ValueError:
        return None


def _object(parent: Mapping[str, Any], name: str) -> dict[str, Any]:
    """Return a copy of the JSON object in a field, which is empty if the field is missing or null."""
    if not isinstance(parent.get(name), dict | None):
        raise InvalidArgument(f"'{name}' must be an object, got {type(parent[name]).__name__}")
    return typed(parent.get(name) or {}, Disabled=SWITCH)


def _enum_name(parent: Mapping[str, Any], name: str, choices: tuple[str, ...]) -> str:
    """Return the name of a field's value in one of RavenDB's enumerations, or "" if the field is missing.

    A client may give the value by its name or by its number.
    """
    if parent.get(name) is None:
        return ""
    for number, choice in enumerate(choices):
        if to_lower(str(parent[name])) in (to_lower(choice), str(number)):
            return choice
    raise InvalidArgument(f"'{name}' must be one of {', '.join(choices)}, got {str(parent[name])[:40]!r}")


class Places:
    """Resolves backup destinations and checks that the settings allow them. Its methods access the disk."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings

    def destination(self, configuration: Configuration, kind: str) -> Destination:
        """Return the folder or bucket of one kind of destination. Raises InvalidArgument if it is not allowed."""
        allowed, destination_settings = self._settings.backup_destinations, configuration.destinations[kind]
        name = kind if kind == LOCAL else "AmazonS3"
        if name not in allowed.split(";"):
            raise InvalidArgument(f"backups to {name} are not allowed: Backup.AllowedDestinations is {allowed}")
        if kind == LOCAL:
            return Folder(self.folder(destination_settings["FolderPath"]))
        require_extra("cloud", "A bucket")
        return Bucket(destination_settings)

    def folder(self, text: str) -> Path:
        """Return the folder that a client names, with symbolic links resolved, if backups are allowed there.

        A relative path begins at Backup.LocalRootPath.
        """
        root, requested = self._settings.backup_root, Path(text.strip())
        if "\0" in text or "://" in text:
            raise InvalidArgument("'FolderPath' must be the path of a folder. For a bucket, use 'S3Settings'.")
        if root is None and not requested.is_absolute():
            raise InvalidArgument(
                f"the folder must be an absolute path unless Backup.LocalRootPath is set, got {text[:200]!r}"
            )
        path = resolve(requested if root is None else root / requested)
        if root is not None and not path.is_relative_to(resolve(root)):
            raise InvalidArgument(f"the folder {text[:200]!r} is outside Backup.LocalRootPath")
        if not self._settings.run_in_memory and is_within(path, resolve(self._settings.data_dir)):
            raise InvalidArgument(f"the folder {text[:200]!r} is in the data directory and would be lost with it")
        return path

    def is_own(self, configuration: Configuration, database: str) -> bool:
        """Whether a backup goes only to the folder that a database has below Backup.LocalRootPath."""
        root = self._settings.backup_root
        if root is None or list(configuration.destinations) != [LOCAL]:
            return False
        text = configuration.destinations[LOCAL]["FolderPath"]
        return ".." not in Path(text.strip()).parts and self.folder(text).is_relative_to(resolve(root) / database)
