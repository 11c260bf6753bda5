"""Limits the combined rate of an instance's links, so that an idle link leaves its share to a busy one."""

from __future__ import annotations

import asyncio
from collections.abc import Container


class Throttle:
    """The budget of the links that have the same rate limit. Belongs to one event loop."""

    def __init__(self) -> None:
        self._spent_until: dict[int, float] = {}  # by the rate, in the time of the event loop

    def keep_only(self, rates: Container[int]) -> None:
        """Forget what the links with any other rate have sent, so that it does not delay a later copy."""
        self._spent_until = {rate: until for rate, until in self._spent_until.items() if rate in rates}

    async def pay(self, size_bytes: int, bytes_per_second: int) -> None:
        """Sleep for as long as these bytes take at the given rate, after those that other links have sent before."""
        now = asyncio.get_running_loop().time()
        until = max(now, self._spent_until.get(bytes_per_second, now)) + size_bytes / bytes_per_second
        self._spent_until[bytes_per_second] = until
        await asyncio.sleep(until - now)
