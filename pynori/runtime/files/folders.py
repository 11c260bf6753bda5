"""Syncs folders, and removes them so that a crash never leaves a half-deleted folder that looks complete.

Before its files are deleted, a folder is renamed to a *mark*, a name that begins with `.deleted-`. Some file systems
cannot rename it, for example a container's if the folder is part of the image. The mark is then a symbolic link to the
folder, and says that it is being removed. Code that finds either kind of mark after a crash passes it to
`finish_removal`.
"""

from __future__ import annotations

import errno
import os
import re
import shutil
from itertools import count
from pathlib import Path
from typing import Final

from pynori.runtime.files import filesystem
from pynori.runtime.files.folder_names import resolve
from pynori.runtime.system.host import sync_file

DELETED: Final = ".deleted-"
PUT_ASIDE: Final = re.compile(r".+\.[0-9a-f]{8}\.old")  # the name of an instance's folder that a server has kept
JOURNALS, JOURNALS_OWNER = "journals", "database"  # the links of `journal_folders.py`
CONFIGURATION = "configuration.json"  # in the folder of an embedded database: see `embed/configuration.py`
DEFINITIONS = "indexes.json"  # there too: see `embed/definitions.py`
RULES_FILE = "rules.json"  # in the folder of a server's database: see `parts/rules_file.py`
DATA_FILE: Final = "data.pynori"
# Pynori removes only what has one of its own names, since users put files beside those of a database.
JOURNAL_FILE: Final = re.compile(r"journal\.[0-9a-f]{16}")
ENVIRONMENT_FILE: Final = re.compile(rf"(data|seals)\.pynori|{JOURNAL_FILE.pattern}|journal\.restoring")
_TEMPORARY = re.compile(r"\.(compacting|copying|creating|deleted|making|purging|renewing|restoring|snapshot)-")
_HEADER_OFFSETS = (0, 65_536)
_HEADER_SIZE_BYTES = 512


class OneMemberWarning(UserWarning):
    """The folder that was opened is one member of a strong database."""


def read_headers(descriptor: int) -> list[bytes]:
    """Return both copies of a data file's header, without validating them (ext/FORMAT.md)."""
    return [os.pread(descriptor, _HEADER_SIZE_BYTES, offset) for offset in _HEADER_OFFSETS]


def sync_directory(directory: Path) -> None:
    """Make a folder's entries durable. Without this, a power cut can lose a new file although its data was synced."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        sync_file(descriptor)
    finally:
        os.close(descriptor)


def remove_folder(folder: Path) -> None:
    """Remove a folder with its contents, and its journals on another disk. A missing folder is ignored. Blocks."""
    if not filesystem.exists(folder):
        return
    journals = own_journals(folder)
    marks = (folder.with_name(f"{DELETED}{folder.name}.{number}") for number in count())
    mark = next(each for each in marks if not os.path.lexists(each))
    if filesystem.is_symlink(folder) or not _renamed(folder, mark):
        mark.symlink_to(folder.name)
    sync_directory(folder.parent)
    finish_removal(mark)
    if journals is not None:
        shutil.rmtree(journals, ignore_errors=True)


def own_journals(folder: Path) -> Path | None:
    """Return the folder on another disk that holds the journals of the environment in `folder`, or None.

    The result is also None if `folder` is a copy, whose link still leads to the journals of its original.
    """
    link = folder / JOURNALS
    return link.resolve() if filesystem.is_symlink(link) and resolve(link / JOURNALS_OWNER) == resolve(folder) else None


def _renamed(folder: Path, name: Path) -> bool:
    """Rename a folder. Return False if the file system refuses that as a move between devices."""
    try:
        folder.rename(name)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        return False
    return True


def leftovers(directory: Path) -> list[Path]:
    """Return what a crash may have left in a directory: temporary folders, and links that mark a removal."""
    named = [path for path in filesystem.glob(directory, ".*") if _TEMPORARY.match(path.name)]
    hidden = [path for path in named if filesystem.is_dir(path) or filesystem.is_symlink(path)]
    return [each for each in hidden if each.name.startswith(DELETED) or not filesystem.is_symlink(each)]


def finish_removal(mark: Path) -> None:
    """Delete the folder that `remove_folder` has renamed to `mark`, or to which the link `mark` points."""
    if not filesystem.is_symlink(mark):
        shutil.rmtree(mark)
        return
    folder = mark.parent / mark.readlink().name
    if filesystem.exists(folder):
        shutil.rmtree(folder.resolve())  # The user may have moved the folder, and left a link in its place.
    if filesystem.is_symlink(folder):
        folder.unlink()
    sync_directory(folder.parent)
    mark.unlink()
