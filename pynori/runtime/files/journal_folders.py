"""Keeps the journals of an environment on another disk. ext/FORMAT.md has the layout. All functions block.

The link `journals` in the environment's folder leads to them, and the link `database` there leads back. The engine
refuses a folder to which the second link does not lead, so a copy never writes into the journals of its original.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from pathlib import Path
from typing import Final

from pynori.runtime.files.folders import JOURNALS, JOURNALS_OWNER, own_journals, sync_directory

_PATTERN: Final = "journal.*"


def journal_folder(folder: Path) -> Path:
    """Where the journals of the environment in `folder` are."""
    return folder / (folder / JOURNALS).readlink() if (folder / JOURNALS).is_symlink() else folder


def move_journals(folder: Path, root: Path | None, owner: Path | None = None) -> None:
    """Move the journals of a closed environment to a new folder in `root`; None: back to its own. Raises: OSError.

    owner: the path that the environment will have when it is opened. One change of the link decides the move, so a
    crash leaves the old place or the new one, and at worst unused files.
    """
    source, link = journal_folder(folder), folder / JOURNALS
    if root is None:
        if source != folder:
            _copy(source, folder)
            link.unlink()
            sync_directory(folder)
            shutil.rmtree(source)
        return
    owner = (owner or folder).resolve()
    target = Path(tempfile.mkdtemp(prefix=f"{owner.name[:50]}.", dir=root.resolve()))
    staged = link.with_suffix(".new")
    try:
        (target / JOURNALS_OWNER).symlink_to(owner)
        _copy(source, target)
        sync_directory(root)
        staged.unlink(missing_ok=True)
        staged.symlink_to(target)
    except OSError:
        shutil.rmtree(target, ignore_errors=True)
        raise
    is_own = own_journals(folder) is not None
    staged.rename(link)
    sync_directory(folder)
    if is_own:
        shutil.rmtree(source)
    _remove_journals(folder)


def _copy(source: Path, target: Path) -> None:
    _remove_journals(target)
    for journal in source.glob(_PATTERN):
        with open(shutil.copy(journal, target), "rb") as copy:
            os.fsync(copy.fileno())
    sync_directory(target)


def _remove_journals(folder: Path) -> None:
    for journal in list(folder.glob(_PATTERN)):
        journal.unlink()
