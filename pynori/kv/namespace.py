"""A namespace of the key-value service for asyncio. `blocking_namespace.py` documents the methods."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from pynori.errors import InvalidArgument
from pynori.kv import values
from pynori.kv.lease import AsyncLease, call_for_lease
from pynori.kv.lock import AsyncLock
from pynori.kv.retries import Attempts
from pynori.kv.routing import Router
from pynori.kv.streams import AsyncScan, AsyncWatch, scan_request, watch_request
from pynori.kv.transaction import AsyncTransaction, Guard, LeaseOrId, id_of, transact
from pynori.kv.values import Data, Duration, Entry, Key, Version, as_bytes
from pynori.rpc import messages, methods
from pynori.rpc.messages import LeaseRequest
from pynori.rpc.names import parse_namespace


class AsyncNamespace:
    """The methods of `Namespace` for asyncio.

    Attributes:
        name: The name of the namespace, in lower case.
    """

    def __init__(self, router: Router, name: str) -> None:
        if not isinstance(name, str):
            raise InvalidArgument(f"a namespace must be a string, got {type(name).__name__}")
        self._router = router
        self._routing_key = parse_namespace(name)
        self.name = self._routing_key.decode("ascii")

    # ---------------------------------------------------------------- writes

    def transaction(self, *, idempotency_key: str | None = None) -> AsyncTransaction:
        return AsyncTransaction(self._router, self.name, idempotency_key)

    async def put(
        self,
        key: Data,
        value: Data,
        *,
        ttl: Duration | None = None,
        lease: LeaseOrId | None = None,
        if_match: Version | None = None,
        if_absent: bool = False,
        if_locked: Guard | None = None,
        idempotency_key: str | None = None,
    ) -> Version:
        if if_absent and if_match is not None:
            raise InvalidArgument("if_match and if_absent exclude each other")
        transaction = self._guarded(key, if_match, if_locked, idempotency_key)
        if if_absent:
            transaction.require(key, exists=False)
        return await transaction.put(key, value, ttl=ttl, lease=lease).commit()

    async def delete(
        self,
        key: Data,
        *,
        if_match: Version | None = None,
        if_locked: Guard | None = None,
        idempotency_key: str | None = None,
    ) -> bool:
        response = await self._guarded(key, if_match, if_locked, idempotency_key).delete(key).send()
        return response.deleted > 0

    def _guarded(
        self, key: Data, if_match: Version | None, if_locked: Guard | None, idempotency_key: str | None
    ) -> AsyncTransaction:
        transaction = self.transaction(idempotency_key=idempotency_key)
        if values.version_message(if_match, "if_match") is not None:
            transaction.require(key, version=if_match)
        if if_locked is not None:
            transaction.require_lock(if_locked)
        return transaction

    async def put_many(
        self, items: Mapping[Key, Data], *, ttl: Duration | None = None, lease: LeaseOrId | None = None
    ) -> dict[Key, Version]:
        if not isinstance(items, Mapping):
            raise InvalidArgument(f"items must be a mapping of keys to values, got {type(items).__name__}")
        keys = list(items)
        transaction = self.transaction()
        for key in keys:
            transaction.put(key, items[key], ttl=ttl, lease=lease)
        return dict.fromkeys(keys, await transaction.commit()) if keys else {}

    async def delete_prefix(self, prefix: Data) -> int:
        request = messages.TransactRequest(self.name, delete_prefixes=[as_bytes(prefix, "prefix")], partial=True)
        count = 0
        while True:
            request.idempotency_key = self._router.idempotency_key()
            response = await transact(self._router, request)
            count += response.deleted
            if not response.continue_after:
                return count
            request.start_after = response.continue_after

    # ---------------------------------------------------------------- reads

    async def get(self, key: Data, *, stale: bool = False) -> Entry | None:
        return (await self.get_with_token(key, stale=stale))[0]

    async def get_with_token(self, key: Data, *, stale: bool = False) -> tuple[Entry | None, bytes]:
        entries, token = await self._read([key], stale)
        return entries[0], token

    async def get_many(self, keys: Iterable[Data], *, stale: bool = False) -> list[Entry | None]:
        if isinstance(keys, str | bytes):
            raise InvalidArgument("keys must be a list of keys, got a single key")
        return (await self._read(keys, stale))[0]

    async def _read(self, keys: Iterable[Data], stale: bool) -> tuple[list[Entry | None], bytes]:
        request = messages.ReadRequest(self.name, [as_bytes(key, "key") for key in keys], values.consistency(stale))
        attempts = Attempts(self._router.timeout_s, is_write=False)
        response = await self._router.call(methods.READ, request, self._routing_key, attempts)
        entries = [None if entry.version is None else values.entry_of(entry.key, entry) for entry in response.entries]
        return entries, response.resume_token

    def scan(
        self,
        prefix: Data = b"",
        *,
        start_after: Data = b"",
        limit: int | None = None,
        keys_only: bool = False,
        stale: bool = False,
    ) -> AsyncScan:
        return AsyncScan(self._router, scan_request(prefix, start_after, limit, keys_only, stale), limit, self.name)

    def watch(
        self,
        key: Data | None = None,
        *,
        prefix: Data | None = None,
        after: Version | None = None,
        resume_token: bytes = b"",
    ) -> AsyncWatch:
        return AsyncWatch(self._router, watch_request(key, prefix, after, resume_token), self.name)

    # ---------------------------------------------------------------- locks and leases

    def lock(
        self, key: Data, *, ttl: Duration = 10, timeout: float | None = None, value: Data | None = None
    ) -> AsyncLock:
        ttl_s = values.as_seconds(ttl, "ttl")
        return AsyncLock(self._router, as_bytes(key, "key"), ttl_s, timeout, values.lock_value(value), self.name)

    def lease(self, ttl: Duration = 10) -> AsyncLease:
        return AsyncLease(self._router, self.name, values.as_seconds(ttl, "ttl"))

    async def grant_lease(self, ttl: Duration) -> int:
        request = LeaseRequest(self.name, 0, values.ttl_ms(values.as_seconds(ttl, "ttl")))
        return (await call_for_lease(self._router, methods.GRANT_LEASE, request, self._router.timeout_s)).lease

    async def renew_lease(self, lease: LeaseOrId) -> None:
        request = LeaseRequest(self.name, id_of(lease))
        await call_for_lease(self._router, methods.RENEW_LEASE, request, self._router.timeout_s)

    async def revoke_lease(self, lease: LeaseOrId) -> None:
        request = LeaseRequest(self.name, id_of(lease))
        await call_for_lease(self._router, methods.REVOKE_LEASE, request, self._router.timeout_s)
