"""A lock as one key: it is taken by a put that needs the key to be absent, and kept by renewing the key's TTL.

The holder counts its time from before it has sent a put, and the shard from when it applies that put. So the holder
knows of the loss no later than anybody else can take the lock, unless it is suspended. The fencing token covers that.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from pynori_core.rpc import now

from pynori import limits
from pynori.errors import (
    HistoryGone,
    InvalidArgument,
    LockLost,
    PreconditionFailed,
    PynoriError,
    RequestTimeout,
    Unavailable,
)
from pynori.kv.retries import Attempts
from pynori.kv.routing import Router
from pynori.kv.streams import AsyncWatch
from pynori.kv.values import ttl_ms
from pynori.rpc import messages, methods

RENEWALS_PER_TTL = 3
# A shard that is restored on another cluster takes the Unix time in seconds as its term, and its indexes begin again.
RESTORED_TERM_MIN = 1_000_000_000
TOKENS_PER_RESTORED_TERM = 1_000_000  # more than a shard writes in a second; tokens stay exact in JSON


def fencing_token(term: int, index: int) -> int:
    """Return a number that rises with the versions of a key, also from a cluster to one that was restored from it."""
    return index if term < RESTORED_TERM_MIN else term * TOKENS_PER_RESTORED_TERM + index


class AsyncLock:
    """A lock that is renewed in the background while it is held. It is not reentrant.

    Attributes:
        token: The fencing token: higher than that of every earlier holder of this lock. 0 before it is acquired.
    """

    def __init__(self, router: Router, key: bytes, ttl_s: float, timeout_s: float | None, owner: bytes) -> None:
        self.token = 0
        self._router = router
        self._key = key
        self._ttl_s = ttl_s
        self._timeout_s = timeout_s
        self._owner = owner
        self._version = messages.Version()
        self._held_until = 0.0
        self._is_in_use = False
        self._renewal: asyncio.Task[None] | None = None
        self._released = asyncio.Event()

    @property
    def held(self) -> bool:
        """Whether the lock is certainly still held."""
        return now() < self._held_until

    async def __aenter__(self) -> AsyncLock:
        if not await self.acquire(self._timeout_s):
            raise RequestTimeout(f"the lock {self._name} was not free within {self._timeout_s:g} s")
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        try:
            await self.release()
        except LockLost:
            if error is None:
                raise

    async def acquire(self, timeout: float | None = None) -> bool:
        """Wait for the lock, for at most `timeout` seconds if that is given. Returns whether it is held."""
        if self._is_in_use:
            raise InvalidArgument(f"the lock {self._name} is already in use. Each holder needs its own lock object.")
        self._is_in_use = True
        try:
            deadline = None if timeout is None else now() + timeout
            while not await self._take():
                if deadline is not None and now() >= deadline:
                    return False
                await self._until_free(self._ttl_s if deadline is None else min(deadline - now(), self._ttl_s))
            self._released = asyncio.Event()
            self._renewal = asyncio.create_task(self._renew())
            return True
        finally:
            self._is_in_use = self._renewal is not None

    async def release(self) -> None:
        """Give the lock up. If no node confirms that, it expires. Raises: LockLost, if it had been lost before."""
        renewal, was_held = self._renewal, self.held
        if renewal is None:
            raise InvalidArgument(f"the lock {self._name} is not held")
        self._released.set()
        try:
            await asyncio.shield(renewal)  # the version is known only after a renewal in flight
            request = messages.DeleteRequest(self._key, self._router.idempotency_key(), self._version)
            attempts = Attempts(min(self._router.timeout_s, self._ttl_s), is_write=True)
            self._held_until = 0.0
            await self._router.call(methods.DELETE, request, self._key, attempts)
        except PreconditionFailed:
            was_held = False
        except (Unavailable, RequestTimeout):
            pass
        finally:
            self._renewal, self._is_in_use, self._held_until = None, False, 0.0
        if not was_held:
            raise LockLost(f"the lock {self._name} was lost before its release, so another holder may have had it")

    @property
    def _name(self) -> str:
        return repr(self._key.decode("utf-8", "backslashreplace")[:100])

    async def _take(self) -> bool:
        try:
            await self._put(messages.Version(), self._router.timeout_s)
            token = fencing_token(self._version.term, self._version.index)
            if self._held_until - now() < self._ttl_s / 2:  # retries have used up much of its time
                await self._put(self._version, self._router.timeout_s)
        except PreconditionFailed:
            self._held_until = 0.0
            return False
        self.token = token
        return True

    async def _put(self, condition: messages.Version, timeout_s: float) -> None:
        router, sent_at = self._router, now()
        request = messages.PutRequest(self._key, self._owner, ttl_ms(self._ttl_s), router.idempotency_key(), condition)
        response = await router.call(methods.PUT, request, self._key, Attempts(timeout_s, is_write=True))
        self._version, self._held_until = response.version or messages.Version(), sent_at + self._ttl_s

    async def _until_free(self, timeout_s: float) -> None:
        with suppress(TimeoutError, HistoryGone):
            async with asyncio.timeout(timeout_s), AsyncWatch(self._router, messages.WatchRequest(self._key)) as watch:
                attempts = Attempts(self._router.timeout_s, is_write=False)
                found = await self._router.call(methods.GET, messages.GetRequest(self._key), self._key, attempts)
                if found.version is not None:
                    async for event in watch:
                        if event.value is None:
                            return

    async def _renew(self) -> None:
        while not self._released.is_set():
            try:
                async with asyncio.timeout(self._held_until - now() - self._ttl_s * (1 - 1 / RENEWALS_PER_TTL)):
                    await self._released.wait()
            except TimeoutError:
                try:
                    await self._put(self._version, min(self._ttl_s, limits.RPC_CLIENT_TIMEOUT_MS_MAX / 1_000))
                except PynoriError:
                    self._held_until = 0.0
                    return
