"""The steps that run when a server starts. Those of each database are in `upgrade/documents.py`."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from pynori.upgrade.server.directory_format import find_old_format, raise_format
from pynori.upgrade.server.folder_names import DatabaseFolders, find_misspelled_folders, respell_folders
from pynori.upgrade.steps import Step

# As soon as the data directory is locked, before any of its files are opened.
DIRECTORY_STEPS: Final[tuple[Step[Path], ...]] = (Step("directory", find_old_format, raise_format),)

# When the cluster's state is open, before any database is.
FOLDER_STEPS: Final[tuple[Step[DatabaseFolders], ...]] = (
    Step("folder-names", find_misspelled_folders, respell_folders),
)
