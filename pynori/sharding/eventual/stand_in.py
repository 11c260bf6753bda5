"""The state of an instance that serves a shard in place of an earlier Member, and gives way when that one returns.

The *Members* of a shard are its up-to-date instances, and all nodes send requests to the first one that they can reach.
If that one fails, the next *stands in* for it.

A Member that returns fetches the writes that it has missed, in calls that are named *steps* (`catch_up.py`). With each
step it says whether it *defers*, that is, whether the stand-in should go on serving. If it does not, the stand-in
*gives way*: it refuses requests for a short time, because the nodes notice the return at different times, and the two
instances should not both take writes.

For example, a shard has the Members A and B. A restarts, and B serves meanwhile. If A has missed little, it fetches
that in one step, during which B already gives way. If it has missed much, A defers and B goes on serving, until a last
step that A begins without deferring.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from pynori import limits

IDLE_S: Final = 60.0  # after so long without a request, the next one is taken as the sign of a new failure
SERVING_S: Final = 10.0  # an instance counts as serving for this long after a request
RETURN_S: Final = limits.PEER_RETRY_MS_MAX / 1_000 + 0.5  # all nodes notice within this time that one is back


class StandIn:
    """What an instance knows of the Members before it. Belongs to its event loop, and uses that loop's clock."""

    def __init__(self, next_step_s_max: float) -> None:
        """`next_step_s_max` is the longest time between two steps of a Member that is catching up."""
        self._next_step_s_max = next_step_s_max
        self._loop = asyncio.get_running_loop()
        self._deferring_until: dict[str, float] = {}  # by the node of an earlier Member
        self._last_request_at = -math.inf  # when it last got a request
        self._reachable_nodes: list[str] | None = None  # of the earlier Members, at that time
        self._gives_way_until = -math.inf

    def note_request(self, reachable_nodes: list[str]) -> bool:
        """Record a request, and return whether it is the first since a new failure of an earlier Member.

        `reachable_nodes` has the earlier Members that can be reached now.
        """
        now = self._loop.time()
        is_new = reachable_nodes != self._reachable_nodes or now - self._last_request_at > IDLE_S
        self._reachable_nodes = reachable_nodes
        self._last_request_at = now
        return is_new

    @property
    def gives_way(self) -> bool:
        """Whether an earlier Member has returned, which some nodes may have yet to notice."""
        return self._loop.time() < self._gives_way_until

    @property
    def deferring_nodes(self) -> list[str]:
        """The nodes of the earlier Members that defer to this instance."""
        return [node for node, until in self._deferring_until.items() if until > self._loop.time()]

    @contextmanager
    def step_of(self, node: str, defers: bool) -> Iterator[None]:
        """Enclose the serving of one catch-up step for the earlier Member on `node`.

        If that Member does not defer and this instance has served recently, this instance gives way during the step and
        for RETURN_S after it. The nodes that still send requests here then have to wait, and go to that Member.
        """
        now = self._loop.time()
        gives_way = not defers and now - self._last_request_at < SERVING_S
        self._deferring_until[node] = now + self._next_step_s_max if defers else -math.inf
        self._gives_way_until = now + self._next_step_s_max if gives_way else -math.inf
        try:
            yield
        finally:
            if gives_way:
                self._gives_way_until = self._loop.time() + RETURN_S
            if not defers:
                self._reachable_nodes = None
