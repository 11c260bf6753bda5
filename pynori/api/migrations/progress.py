"""Shows the progress of one migration, as a bar on the standard error stream or through a program's function."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from copy import copy

from pynori.api.migrations.definitions import MigrationReport
from pynori.runtime.reporting.progress import ProgressBar

ProgressOption = bool | Callable[[MigrationReport], object]


class Progress(ExitStack):
    """A context that ends the bar. Nothing is shown before the first step, so a caller that only waits is silent."""

    def __init__(self, option: ProgressOption) -> None:
        super().__init__()
        self._option = option
        self._bar = self.enter_context(ProgressBar(" documents"))

    def show(self, report: MigrationReport) -> None:
        if callable(self._option):
            self._option(copy(report))
        elif self._option:
            self._bar(report.name, report.done_count, report.total_count)
