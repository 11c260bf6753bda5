"""The input of a call that lasts: the commands that its caller gives while it reads the call's events."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any


class Commands(AsyncIterator[Any]):
    """An endless stream. Its owner bounds it, by waiting for the event that follows each command."""

    def __init__(self) -> None:
        self._queue: asyncio.Queue[Any] = asyncio.Queue()

    def add(self, command: Any) -> None:
        self._queue.put_nowait(command)

    async def __anext__(self) -> Any:
        return await self._queue.get()
