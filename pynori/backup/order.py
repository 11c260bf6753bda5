"""The options of a backup that a user requests by hand, and those of a restore."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from pynori.backup.destinations import Destination
from pynori.errors import InvalidArgument
from pynori.security.keys import Key

ONLY_ON_SERVERS = "which only a server has"  # ends the description of what a restore into a folder leaves out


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
    without_state: bool = False  # Leave out what a stopped server keeps in that state.
    include_secrets: bool = False  # Write the passwords and keys of tasks, even if the file is not encrypted.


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
    replication_factor: int | None = None  # If None, three, or as many as the original had if that is more.
    consistency: str | None = None  # "Strong" or "Eventual". If None, what the original names, or else the default.
    allow_partial: bool = False  # Restore into a folder, although only a server can store some of the data.
    # The backup has the latest state of its database, so that generated ids go on as they are.
    is_copy: bool = False

    def __post_init__(self) -> None:
        if self.replication_factor is not None and self.replication_factor < 1:
            raise InvalidArgument(f"the replication factor must be 1 or more, got {self.replication_factor}")
        if self.consistency not in (None, "Strong", "Eventual"):
            raise InvalidArgument(f"the consistency must be Strong or Eventual, got {str(self.consistency)[:40]!r}")
        if self.start_tasks and self.disable_tasks:
            raise InvalidArgument("a restore cannot both start and disable the ongoing tasks")
        if self.in_the_clear and self.key is not None:
            raise InvalidArgument("a database that is restored unencrypted takes no key. Give only the backup key.")
