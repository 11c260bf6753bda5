"""Keeps the journals of an environment (a folder of the engine's files) on another disk. All functions block.

The link `journals` in the environment's folder leads to the journals' folder, and the link `database` there leads back.
The engine refuses an environment to which the second link does not lead, so a copy never writes into the journals of
its original. ext/FORMAT.md has the layout.
"""

from __future__ import annotations

import shutil
import tempfile
from pathlib import Path

from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import ENVIRONMENT_FILE, JOURNALS, JOURNALS_OWNER, own_journals, sync_directory
from pynori.runtime.system.host import sync_file


def journal_folder(folder: Path) -> Path:
    """Return the folder that holds the journals of the environment in `folder`."""
    return folder / (folder / JOURNALS).readlink() if filesystem.is_symlink(folder / JOURNALS) else folder


def journals_in(folder: Path) -> list[Path]:
    return [path for path in filesystem.glob(folder, "journal.*") if ENVIRONMENT_FILE.fullmatch(path.name)]


def move_journals(folder: Path, root: Path | None, owner: Path | None = None) -> None:
    """Move the journals of a closed environment to a new folder in `root`, or back to `folder` if `root` is None.

    `owner` is the path that the environment will have when it is opened, if that is not `folder`. The move takes effect
    with one change of the link, so after a crash the journals are complete in the old place or in the new one. At
    worst, unused files are left behind.

    Raises: OSError.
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
    for journal in journals_in(source):
        with open(shutil.copy(journal, target), "rb") as copy:
            sync_file(copy.fileno())
    sync_directory(target)


def _remove_journals(folder: Path) -> None:
    for journal in journals_in(folder):
        journal.unlink()
