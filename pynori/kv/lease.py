"""A lease for asyncio: one TTL for any number of keys of a namespace."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import suppress
from typing import Any

from pynori_core.rpc import now

from pynori.errors import InvalidArgument, LeaseLost, RequestTimeout, Unavailable
from pynori.kv.renewal import Renewal
from pynori.kv.retries import Attempts
from pynori.kv.routing import Router
from pynori.kv.values import ttl_ms
from pynori.rpc import methods
from pynori.rpc.messages import LeaseRequest, LeaseResponse
from pynori.rpc.schema import Method


async def call_for_lease(
    router: Router, method: Method[LeaseRequest, LeaseResponse], request: LeaseRequest, timeout_s: float
) -> LeaseResponse:
    request.idempotency_key = router.idempotency_key()
    return await router.call(method, request, request.namespace.encode("ascii"), Attempts(timeout_s, is_write=True))


class AsyncLease:
    """A lease that is renewed in the background. Await it, or enter it with `async with`, to have it granted.

    Attributes:
        id: The number by which puts name the lease, also those of other clients. 0 before it is granted.
    """

    def __init__(self, router: Router, namespace: str, ttl_s: float) -> None:
        self.id = 0
        self._router = router
        self._namespace = namespace
        self._ttl_s = ttl_s
        self._renewal: Renewal | None = None

    @property
    def held(self) -> bool:
        """Whether the lease is certainly still alive, unless another client has revoked it since its last renewal."""
        renewal = self._renewal
        return renewal is not None and renewal.is_held

    def __await__(self) -> Generator[Any, None, AsyncLease]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> AsyncLease:
        if not self.id:
            sent_at = now()
            request = LeaseRequest(self._namespace, 0, ttl_ms(self._ttl_s))
            self.id = (await call_for_lease(self._router, methods.GRANT_LEASE, request, self._router.timeout_s)).lease
            self._renewal = Renewal(self._router, self._renew, self._ttl_s, sent_at)
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        try:
            if self._renewal is not None:
                await self.revoke()
        except LeaseLost:
            if error is None:
                raise

    async def revoke(self) -> None:
        """End the lease and delete its keys. If no node confirms that, they expire. Raises: LeaseLost."""
        renewal, self._renewal = self._renewal, None
        if renewal is None:
            raise InvalidArgument("the lease is not granted, or is already revoked")
        await self._router.release(self._revoke(renewal))

    async def _revoke(self, renewal: Renewal) -> None:
        was_held = renewal.is_held
        await renewal.stop()
        with suppress(Unavailable, RequestTimeout):
            request = LeaseRequest(self._namespace, self.id)
            await call_for_lease(self._router, methods.REVOKE_LEASE, request, min(self._router.timeout_s, self._ttl_s))
            return
        if not was_held:
            raise LeaseLost(f"the lease {self.id} could not be renewed in time, so its keys may have been deleted")

    async def _renew(self, timeout_s: float) -> None:
        await call_for_lease(self._router, methods.RENEW_LEASE, LeaseRequest(self._namespace, self.id), timeout_s)
