"""Renames the folders that an earlier version has given to databases of another spelling.

Where the file system ignores case, versions up to 0.3.0 let `shop` take over the kept folder of a deleted `Shop`. This
step runs once, at the first start there. Later, the same signs mean that a database has lost its folder, and that
its name leads into another's.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from pynori.runtime.files import filesystem
from pynori.runtime.files.folder_names import find_folder, fold, is_plain_name_usable
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.reporting import log
from pynori.upgrade.steps import Work

_DONE: Final = "respelled"  # an empty file in the data directory


class DatabaseFolders(NamedTuple):
    """The folder `Databases`, and the databases that should have files in it."""

    directory: Path
    names: Sequence[str]


def find_misspelled_folders(folders: DatabaseFolders) -> Work | None:
    directory = folders.directory
    if filesystem.exists(directory.with_name(_DONE)):
        return None
    ignores_case = filesystem.exists(directory.with_name(directory.name.swapcase()))
    return Work("give each folder the spelling of its database") if ignores_case or _misspelled(folders) else None


def respell_folders(folders: DatabaseFolders) -> None:
    directory = folders.directory
    for name in _misspelled(folders):
        # Some file systems ignore a rename that changes only the case. After a crash, the alternate folder serves.
        alternate = (directory / name).rename(find_folder(directory, name))
        if is_plain_name_usable(name):
            alternate.rename(directory / name)
        sync_directory(directory)
        log.info("databases", f"the folder of {name} was spelled otherwise, and has been renamed", db=name)
    directory.with_name(_DONE).touch(0o600)
    sync_directory(directory.parent)


def _misspelled(folders: DatabaseFolders) -> list[str]:
    claim_counts = Counter(map(fold, folders.names))  # A folder into which two names lead stays as it is.
    single_names = (name for name in folders.names if claim_counts[fold(name)] == 1)
    return [name for name in single_names if _has_only_another_spelling(folders.directory, name)]


def _has_only_another_spelling(directory: Path, name: str) -> bool:
    folder = find_folder(directory, name)
    return folder.name != name and not filesystem.exists(folder) and filesystem.exists(directory / name)
