"""Shows the progress of long work on the standard error stream: a bar on a terminal, and otherwise a line now and then.

Both forms are called with a label, the amount that is done, and the whole amount if that is known. An amount that is
smaller than the last one begins a new pass.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from pynori import limits
from pynori.runtime.reporting.log import one_line
from pynori.runtime.time.clock import Clock, SystemClock

ShowProgress = Callable[[str, int, int | None], None]
BYTES = "B"


def shown_progress(unit: str = BYTES) -> AbstractContextManager[ShowProgress]:
    """Return a context that gives the form of progress which suits the standard error stream."""
    return ProgressBar(unit) if sys.stderr.isatty() else nullcontext(ProgressLines(SystemClock()))


class ProgressBar(AbstractContextManager["ProgressBar"]):
    """A bar for each pass. Nothing is drawn before the first call. `unit` is BYTES, or a word such as " documents"."""

    def __init__(self, unit: str) -> None:
        self._unit = unit
        self._bar: Any = None

    def __call__(self, label: str, done: int, total: int | None) -> None:
        if self._bar is None or done < self._bar.n:
            from tqdm import tqdm  # It takes long to import.

            self._close()
            is_bytes = self._unit == BYTES
            self._bar = tqdm(
                desc=label, total=total, initial=done, unit=self._unit, unit_scale=is_bytes, unit_divisor=limits.KIB
            )
        self._bar.set_description_str(label, refresh=False)
        self._bar.total = total
        self._bar.update(done - self._bar.n)

    def __exit__(self, *_: object) -> None:
        self._close()

    def _close(self) -> None:
        if self._bar is not None:
            self._bar.close()


class ProgressLines:
    """A line now and then, for a log file or a pipe."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._said_ms = self._pass_began_ms = clock.monotonic_ms()
        self._done = 0

    def __call__(self, label: str, done: int, total: int | None) -> None:
        now_ms = self._clock.monotonic_ms()
        if done < self._done:
            self._said_ms = self._pass_began_ms = now_ms
        self._done = done
        if now_ms - self._said_ms >= limits.IMPORT_PROGRESS_PERIOD_MS:
            self._said_ms = now_ms
            if total and done:
                left_s = (now_ms - self._pass_began_ms) / 1_000 * (total - done) / done
                label += f", {done / total:.0%}, {left_s:.0f} s left"
            print(one_line(label), file=sys.stderr, flush=True)
