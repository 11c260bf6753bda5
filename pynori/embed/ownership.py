"""Gives the files that root has created in another user's folder to that user, who could not open them otherwise."""

from __future__ import annotations

import os
import re
import stat
from contextlib import suppress
from pathlib import Path

from pynori.runtime.files.bound_folder import require_own_files
from pynori.runtime.files.folders import DATA_FILE

# The paths that Pynori creates within a folder. Root may keep other files there, such as a key or a backup.
_OWN_PATH = (
    r"lock|(data|seals)\.pynori|journal\.[^/]+"
    r"|(indexes|configuration|embedding|queries)\.(json|new)"
    r"|Indexes(/.+)?|joined(/\d+)?"
)


def return_to_owner(directory: Path) -> None:
    """Give a database's files that belong to root the owner of its data file, as far as the file system allows it."""
    if os.geteuid() != 0:
        return
    with suppress(OSError):
        owner = (directory / DATA_FILE).lstat()
        if owner.st_uid == 0:
            return
        require_own_files(directory)
        for path, folders, files, parent in os.fwalk(f"{directory}/."):
            inner = Path(path).relative_to(directory)
            names = [name for name in folders + files if re.fullmatch(_OWN_PATH, str(inner / name))]
            folders[:] = [name for name in folders if name in names]
            for name in names:
                with suppress(OSError):
                    _give(name, parent, owner)


def _give(name: str, parent: int, owner: os.stat_result) -> None:
    """Change the owner of one entry, unless it is a link, which may lead to any of root's files."""
    descriptor = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=parent)
    try:
        # The links are counted by name, since the owner may have removed a hard link after it was opened.
        status = os.lstat(name, dir_fd=parent)
        is_plain = stat.S_ISDIR(status.st_mode) or (stat.S_ISREG(status.st_mode) and status.st_nlink == 1)
        if status.st_uid == 0 and is_plain and os.path.samestat(status, os.fstat(descriptor)):
            os.fchown(descriptor, owner.st_uid, owner.st_gid)
    finally:
        os.close(descriptor)
