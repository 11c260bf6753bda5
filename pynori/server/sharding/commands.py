"""The input stream of a long-running call to a shard, through which the caller sends commands during the call."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any


class Commands(AsyncIterator[Any]):
    """An endless stream of commands. The queue needs no limit, since its owner waits for each command's response."""

    def __init__(self) -> None:
        self._queue: asyncio.Queue[Any] = asyncio.Queue()

    def add(self, command: Any) -> None:
        self._queue.put_nowait(command)

    async def __anext__(self) -> Any:
        return await self._queue.get()
