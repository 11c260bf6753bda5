"""Lets a coroutine await a result that the host of the key-value shards delivers to a callback.

Only operations that are not on the hot path use this.
"""

from __future__ import annotations

import asyncio

from pynori.errors import PynoriError


class Outcome[T]:
    """A callback that queues the results or errors it gets, for `next` to await."""

    def __init__(self) -> None:
        self._outcomes: asyncio.Queue[T | PynoriError] = asyncio.Queue()

    def __call__(self, outcome: T | PynoriError) -> None:
        self._outcomes.put_nowait(outcome)

    async def next(self) -> T:
        """Wait for the next result and return it. If the callback got an error, raise that."""
        outcome = await self._outcomes.get()
        if isinstance(outcome, PynoriError):
            raise outcome
        return outcome
