"""Where this node's settings let backups lie. They are asked when a task is defined, and again for each backup."""

from __future__ import annotations

import os
from pathlib import Path

from pynori.backup.destinations import Bucket, Destination, Folder
from pynori.config import Settings
from pynori.errors import InvalidArgument
from pynori.runtime.extras import require_extra
from pynori.server.backups.definition import LOCAL, Configuration


class Places:
    """The methods look at the disk, and raise BadRequest for a place that is not allowed."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings

    def destination(self, configuration: Configuration, kind: str) -> Destination:
        allowed, given = self._settings.backup_destinations, configuration.destinations[kind]
        name = kind if kind == LOCAL else "AmazonS3"
        if name not in allowed.split(";"):
            raise InvalidArgument(f"Backups to {name} are not allowed: Backup.AllowedDestinations is {allowed}")
        if kind == LOCAL:
            return Folder(self.folder(given["FolderPath"]))
        require_extra("cloud", "A bucket")
        return Bucket(given)

    def folder(self, text: str) -> Path:
        """The folder that a client names, without links. A relative path begins at Backup.LocalRootPath."""
        root, given = self._settings.backup_root, Path(text.strip())
        if "\0" in text or "://" in text:
            raise InvalidArgument("'FolderPath' must be the path of a folder; a bucket goes into 'S3Settings'")
        if root is None and not given.is_absolute():
            raise InvalidArgument(f"The folder {text[:200]!r} needs an absolute path: Backup.LocalRootPath is not set")
        path = _real(given if root is None else root / given)
        if root is not None and not path.is_relative_to(_real(root)):
            raise InvalidArgument(f"The folder {text[:200]!r} lies outside of Backup.LocalRootPath")
        if not self._settings.run_in_memory and path.is_relative_to(_real(self._settings.data_dir)):
            raise InvalidArgument(f"The folder {text[:200]!r} lies in the data directory, and would be lost with it")
        return path

    def is_own(self, configuration: Configuration, database: str) -> bool:
        """Whether a backup goes only to the folder that a database has below Backup.LocalRootPath."""
        root = self._settings.backup_root
        if root is None or list(configuration.destinations) != [LOCAL]:
            return False
        text = configuration.destinations[LOCAL]["FolderPath"]
        return ".." not in Path(text.strip()).parts and self.folder(text).is_relative_to(_real(root) / database)


def _real(path: Path) -> Path:
    return Path(os.path.realpath(path))
