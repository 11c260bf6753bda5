"""The options of a backup that a user requests by hand, and those of a restore."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from pynori.backup.destinations import Destination
from pynori.errors import InvalidArgument
from pynori.security.keys import Key


@dataclass(frozen=True, slots=True)
class BackupOrder:
    """The options of one backup. They are sent as JSON to the process that has the database's folder open."""

    place: str | dict[str, Any]  # The absolute path of a folder, or the settings of a bucket.
    incremental: bool = False
    snapshot: bool = False
    key: str = ""  # The backup's key in base64. If "", the database's key is used, if it has one.
    in_the_clear: bool = False
    # The key of the cluster's state in base64, for the files of a stopped server that has a master key.
    state_key: str = ""


@dataclass(frozen=True, slots=True)
class RestoreOrder:
    """The options of one restore. The constructor raises InvalidArgument if they contradict each other."""

    backups: Destination
    last_file: str = ""  # The last file to restore, or "" for the newest.
    key: Key | None = None  # The key of the new database.
    backup_key: Key | None = None  # The key of the backup files. If None, `key` is used.
    in_the_clear: bool = False  # the new database is not encrypted, although its source was
    disable_tasks: bool = False
    skip_indexes: bool = False
    start_tasks: bool = False  # Also start the tasks whose destinations the original may still write to.

    def __post_init__(self) -> None:
        if self.start_tasks and self.disable_tasks:
            raise InvalidArgument("a restore cannot both start and disable the ongoing tasks")
        if self.in_the_clear and self.key is not None:
            raise InvalidArgument("a database that is restored unencrypted takes no key. Give only the backup key.")
