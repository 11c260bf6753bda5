"""Linearizable reads of the cluster's state, by Raft's ReadIndex. All waiting reads share one *question* to the leader.

The leader confirms with a majority that it still leads, and responds with its commit index. A read may go on as soon as
this node has applied that index. A read that arrives while a question is in flight needs a new question, since the
response may be older than the read. A question that gets no response in time is asked again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from pynori.errors import Overloaded
from pynori.limits import READ_BARRIERS_MAX


class ReadBarriers:
    """The reads of one node that wait for the leader's commit index. It belongs to one event loop."""

    __slots__ = ("_ask", "_asked", "_asked_at", "_context", "_number", "_prefix", "_waiting")

    def __init__(self, prefix: bytes, ask: Callable[[bytes], None]) -> None:
        """`ask` sends the leader a question with a *context*, its id. `prefix` must be unique to this process."""
        self._prefix = prefix
        self._ask = ask
        self._number = 0
        self._waiting: list[asyncio.Future[int]] = []  # not asked for yet
        self._asked: list[asyncio.Future[int]] = []  # waiting for the question that is in flight
        self._asked_at = 0.0
        self._context = b""

    def add(self, future: asyncio.Future[int]) -> None:
        """Queue a read, whose `future` will get the index that must be applied. Raises: Overloaded."""
        if len(self._waiting) >= READ_BARRIERS_MAX:
            raise Overloaded(
                f"{READ_BARRIERS_MAX} reads are already waiting for the leader (READ_BARRIERS_MAX). Try again."
            )
        self._waiting.append(future)

    def ask(self, now: float, again_after_s: float) -> None:
        """Ask one question for all waiting reads, unless the last one is in flight and younger than `again_after_s`."""
        if self._asked and now - self._asked_at < again_after_s:
            return
        self._asked = [future for future in (*self._asked, *self._waiting) if not future.done()]
        self._waiting.clear()
        if self._asked:
            self._number += 1
            self._context = self._prefix + self._number.to_bytes(8, "big")
            self._asked_at = now
            self._ask(self._context)

    def answered(self, context: bytes, index: int) -> None:
        """Complete the reads of a question with the leader's index. A response to an earlier question is ignored."""
        if context != self._context:
            return
        answered = self._asked
        self._asked = []
        for future in answered:
            if not future.done():
                future.set_result(index)

    def fail(self, error: Exception) -> None:
        """Fail all waiting reads."""
        failed = [*self._asked, *self._waiting]
        self._asked, self._waiting = [], []
        for future in failed:
            if not future.done():
                future.set_exception(error)

    @property
    def has_any(self) -> bool:
        return bool(self._asked or self._waiting)
