"""A lock for asyncio. `queued_lock.py` has the calls that take, renew and release it."""

from __future__ import annotations

from contextlib import suppress

from pynori_core.rpc import now

from pynori.errors import InvalidArgument, LockLost, RequestTimeout, Unavailable
from pynori.kv.queued_lock import Claim, QueuedLock
from pynori.kv.renewal import RENEWALS_PER_TTL, Renewal
from pynori.kv.routing import Router
from pynori.rpc.names import RESTORED_TERM_MIN, TOKENS_PER_RESTORED_TERM, fencing_token

__all__ = ["RENEWALS_PER_TTL", "RESTORED_TERM_MIN", "TOKENS_PER_RESTORED_TERM", "AsyncLock", "fencing_token"]


class AsyncLock:
    """A lock that is renewed in the background while it is held. It is not reentrant.

    Attributes:
        token: The fencing token: higher than that of every earlier holder of this lock. 0 before it is acquired.
        key: The key under which the lock is stored.
        namespace: The name of the key's namespace; empty for a hashed key.
    """

    def __init__(
        self, router: Router, key: bytes, ttl_s: float, timeout_s: float | None, owner: bytes, namespace: str = ""
    ) -> None:
        self.token = 0
        self.key = key
        self.namespace = namespace
        self._router = router
        self._claim = Claim(namespace, key, owner, ttl_s)
        self._timeout_s = timeout_s
        self._is_in_use = False
        self._holding: tuple[QueuedLock, Renewal] | None = None

    @property
    def held(self) -> bool:
        """Whether the lock is certainly still held."""
        holding = self._holding
        return holding is not None and holding[1].is_held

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
        deadline = None if timeout is None else now() + timeout
        try:
            return await self._take(QueuedLock(self._router, self._claim), deadline)
        finally:
            self._is_in_use = self._holding is not None

    async def _take(self, protocol: QueuedLock, deadline: float | None) -> bool:
        grant = await protocol.take(deadline)
        if grant is None:
            return False
        self.token = grant.token
        self._holding = (protocol, Renewal(self._router, protocol.renew, self._claim.ttl_s, grant.renewed_at))
        return True

    async def release(self) -> None:
        """Give the lock up. If no node confirms that, it expires. Raises: LockLost, if it had been lost before."""
        if self._holding is None:
            raise InvalidArgument(f"the lock {self._name} is not held")
        protocol, renewal = self._holding
        was_held = renewal.is_held
        self._holding = None
        self._is_in_use = False
        if not (await self._router.release(self._give_up(protocol, renewal)) and was_held):
            raise LockLost(f"the lock {self._name} was lost before its release, so another holder may have had it")

    async def _give_up(self, protocol: QueuedLock, renewal: Renewal) -> bool:
        """Release the lock, and return False if the cluster says that it was not held."""
        await renewal.stop()
        with suppress(Unavailable, RequestTimeout):
            return await protocol.release(min(self._router.timeout_s, self._claim.ttl_s))
        return True

    @property
    def _name(self) -> str:
        return repr(self.key.decode("utf-8", "backslashreplace")[:100])
