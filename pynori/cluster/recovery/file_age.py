"""The one verdict on whether the files of a store are old.

A store gathers the evidence that its last run has left, which is the mark in its folder and its high-water mark. Once
its files are open, it knows their position, and `assess_files` gives the verdict. DESIGN.md says what each of the three
stores does with each value.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path

from pynori.cluster.recovery.folder_marks import FolderMark, Origin, read_mark
from pynori.cluster.recovery.high_water import HighWater


class FileAge(Enum):
    """What a starting node knows about the files of one store."""

    CURRENT = auto()  # They are the files of the last run.
    UNWITNESSED = auto()  # They look current, but there is no high-water mark to confirm it, as in a new container.
    REBOOTED = auto()  # The machine has booted, perhaps from a snapshot of its disk.
    OLD = auto()  # They were copied, or are behind the high-water mark.


@dataclass(frozen=True, slots=True)
class Evidence:
    """What the last run of a store has left behind."""

    mark: FolderMark
    high_water: int | None  # the position that it noted last; None if there is no note

    def proves_rollback(self, position: int) -> bool:
        """Return whether the last run had come further than files that are at this position."""
        return self.high_water is not None and self.high_water > position


def gather_evidence(folder: Path, owner: str) -> Evidence:
    """Read the mark of a folder and the high-water mark of its owner. Call it before renewing either. Blocks."""
    return Evidence(read_mark(folder), HighWater(folder, owner).read())


def assess_files(evidence: Evidence, position: int) -> FileAge:
    """Return the age of files that are open and at this position."""
    if evidence.proves_rollback(position):
        return FileAge.OLD
    return assess_closed_files(evidence)


def assess_closed_files(evidence: Evidence) -> FileAge:
    """Return the age of files whose position is not known yet. Opening them may still show that they are OLD."""
    if evidence.mark.origin is Origin.COPIED:
        return FileAge.OLD
    if evidence.mark.origin is Origin.REBOOTED:
        return FileAge.REBOOTED
    if evidence.high_water is None:
        return FileAge.UNWITNESSED
    return FileAge.CURRENT
