"""Notices that the writer of a member neither stores the agreed commits nor offers its own, as when its disk hangs.

This affects only progress. The member first *lags*, and gives up the lead. It has *stalled* if it then still writes
nothing, and ends the requests that wait for it, so that their clients can turn to another member. One timer serves all
requests, and runs only while commits or batches are unwritten.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from enum import IntEnum
from typing import Any, Final

from pynori.documents.admission import WriteAdmission
from pynori.documents.database import barrier_batch
from pynori.errors import PynoriError
from pynori.strong.follower import Follower

_LOOK_S: Final = 0.25
_LAG_LOOKS: Final = 8  # for which an agreed commit may stay unwritten, or a batch unoffered
_STALL_LOOKS: Final = 12  # without any write, once another member has stored more
_LARGE_COMMIT_FACTOR: Final = 20  # A commit in parts, or a long batch, may take that much longer.


class Pace(IntEnum):
    CURRENT = 0
    LAGGING = 1
    STALLED = 2


class StallWatch:
    """`on_change` gets each new pace. After `timeout_s`, a writer has stalled even if no other member is ahead."""

    def __init__(
        self, follower: Follower, admission: WriteAdmission, timeout_s: float, on_change: Callable[[Pace], None]
    ) -> None:
        self.pace = Pace.CURRENT
        self.best_position = 0  # the highest that a member has reported
        self.deciding: asyncio.Future[None] | None = None  # ends with the verdict on the latest offer
        self._follower = follower
        self._admission = admission
        self._timeout_looks = round(timeout_s / _LOOK_S)
        self._on_change = on_change
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._known_numbers: deque[int] = deque(maxlen=_LAG_LOOKS)  # at the latest looks
        self._position = 0  # at the last look
        self._idle_looks = 0  # since the position has changed. A pause of the process adds none.
        self._seen: tuple[object, ...] = ()  # what showed the writer's progress at the last look
        self._silent_looks = 0  # since a writer that has batches has shown any
        self._probe: asyncio.Future[Any] | None = None  # a batch behind the abandoned ones
        self._is_closed = False

    def start(self) -> None:
        """Watch the writer until it has all commits that are known to be agreed, and has no batches."""
        if self._timer is None and not self._is_closed:
            self._timer = self._loop.call_later(_LOOK_S, self._look)

    def close(self) -> None:
        self._is_closed = True
        if self._timer is not None:
            self._timer.cancel()
        self._set_pace(Pace.CURRENT)

    def _look(self) -> None:
        self._timer = None
        follower = self._follower
        position = follower.known_number
        with suppress(PynoriError):  # Files that have failed, or need a copy, refuse requests by themselves.
            if not follower.needs_copy and follower.write_failure is None:
                position = follower.position
        pace = max(self._pace_of_commits(position), self._pace_of_batches(position))
        self._set_pace(pace)
        if position < follower.known_number or self._seen:
            self.start()

    def _pace_of_batches(self, position: int) -> Pace:
        """Judge the batches that the writer has yet to offer. The wait for a verdict has a timeout of its own."""
        if self._probe is not None and self._probe.done():
            self._probe.exception()  # Any outcome shows that the writer runs.
            self._probe = None
        oldest = self._probe or self._admission.oldest_gated_write
        seen = () if oldest is None else (oldest, position, self.deciding)
        is_deciding = self.deciding is not None and not self.deciding.done()
        self._silent_looks = self._silent_looks + 1 if seen and seen == self._seen and not is_deciding else 0
        self._seen = seen
        if self._probe is not None:
            return Pace.STALLED
        factor = _LARGE_COMMIT_FACTOR if self._admission.has_long_write else 1
        if self._silent_looks < self._timeout_looks * factor:
            return Pace.LAGGING if self._silent_looks >= _LAG_LOOKS * factor else Pace.CURRENT
        with suppress(PynoriError):  # A writer that takes no batch refuses requests by itself.
            self._probe = self._admission.submit_past_fence(barrier_batch())
        return Pace.STALLED

    def _pace_of_commits(self, position: int) -> Pace:
        follower = self._follower
        if position >= follower.known_number:
            self._known_numbers.clear()
            self._idle_looks = 0
            return Pace.CURRENT
        is_idle = position == self._position and follower.last_queued > position
        self._idle_looks = self._idle_looks + 1 if is_idle else 0
        self._position = position
        self._known_numbers.append(follower.known_number)
        patience = _STALL_LOOKS if self.best_position > position else self._timeout_looks
        if follower.last_large_number > position or self._admission.has_long_write:
            patience *= _LARGE_COMMIT_FACTOR
        if self._idle_looks >= patience:
            return Pace.STALLED
        is_lagging = len(self._known_numbers) == _LAG_LOOKS and self._known_numbers[0] > position
        return Pace.LAGGING if is_lagging else Pace.CURRENT

    def _set_pace(self, pace: Pace) -> None:
        if pace is not self.pace:
            self.pace = pace
            self._on_change(pace)
