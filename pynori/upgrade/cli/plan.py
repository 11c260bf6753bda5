"""The result of a survey: the steps that some files need, and what stands in their way."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from pynori.runtime.reporting.sizes import format_size
from pynori.runtime.system.host import disk_usage
from pynori.upgrade.steps import Work


class PlannedStep(NamedTuple):
    name: str  # of the step
    folder: Path
    work: Work


class Room(NamedTuple):
    """What the steps need on one file system."""

    folder: Path  # one that lies on it
    needed_bytes: int
    free_bytes: int

    def describe(self) -> str:
        needed, free = format_size(self.needed_bytes), format_size(self.free_bytes)
        return f"about {needed} on the disk of {self.folder}, which has {free} free"


@dataclass(slots=True)
class Plan:
    path: Path
    is_data_directory: bool  # Otherwise it is the folder of an embedded database.
    is_in_use: bool
    steps: list[PlannedStep] = field(default_factory=list)
    advice: list[str] = field(default_factory=list)  # what to do first, or to know
    problems: list[str] = field(default_factory=list)  # what will fail unless it is put right
    unread: dict[Path, str] = field(default_factory=dict)  # why the survey knows nothing of a folder
    without_key: list[Path] = field(default_factory=list)  # those of `unread` whose key was not given

    def rooms(self) -> list[Room]:
        """Return the need of each file system, beginning with that of `path`."""
        folders = {self.path.stat().st_dev: self.path}
        needed_bytes: defaultdict[int, int] = defaultdict(int)
        for step in self.steps:
            device = step.folder.stat().st_dev
            folders.setdefault(device, step.folder)
            needed_bytes[device] += step.work.room_bytes
        return [Room(folder, needed_bytes[device], disk_usage(folder).free) for device, folder in folders.items()]
