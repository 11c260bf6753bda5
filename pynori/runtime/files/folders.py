"""Folders on disk: made durable, and removed so that no half of one is ever taken for a whole one.

A folder is removed under another name, which begins with `.deleted-`. Where the file system cannot rename it, as a
container's does with a folder of its image, a link of such a name says that the folder is being removed. Whoever finds
either after a crash finishes it with `finish_removal`.
"""

from __future__ import annotations

import errno
import os
import shutil
from itertools import count
from pathlib import Path
from typing import Final

DELETED: Final = ".deleted-"
JOURNALS, JOURNALS_OWNER = "journals", "database"  # the links of `journal_folders.py`


def sync_directory(directory: Path) -> None:
    """Make the names of a folder's files durable: a file that has lost its name in a power cut is a lost file."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def remove_folder(folder: Path) -> None:
    """Remove a folder with all that it holds; one that is absent is no error. Blocks."""
    if not folder.exists():
        return
    journals = own_journals(folder)
    marks = (folder.with_name(f"{DELETED}{folder.name}.{number}") for number in count())
    mark = next(each for each in marks if not os.path.lexists(each))
    if folder.is_symlink() or not _renamed(folder, mark):
        mark.symlink_to(folder.name)
    sync_directory(folder.parent)
    finish_removal(mark)
    if journals is not None:
        shutil.rmtree(journals, ignore_errors=True)


def own_journals(folder: Path) -> Path | None:
    """The folder on another disk that has an environment's journals, unless they are those of its original."""
    link = folder / JOURNALS
    return link.resolve() if link.is_symlink() and (link / JOURNALS_OWNER).resolve() == folder.resolve() else None


def _renamed(folder: Path, name: Path) -> bool:
    try:
        folder.rename(name)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        return False
    return True


def leftovers(directory: Path) -> list[Path]:
    """The hidden folders below a directory, and the links that stand for one: a crash may have left them behind."""
    hidden = [each for each in directory.glob(".*") if each.is_dir() or each.is_symlink()]
    return [each for each in hidden if each.name.startswith(DELETED) or not each.is_symlink()]


def finish_removal(mark: Path) -> None:
    """Remove what `remove_folder` has given this name, or what it points at."""
    if not mark.is_symlink():
        shutil.rmtree(mark)
        return
    folder = mark.parent / mark.readlink().name
    if folder.exists():
        shutil.rmtree(folder.resolve())  # its owner may have put it elsewhere, and a link in its place
    if folder.is_symlink():
        folder.unlink()
    sync_directory(folder.parent)
    mark.unlink()
