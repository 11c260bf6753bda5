"""Shows the progress of one migration, as a bar on the standard error stream or through a program's function."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from copy import copy
from typing import Any

from pynori.api.migrations.definitions import MigrationReport

ProgressOption = bool | Callable[[MigrationReport], object]


class Progress(ExitStack):
    """A context that ends the bar. Nothing is shown before the first step, so a caller that only waits is silent."""

    def __init__(self, option: ProgressOption) -> None:
        super().__init__()
        self._option = option
        self._bar: Any = None

    def show(self, report: MigrationReport) -> None:
        if callable(self._option):
            self._option(copy(report))
        elif self._option:
            self._draw(report)

    def _draw(self, report: MigrationReport) -> None:
        from tqdm import tqdm

        if self._bar is None:
            bar = tqdm(desc=report.name, total=report.total_count, initial=report.done_count, unit=" documents")
            self._bar = self.enter_context(bar)
        self._bar.total = report.total_count
        self._bar.update(report.done_count - self._bar.n)
