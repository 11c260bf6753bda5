"""Decides when an ETL script retries the documents that wait for others, such as a child that lacks its parent."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final

from pynori_core.documents import key_of

from pynori import limits
from pynori.runtime.time.backoff import Backoff
from pynori.runtime.time.clock import Clock
from pynori.server.tasks.etl.pipeline import Failure

RETRY_PAUSE_MS_MIN: Final = 250
RETRY_TIME_SHARE_MAX: Final = 0.1  # of a script's time, however many documents wait


class RetrySchedule:
    """Tells when the waiting documents are tried again. The pause doubles for as long as the same ones wait."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._keys: set[bytes] = set()
        self._backoff = Backoff(RETRY_PAUSE_MS_MIN, limits.ETL_RETRY_MS_MAX)
        self._due_ms = math.inf
        self._earliest_ms = -math.inf

    def note(self, failures: Sequence[Failure]) -> None:
        """Take note of the list of failed documents. If other ones wait now, the pause starts again at its minimum."""
        keys = {key_of(failure.document_id) for failure in failures if failure.is_waiting}
        if keys != self._keys:
            self._keys = keys
            self._backoff.reset()
            pause_ms = self._backoff.next_ms()
            self._due_ms = min(self._due_ms, self._clock.monotonic_ms() + pause_ms) if keys else math.inf

    def left_ms(self) -> float:
        """Return the time until the next attempt, which is infinite if no document waits."""
        return max(0, max(self._due_ms, self._earliest_ms) - self._clock.monotonic_ms())

    def attempted(self, began_ms: float) -> None:
        """Schedule the next attempt, after one that began at this time and has just ended."""
        now_ms = self._clock.monotonic_ms()
        self._due_ms = now_ms + self._backoff.next_ms()
        self._earliest_ms = began_ms + (now_ms - began_ms) / RETRY_TIME_SHARE_MAX
