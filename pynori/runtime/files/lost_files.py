"""Asks the engine whether a folder still has the files that this process has opened in it."""

from __future__ import annotations

from pathlib import Path

from pynori_core.storage import check_open_files

from pynori.runtime.files import filesystem


def has_lost_files(folder: Path) -> bool:
    """Return whether the open files in a folder were deleted, truncated, replaced or moved away. Blocks."""
    return not filesystem.exists(folder) or any(is_lost for _, _, is_lost in check_open_files(folder))
