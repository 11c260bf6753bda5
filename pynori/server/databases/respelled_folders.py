"""Renames the folders that an earlier version has given to databases of another spelling.

Where the file system ignores case, versions up to 0.3.0 let `shop` take over the kept folder of a deleted `Shop`. This
migration runs once, at the first start there. Later, the same signs mean that a database has lost its folder, and that
its name leads into another's.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from pynori.runtime.files import filesystem
from pynori.runtime.files.folder_names import find_folder, fold, is_plain_name_usable
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.reporting import log

_DONE: Final = "respelled"  # an empty file in the data directory


def respell_folders(directory: Path, names: Sequence[str]) -> None:
    """Give each database's folder the spelling of its name, unless that was done before. Blocks. Raises OSError.

    `directory` is the folder `Databases`, and `names` are the databases that should have files in it.
    """
    marker = directory.with_name(_DONE)
    if filesystem.exists(marker):
        return
    claim_counts = Counter(map(fold, names))  # A folder into which two names lead stays as it is.
    misspelled = [
        name for name in names if claim_counts[fold(name)] == 1 and _has_only_another_spelling(directory, name)
    ]
    for name in misspelled:
        # Some file systems ignore a rename that changes only the case. After a crash, the alternate folder serves.
        alternate = (directory / name).rename(find_folder(directory, name))
        if is_plain_name_usable(name):
            alternate.rename(directory / name)
        sync_directory(directory)
        log.info("databases", f"the folder of {name} was spelled otherwise, and has been renamed", db=name)
    if misspelled or filesystem.exists(directory.with_name(directory.name.swapcase())):
        marker.touch(0o600)
        sync_directory(marker.parent)


def _has_only_another_spelling(directory: Path, name: str) -> bool:
    folder = find_folder(directory, name)
    return folder.name != name and not filesystem.exists(folder) and filesystem.exists(directory / name)
