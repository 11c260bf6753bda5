"""Labels the folder of a database with the group that it was last served for, since a name may be used again.

A node that starts on an old directory has missed deletions. A folder of the right name may then hold the documents of
a deleted database. The label is the name of an empty file, so it is whole or missing. All functions block.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import sync_directory

_PREFIX: Final = "owner."


def is_owner(folder: Path, group_id: str) -> bool:
    return filesystem.exists(_label(folder, group_id))


def has_other_owner(folder: Path, group_id: str) -> bool:
    """Return whether a folder was served for another group. One without a label counts as this group's."""
    return bool(_find_other_labels(folder, group_id))


def set_owner(folder: Path, group_id: str) -> None:
    """Give a folder to a group. Raises OSError if it would keep the label of another."""
    if other_labels := _find_other_labels(folder, group_id):
        for label in other_labels:
            label.unlink()
        sync_directory(folder)
    with suppress(OSError):  # A database on a full disk must open, and gets its label the next time.
        _label(folder, group_id).touch(0o600, exist_ok=False)


def _label(folder: Path, group_id: str) -> Path:
    return folder / f"{_PREFIX}{group_id.encode().hex()}"


def _find_other_labels(folder: Path, group_id: str) -> list[Path]:
    return [label for label in filesystem.glob(folder, f"{_PREFIX}*") if label != _label(folder, group_id)]
