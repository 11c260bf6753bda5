"""Gives the files that root has created in another user's folder to that user, who could not open them otherwise."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from pathlib import Path

from pynori.runtime.files.bound_folder import require_own_files
from pynori.runtime.files.folders import DATA_FILE


def return_to_owner(directory: Path) -> None:
    """Give root's files in a folder the owner of its data file, as far as the file system allows it."""
    if os.geteuid() != 0:
        return
    with suppress(OSError):
        owner = (directory / DATA_FILE).lstat()
        if owner.st_uid == 0:
            return
        require_own_files(directory)
        for _, folders, files, parent in os.fwalk(f"{directory}/."):
            for name in folders + files:
                with suppress(OSError):
                    _give(name, parent, owner)


def _give(name: str, parent: int, owner: os.stat_result) -> None:
    """Change the owner of one entry, unless it is a link, which may lead to any of root's files."""
    descriptor = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=parent)
    try:
        status = os.fstat(descriptor)
        if status.st_uid == 0 and (stat.S_ISDIR(status.st_mode) or status.st_nlink == 1):
            os.fchown(descriptor, owner.st_uid, owner.st_gid)
    finally:
        os.close(descriptor)
