"""Tracks which shards have ever been written to, so that reads need not start Raft groups for the others.

The first write to a shard has the cluster record its *founders*, the shard's first voters. A shard without founders has
no keys. But this node's copy of the cluster's state may be behind, and lack founders that exist. Before a linearizable
read treats a shard as empty, it therefore waits until the node has caught up with the cluster's state. All reads that
have arrived by then share one such wait.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from pynori import limits
from pynori.errors import Overloaded, PynoriError, RequestTimeout
from pynori.keyvalue.node import Node

Then = Callable[[PynoriError | None], object]


class _Waiter(NamedTuple):
    deadline: float
    then: Then


class UsedShards:
    def __init__(self, node: Node) -> None:
        self._node = node
        self.numbers: list[int] = []  # in rising order
        # Calls back once the placement has everything that the cluster had agreed on before the call.
        self.catch_up: Callable[[Then], object] = lambda then: then(None)
        self._waiting: list[_Waiter] = []  # for the next wait, since they arrived after the running one began
        self._running: list[_Waiter] | None = None
        self._failure: PynoriError | None = None  # of the last wait
        self._closed: PynoriError | None = None
        self.update()

    def __contains__(self, shard: int) -> bool:
        return bool(self._node.placement.founders[shard])

    def among(self, shards: range) -> Sequence[int]:
        """Return the used shards among one shard or all."""
        if len(shards) > 1:
            return self.numbers
        return shards if shards[0] in self else ()

    def update(self) -> list[int]:
        """Read the placement again, and return the shards that were not used before."""
        earlier = set(self.numbers)
        self.numbers = [shard for shard, founders in enumerate(self._node.placement.founders) if founders]
        return [shard for shard in self.numbers if shard not in earlier]

    @property
    def is_busy(self) -> bool:
        return bool(self._waiting or self._running)

    def confirm(self, shards: range, then: Then, timeout_s: float, is_stale: bool = False) -> None:
        """Call `then` once it is certain that every shard in `shards` that counts as unused was empty just now.

        `then` gets None, or an error. A stale read does not wait.
        """
        if self._closed is not None or is_stale or len(self.among(shards)) == len(shards):
            then(self._closed)
        elif len(self._waiting) >= limits.SHARD_CALLS_MAX:
            then(Overloaded("too many key-value calls are waiting on this node. Try again later."))
        else:
            self._waiting.append(_Waiter(self._node.loop.time() + timeout_s, then))
            if self._failure is None:
                self._begin()

    def tick(self, now: float) -> None:
        """Fail the reads whose time is over, and try again after a failure."""
        for waiters in (self._waiting, self._running or []):
            late = [waiter for waiter in waiters if waiter.deadline <= now]
            if late:
                waiters[:] = [waiter for waiter in waiters if waiter.deadline > now]
                self._tell(late, self._failure or RequestTimeout("the cluster's leader did not respond in time"))
        if self._running is None:
            if not self._waiting:
                self._failure = None
            self._begin()

    def close(self, error: PynoriError) -> None:
        self._closed = error
        self._tell([*self._waiting, *(self._running or ())], error)
        self._waiting = []
        self._running = []

    def _begin(self) -> None:
        """Start one wait for all reads that have arrived, unless one is running."""
        if self._waiting and self._running is None:
            self._running, self._waiting = self._waiting, []
            self.catch_up(self._caught_up)

    def _caught_up(self, failure: PynoriError | None) -> None:
        """Let the reads of the finished wait go on. After a failure, they wait for the next tick's attempt."""
        waiters = self._running or []
        self._running = None
        self._failure = failure
        if failure is not None:
            self._waiting += waiters
            return
        self._tell(waiters, None)
        self._begin()

    def _tell(self, waiters: list[_Waiter], error: PynoriError | None) -> None:
        for waiter in waiters:  # each in a step of its own, so that one which raises does not stop the others
            self._node.loop.call_soon(partial(waiter.then, error))
