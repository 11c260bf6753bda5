"""Indexes whose terms have an earlier format. Each is rebuilt, and serves queries until its replacement has caught up.

This step runs in the background, by the same means as the change of a definition (`indexes/indexes.py`). The old files
are removed last, so a rebuild that was interrupted continues at the next start. `indexes/FORMAT.md` lists the formats.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from pynori.indexes.folders import BESIDE, FORMAT, Owner
from pynori.indexes.progress import IndexProgress
from pynori.runtime.files import filesystem
from pynori.upgrade.steps import Work

REBUILD_STEP: Final = "index"
_FORMAT_WITH_FLAGGED_OUTPUT: Final = 3
_PROGRESS_WITH_MISSING_DOCUMENTS: Final = 2


def is_outdated(owner: Owner) -> bool:
    """Whether the index has to be rebuilt."""
    return owner.format < FORMAT


def wrote_unflagged_output(owner: Owner) -> bool:
    """Whether the output documents of the index may lack the flag FromIndex."""
    return owner.format < _FORMAT_WITH_FLAGGED_OUTPUT


def find_rebuild(owner: Owner, folder: Path) -> Work | None:
    """Return the work for the index in a folder. Its replacement needs about as much room as it has."""
    if not is_outdated(owner):
        return None
    folders = [folder, *(folder.with_name(folder.name + suffix) for suffix in BESIDE)]
    files = [file for path in folders for file in filesystem.glob(path, "*") if not filesystem.is_dir(file)]
    summary = f"rebuild the index '{owner.name}' from format {owner.format} to {FORMAT}"
    return Work(summary, sum(file.stat().st_size for file in files))


def needs_reset(owner: Owner, progress: IndexProgress) -> bool:
    """Whether a static index counts as incomplete, because it has had errors and has not recorded their documents."""
    is_automatic = owner.definition["Type"].startswith("Auto")
    is_old_record = progress.version < _PROGRESS_WITH_MISSING_DOCUMENTS
    return is_old_record and progress.has_unaccounted_errors and not is_automatic and not is_outdated(owner)
