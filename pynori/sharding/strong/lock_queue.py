"""Lets the writes that wait for a shard's locks go on in the order of their arrival.

A write enters the queue when a lock has refused it. A batch that wants a lock itself also enters it if an earlier
waiter needs one of its documents, and goes on only after that one. So only the batches that came before a waiter can
take its documents. A waiter holds no lock in this shard and waits only for earlier ones, which adds no deadlock.

The order affects only progress, since the writer enforces the locks. Each member has a queue of its own.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property

from pynori.documents.locks import Lock


class Waiter:
    """One write. Its documents are listed only if it meets another one."""

    def __init__(self, list_documents: Callable[[], Lock]) -> None:
        self._list_documents = list_documents

    @cached_property
    def documents(self) -> Lock:
        return self._list_documents()


class LockQueue:
    """Belongs to the database's event loop."""

    def __init__(self) -> None:
        self._waiters: dict[Waiter, asyncio.Event] = {}  # in their order. Each event is set when its waiter leaves.

    def is_in_way_of(self, waiter: Waiter) -> bool:
        """Return whether a write that has not entered the queue shares a document with one that has."""
        return any(earlier.documents.overlaps(waiter.documents) for earlier in self._waiters)

    def enter(self, waiter: Waiter) -> None:
        """Add a write at the end, unless it has a place."""
        self._waiters.setdefault(waiter, asyncio.Event())

    async def wait_for_turn(self, waiter: Waiter, deadline: float) -> None:
        """Enter, and return when the earlier waiters for the same documents have left, or else at the deadline."""
        ends = [end for earlier, end in self._waiters.items() if earlier.documents.overlaps(waiter.documents)]
        self.enter(waiter)
        with suppress(TimeoutError):
            async with asyncio.timeout_at(deadline):
                for end in reversed(ends):  # If all waited for the first, each end would wake them all.
                    await end.wait()

    def leave(self, waiter: Waiter) -> None:
        if (end := self._waiters.pop(waiter, None)) is not None:
            end.set()
