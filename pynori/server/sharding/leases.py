"""Keeps something open on a shard for as long as its caller wants it, and is connected."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from typing import NoReturn


class Lease(AsyncIterator[NoReturn]):
    """An empty stream that releases something when it is closed or collected."""

    def __init__(self, release: Callable[[], None]) -> None:
        self._release = release
        self._loop = asyncio.get_running_loop()

    async def __anext__(self) -> NoReturn:
        raise StopAsyncIteration

    async def aclose(self) -> None:
        self._release()

    def __del__(self) -> None:
        """Release what is held for a caller that was cancelled before it got the lease."""
        with suppress(RuntimeError):  # the event loop has ended
            self._loop.call_soon_threadsafe(self._release)
