"""Asks what is on a disk, and raises OSError if the disk cannot tell.

The methods of `Path` with the same names report any failure as a missing file. One I/O error could then make a caller
delete journals that it has not copied, or open a database without its rules. `tests/test_style.py` makes the package
use these functions.
"""

from __future__ import annotations

import errno
import os
import stat
from fnmatch import fnmatchcase
from pathlib import Path

_LEADS_NOWHERE = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


def exists(path: Path, *, follow_symlinks: bool = True) -> bool:
    return _mode(path, follow_symlinks) != 0


def is_dir(path: Path) -> bool:
    return stat.S_ISDIR(_mode(path))


def is_file(path: Path) -> bool:
    return stat.S_ISREG(_mode(path))


def is_symlink(path: Path) -> bool:
    return stat.S_ISLNK(_mode(path, follow_symlinks=False))


def glob(directory: Path, pattern: str) -> list[Path]:
    """Return the paths below a directory that match a pattern. `**/` stands for any number of folders, but no links.

    Folders that are missing or closed to this user, such as `lost+found`, count as empty.
    """
    first, _, rest = pattern.partition("/")
    entries = _list_entries(directory)
    if first == "**":
        folders = [directory / entry.name for entry in entries if entry.is_dir(follow_symlinks=False)]
        return glob(directory, rest) + [path for folder in folders for path in glob(folder, pattern)]
    matches = [directory / entry.name for entry in entries if fnmatchcase(entry.name, first)]
    if not rest:
        return matches
    return [path for folder in matches for path in glob(folder, rest)]


def _list_entries(directory: Path) -> list[os.DirEntry[str]]:
    try:
        with os.scandir(directory) as entries:
            return list(entries)
    except OSError as error:
        if error.errno in _LEADS_NOWHERE or isinstance(error, PermissionError):
            return []
        raise


def _mode(path: Path, follow_symlinks: bool = True) -> int:
    """Return the type and the permissions of a file, or 0 if there is none."""
    try:
        return os.stat(path, follow_symlinks=follow_symlinks).st_mode
    except ValueError:  # No file can have such a name.
        return 0
    except OSError as error:
        if error.errno in _LEADS_NOWHERE:
            return 0
        raise
