"""Ends the waits of saves when the node shuts down.

A client that gets no response sends its request to the next node, and a write that was stored is then applied twice. So
a stopping node responds to every write that it has begun, with a status after which no client repeats it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable

from pynori.errors import TimeoutExpired


class StoredWaits:
    """Tracks saves that are committed and still wait for replicas or indexes. It belongs to one event loop."""

    def __init__(self) -> None:
        self._timeouts: set[asyncio.Timeout] = set()
        self._has_ended = False

    async def run(self, wait: Awaitable[object], awaited: str, is_needed: bool) -> None:
        """Await `wait`, but stop waiting when the node shuts down.

        In that case raise TimeoutExpired if `is_needed`. `awaited` says, for the message, who had to receive the save.
        """
        timeout = asyncio.timeout(0 if self._has_ended else None)
        try:
            async with timeout:
                self._timeouts.add(timeout)
                await wait
        except TimeoutError:
            if not timeout.expired():
                raise
            if is_needed:
                raise TimeoutExpired(
                    f"the save is stored, but the node is stopping and could not verify that {awaited} have it. "
                    "Do not repeat it."
                ) from None
        finally:
            self._timeouts.discard(timeout)

    def end(self) -> None:
        """End all waits, also those that begin later."""
        if not self._has_ended:
            self._has_ended = True
            for timeout in self._timeouts:
                timeout.reschedule(asyncio.get_running_loop().time())
