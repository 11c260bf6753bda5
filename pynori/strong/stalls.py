"""Notices that the writer of a member does not store the agreed commits, as when its disk hangs.

This affects only progress. The member first *lags*, and gives up the lead. It has *stalled* if it then still writes
nothing, and ends the requests that wait for it, so that their clients can turn to another member. One timer serves all
requests, and runs only while commits are unwritten.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from enum import IntEnum
from typing import Final

from pynori.errors import PynoriError
from pynori.strong.follower import Follower

_LOOK_S: Final = 0.25
_LAG_LOOKS: Final = 8  # for which an agreed commit may stay unwritten
_STALL_LOOKS: Final = 12  # without any write, once another member has stored more
_LARGE_COMMIT_FACTOR: Final = 20  # A commit in parts may take that much longer.


class Pace(IntEnum):
    CURRENT = 0
    LAGGING = 1
    STALLED = 2


class StallWatch:
    """`on_change` gets each new pace. After `timeout_s`, a writer has stalled even if no other member is ahead."""

    def __init__(self, follower: Follower, timeout_s: float, on_change: Callable[[Pace], None]) -> None:
        self.pace = Pace.CURRENT
        self.best_position = 0  # the highest that a member has reported
        self._follower = follower
        self._timeout_looks = round(timeout_s / _LOOK_S)
        self._on_change = on_change
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._known_numbers: deque[int] = deque(maxlen=_LAG_LOOKS)  # at the latest looks
        self._position = 0  # at the last look
        self._idle_looks = 0  # since the position has changed. A pause of the process adds none.

    def start(self) -> None:
        """Watch the writer until it has all commits that are known to be agreed."""
        if self._timer is None:
            self._timer = self._loop.call_later(_LOOK_S, self._look)

    def close(self) -> None:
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
        if position >= follower.known_number:
            self._known_numbers.clear()
            self._idle_looks = 0
            self._set_pace(Pace.CURRENT)
            return
        is_idle = position == self._position and follower.last_queued > position
        self._idle_looks = self._idle_looks + 1 if is_idle else 0
        self._position = position
        self._known_numbers.append(follower.known_number)
        self._set_pace(self._pace_at(position))
        self.start()

    def _pace_at(self, position: int) -> Pace:
        patience = _STALL_LOOKS if self.best_position > position else self._timeout_looks
        if self._follower.last_large_number > position:
            patience *= _LARGE_COMMIT_FACTOR
        if self._idle_looks >= patience:
            return Pace.STALLED
        is_lagging = len(self._known_numbers) == _LAG_LOOKS and self._known_numbers[0] > position
        return Pace.LAGGING if is_lagging else Pace.CURRENT

    def _set_pace(self, pace: Pace) -> None:
        if pace is not self.pace:
            self.pace = pace
            self._on_change(pace)
