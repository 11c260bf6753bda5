"""The host reports outcomes to callbacks. Operations that are not on the hot path await them instead."""

from __future__ import annotations

import asyncio
from typing import Generic, TypeVar

from pynori.errors import PynoriError

T = TypeVar("T")


class Outcome(Generic[T]):
    """A callback for one outcome at a time."""

    def __init__(self) -> None:
        self._outcomes: asyncio.Queue[T | PynoriError] = asyncio.Queue()

    def __call__(self, outcome: T | PynoriError) -> None:
        self._outcomes.put_nowait(outcome)

    async def next(self) -> T:
        """Raises: the error that the callback got."""
        outcome = await self._outcomes.get()
        if isinstance(outcome, PynoriError):
            raise outcome
        return outcome
