"""Takes, renews and releases a lock through the queue of its shard. An object serves for a single acquisition."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from math import inf
from typing import NamedTuple

from pynori_core.rpc import now

from pynori.errors import LockLost, PynoriError
from pynori.kv.renewal import RENEWALS_PER_TTL
from pynori.kv.retries import Attempts
from pynori.kv.routing import Router
from pynori.kv.values import ttl_ms
from pynori.rpc import messages, methods
from pynori.rpc.channel import ClientStream
from pynori.rpc.messages import LockRequest, LockResponse
from pynori.rpc.status import RpcError
from pynori.runtime.system.rand import SystemRand

_LEAVE_S = 1.0  # for which a waiter that has failed or was cancelled tries to give up its place
_PAUSE_S = 0.1  # before a waiter whose call has broken asks again


class Claim(NamedTuple):
    """The lock that a client asks for: its key, the value to store there, and its TTL."""

    namespace: str
    key: bytes
    value: bytes
    ttl_s: float


class Grant(NamedTuple):
    token: int
    renewed_at: float  # the lock is held for at least its TTL from then


class QueuedLock:
    """Waits for a lock in the queue of its shard.

    A waiter repeats its request after each third of the TTL. That keeps its place in the queue, or renews the lock if
    it has been granted meanwhile.
    """

    def __init__(self, router: Router, claim: Claim) -> None:
        self._router = router
        self._claim = claim
        self._routing_key = claim.namespace.encode("ascii") or claim.key
        self._holder = SystemRand().below(2**63 - 1) + 1
        # Whether it holds one of `Router.lock_slots`, which limit the calls that waiters keep open.
        self._has_slot = False

    async def take(self, deadline: float | None) -> Grant | None:
        """Wait for the lock until the deadline."""
        may_wait = deadline is None or now() < deadline
        grant = None
        leave_s = _LEAVE_S  # how long to try to leave the queue if the lock is not granted; 0: not at all
        try:
            grant = await self._wait(inf if deadline is None else deadline, may_wait)
            leave_s = min(self._router.timeout_s, self._claim.ttl_s) if may_wait else 0
        finally:
            if self._has_slot:
                self._router.lock_slots.release()
            if grant is None and leave_s:
                with suppress(PynoriError):  # the place then expires
                    await self.release(leave_s)
        return grant

    async def _wait(self, deadline: float, may_wait: bool) -> Grant | None:
        """Ask for the lock again and again, until it is granted or the deadline has passed."""
        ttl_s = self._claim.ttl_s
        while True:
            sent_at = now()
            stream, response = await self._ask(self._router.timeout_s, wait=may_wait)
            with stream:
                token = response.token
                if not token and may_wait:
                    token = await self._await_turn(stream, min(deadline, sent_at + ttl_s / RENEWALS_PER_TTL))
            if token and now() - sent_at < ttl_s / 2:
                return Grant(token, sent_at)
            if token:  # retries have used up much of its time
                sent_at = now()
                with suppress(LockLost):
                    await self.renew(self._router.timeout_s)
                    return Grant(token, sent_at)
            if now() >= deadline:
                return None

    async def _await_turn(self, stream: ClientStream[LockRequest, LockResponse], until: float) -> int:
        """Return the token if the waiter's turn comes in time, and 0 if it must ask again."""
        slots = self._router.lock_slots
        with suppress(TimeoutError):
            async with asyncio.timeout(until - now()):
                if not self._has_slot:
                    must_wait = slots.locked()
                    if must_wait:
                        stream.close()
                    self._has_slot = await slots.acquire()
                    if must_wait:
                        return 0
                with suppress(RpcError):
                    if (response := await stream.receive()) is not None:
                        return response.token
                await asyncio.sleep(_PAUSE_S)
        return 0

    async def renew(self, timeout_s: float) -> None:
        stream, _ = await self._ask(timeout_s, renew=True)
        stream.close()

    async def _ask(
        self, timeout_s: float, wait: bool = False, renew: bool = False
    ) -> tuple[ClientStream[LockRequest, LockResponse], LockResponse]:
        """Send a lock request, and return its stream and first response. A grant may follow on the stream."""
        namespace, key, value, ttl_s = self._claim
        await self._router.start()
        idempotency_key = self._router.idempotency_key()
        request = LockRequest(namespace, key, self._holder, value, ttl_ms(ttl_s), wait, renew, idempotency_key)
        return await self._router.open(methods.LOCK, request, self._routing_key, Attempts(timeout_s, is_write=False))

    async def release(self, timeout_s: float) -> bool:
        """Give up the lock or the place in its queue, and return whether the lock was held."""
        claim = self._claim
        request = messages.UnlockRequest(claim.namespace, claim.key, self._holder, self._router.idempotency_key())
        attempts = Attempts(timeout_s, is_write=True)
        return (await self._router.call(methods.UNLOCK, request, self._routing_key, attempts)).held
