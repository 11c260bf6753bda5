"""Keeps a lock or a lease alive by renewing it in the background, RENEWALS_PER_TTL times in each TTL.

The client counts the TTL from just before it sends a renewal, while the shard counts it from when it applies that
renewal, which is later. So the client considers the lock lost no later than anyone else, unless it is suspended.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from pynori_core.rpc import now

from pynori import limits
from pynori.errors import PynoriError, RequestTimeout, Unavailable
from pynori.kv.routing import Router

RENEWALS_PER_TTL = 3


class Renewal:
    """Calls `renew` with a timeout in seconds, from now until `stop` or until that fails for good."""

    def __init__(
        self, router: Router, renew: Callable[[float], Awaitable[object]], ttl_s: float, renewed_at: float
    ) -> None:
        self._renew = renew
        self._ttl_s = ttl_s
        self._held_until = renewed_at + ttl_s
        self._stopped = asyncio.Event()
        self._task = router.start_renewal(self._run())

    @property
    def is_held(self) -> bool:
        return now() < self._held_until

    async def stop(self) -> None:
        """Return when no renewal is in flight any more. From then on, nothing counts as held."""
        self._stopped.set()
        try:
            await asyncio.wait([self._task])
        finally:
            self._held_until = 0.0

    async def _run(self) -> None:
        while not await self._is_stopped_in_time():
            sent_at = now()
            try:
                await self._renew(min(self._ttl_s, limits.RPC_CLIENT_TIMEOUT_MS_MAX / 1_000))
            except PynoriError as error:
                if not (isinstance(error, Unavailable | RequestTimeout) and self.is_held):
                    self._held_until = 0.0
                    return
                await asyncio.sleep(limits.RPC_CLIENT_RETRY_MS_MAX / 1_000)
            else:
                self._held_until = sent_at + self._ttl_s

    async def _is_stopped_in_time(self) -> bool:
        """Wait until the next renewal is due, and return whether `stop` has come first."""
        try:
            async with asyncio.timeout(self._held_until - now() - self._ttl_s * (1 - 1 / RENEWALS_PER_TTL)):
                await self._stopped.wait()
        except TimeoutError:
            return False
        return True
