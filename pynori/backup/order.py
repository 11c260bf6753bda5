"""What somebody asks of a backup by hand, and of a restore."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from pynori.backup.destinations import Destination
from pynori.errors import InvalidArgument
from pynori.security.keys import Key


@dataclass(frozen=True, slots=True)
class BackupOrder:
    """It travels as JSON to the process that holds a folder."""

    place: str | dict[str, Any]  # the whole path of a folder, or the settings of a bucket
    incremental: bool = False
    snapshot: bool = False
    key: str = ""  # in base64; "": that of the database, if it has one
    in_the_clear: bool = False
    state_key: str = ""  # in base64, of the cluster's state of a stopped server with a master key


@dataclass(frozen=True, slots=True)
class RestoreOrder:
    """Raises: InvalidArgument."""

    backups: Destination
    last_file: str = ""  # "": the newest
    key: Key | None = None  # of the new database
    backup_key: Key | None = None  # None: the same
    in_the_clear: bool = False  # the new database is not encrypted, although its source was
    disable_tasks: bool = False
    skip_indexes: bool = False
    start_tasks: bool = False  # also those whose destination the original may still feed

    def __post_init__(self) -> None:
        if self.start_tasks and self.disable_tasks:
            raise InvalidArgument("a restore cannot both start and disable the ongoing tasks")
        if self.in_the_clear and self.key is not None:
            raise InvalidArgument("a database that is restored unencrypted takes no key. Give only the backup key.")
