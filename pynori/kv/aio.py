"""The client of the key-value service for asyncio. `blocking.py` runs it in a thread."""

from __future__ import annotations

from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from typing import Any, Unpack

from pynori import limits
from pynori.errors import InvalidArgument
from pynori.kv import values
from pynori.kv.identity import ClusterIdentity
from pynori.kv.lock import AsyncLock
from pynori.kv.namespace import AsyncNamespace
from pynori.kv.options import DEFAULT_ADDRESS, DEFAULT_TIMEOUT_S, TlsKeywords, new_router
from pynori.kv.retries import Attempts, is_passing
from pynori.kv.routing import Router
from pynori.kv.streams import AsyncScan, AsyncWatch, scan_request, watch_request
from pynori.kv.values import Data, Duration, Entry, Key, Version, as_bytes
from pynori.rpc import messages, methods
from pynori.rpc.messages import ClusterView, ShardInfo
from pynori.rpc.status import RpcError, Status

_PUT_SIZE_BYTES = 64  # of a batch, for each put beside its key and value
_SHARD_END = 2**32


def aconnect(
    addresses: str | Sequence[str] = DEFAULT_ADDRESS, *, timeout: float = DEFAULT_TIMEOUT_S, **tls: Unpack[TlsKeywords]
) -> AsyncClient:
    """Connect for asyncio, with the arguments of `connect`. Await the call, or use it in `async with`."""
    return AsyncClient(new_router(addresses, timeout, ClusterIdentity(), **tls))


class AsyncClient:
    """The methods of `Client` for asyncio. Any number of tasks of one event loop may share it."""

    def __init__(self, router: Router) -> None:
        self._router = router

    @property
    def router(self) -> Router:
        """For the classes of this package."""
        return self._router

    def __await__(self) -> Generator[Any, None, AsyncClient]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> AsyncClient:
        has_started = False
        try:
            await self._router.start()
            has_started = True
        finally:
            if not has_started:
                await self.close()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        await self._router.close()

    async def put(
        self,
        key: Data,
        value: Data,
        *,
        ttl: Duration | None = None,
        if_match: Version | None = None,
        if_absent: bool = False,
        idempotency_key: str | None = None,
    ) -> Version:
        if if_absent and if_match is not None:
            raise InvalidArgument("if_match and if_absent exclude each other")
        condition = messages.Version() if if_absent else values.version_message(if_match, "if_match")
        request = messages.PutRequest(
            as_bytes(key, "key"),
            as_bytes(value, "value"),
            values.ttl_ms(ttl),
            self._idempotency_key(idempotency_key),
            condition,
        )
        response = await self._router.call(methods.PUT, request, request.key, self._attempts(is_write=True))
        return values.version_of(response.version)

    async def get(self, key: Data, *, stale: bool = False) -> Entry | None:
        request = messages.GetRequest(as_bytes(key, "key"), values.consistency(stale))
        response = await self._router.call(methods.GET, request, request.key, self._attempts(is_write=False))
        return None if response.version is None else values.entry_of(request.key, response)

    async def get_with_token(self, key: Data, *, stale: bool = False) -> tuple[Entry | None, bytes]:
        request = messages.GetRequest(as_bytes(key, "key"), values.consistency(stale), with_token=True)
        response = await self._router.call(methods.GET, request, request.key, self._attempts(is_write=False))
        return None if response.version is None else values.entry_of(request.key, response), response.resume_token

    async def delete(self, key: Data, *, if_match: Version | None = None, idempotency_key: str | None = None) -> bool:
        condition = values.version_message(if_match, "if_match")
        request = messages.DeleteRequest(as_bytes(key, "key"), self._idempotency_key(idempotency_key), condition)
        response = await self._router.call(methods.DELETE, request, request.key, self._attempts(is_write=True))
        return response.tombstoned

    async def get_many(self, keys: Iterable[Data], *, stale: bool = False) -> list[Entry | None]:
        if isinstance(keys, str | bytes):
            raise InvalidArgument("keys must be a list of keys, got a single key")
        all_keys = [as_bytes(key, "key") for key in keys]
        entries: list[Entry | None] = []
        # A response may cover only the first keys of a batch, so each batch begins after the entries so far.
        while batch := all_keys[len(entries) : len(entries) + limits.RPC_BATCH_KEYS_MAX]:
            request = messages.BatchGetRequest(batch, values.consistency(stale))
            response = await self._router.call(methods.BATCH_GET, request, None, self._attempts(is_write=False))
            entries += [None if item.version is None else values.entry_of(item.key, item) for item in response.entries]
        return entries

    async def put_many(self, items: Mapping[Key, Data], *, ttl: Duration | None = None) -> dict[Key, Version]:
        if not isinstance(items, Mapping):
            raise InvalidArgument(f"items must be a mapping of keys to values, got {type(items).__name__}")
        ttl_ms = values.ttl_ms(ttl)
        keys = list(items)
        puts = [
            messages.PutRequest(
                as_bytes(key, "key"), as_bytes(items[key], "value"), ttl_ms, self._idempotency_key(None)
            )
            for key in keys
        ]
        versions = [version for batch in _batches(puts) for version in await self._put_batch(batch)]
        return dict(zip(keys, versions, strict=True))

    def scan(
        self,
        prefix: Data = b"",
        *,
        start_after: Data = b"",
        limit: int | None = None,
        keys_only: bool = False,
        stale: bool = False,
    ) -> AsyncScan:
        return AsyncScan(self._router, scan_request(prefix, start_after, limit, keys_only, stale), limit)

    def watch(
        self,
        key: Data | None = None,
        *,
        prefix: Data | None = None,
        after: Version | None = None,
        resume_token: bytes = b"",
    ) -> AsyncWatch:
        return AsyncWatch(self._router, watch_request(key, prefix, after, resume_token))

    def lock(
        self, key: Data, *, ttl: Duration = 10, timeout: float | None = None, value: Data | None = None
    ) -> AsyncLock:
        ttl_s = values.as_seconds(ttl, "ttl")
        return AsyncLock(self._router, as_bytes(key, "key"), ttl_s, timeout, values.lock_value(value))

    def namespace(self, name: str) -> AsyncNamespace:
        return AsyncNamespace(self._router, name)

    async def namespaces(self) -> list[str]:
        names: list[str] = []
        while True:
            request = messages.ListNamespacesRequest(names[-1] if names else "")
            page = await self._router.call(methods.LIST_NAMESPACES, request, None, self._attempts(is_write=False))
            names += page.names
            if not page.more:
                return names

    async def cluster(self) -> ClusterView:
        await self._router.start()
        return self._router.view

    async def snapshot_shard(self, shard: int, destination: str = "") -> ShardInfo:
        return await self._router.call_once(
            methods.SNAPSHOT_SHARD, ShardInfo(_validate_shard(shard), (), destination), None
        )

    async def restore_shard(self, shard: int, source: str = "") -> ShardInfo:
        return await self._router.call_once(methods.RESTORE_SHARD, ShardInfo(_validate_shard(shard), (), source), None)

    async def transfer_shard(self, shard: int, nodes: Sequence[str] = (), leader: str | None = None) -> ShardInfo:
        listed = [nodes] if isinstance(nodes, str) else list(nodes)
        names = dict.fromkeys([*listed, leader] if leader else listed)
        request = ShardInfo(_validate_shard(shard), [messages.ShardReplica(name, name == leader) for name in names])
        return await self._router.call_once(methods.TRANSFER_SHARD, request, None)

    def _attempts(self, is_write: bool) -> Attempts:
        return Attempts(self._router.timeout_s, is_write)

    def _idempotency_key(self, idempotency_key: str | None) -> str:
        return self._router.idempotency_key_for(idempotency_key)

    async def _put_batch(self, puts: list[messages.PutRequest]) -> list[Version]:
        """Send a batch, repeat the puts that have failed for a temporary reason, and return all versions in order."""
        attempts = self._attempts(is_write=True)
        versions: dict[int, Version] = {}  # by position in `puts`
        while pending := [position for position in range(len(puts)) if position not in versions]:
            request = messages.BatchPutRequest([puts[position] for position in pending])
            response = await self._router.call(methods.BATCH_PUT, request, None, attempts)
            failures = []
            for position, result in zip(pending, response.results, strict=True):
                if result.code:
                    key = puts[position].key[:100]
                    failures.append(RpcError(Status(result.code), f"the key {key!r}: {result.message}", result.error))
                else:
                    versions[position] = values.version_of(result.version)
            if failures:
                # Prefer a permanent failure, which ends the retries.
                await attempts.failed("", min(failures, key=is_passing))
        return [versions[position] for position in range(len(puts))]


def _batches(puts: list[messages.PutRequest]) -> Iterator[list[messages.PutRequest]]:
    """Split puts into batches that stay within the limits on count and size."""
    batch: list[messages.PutRequest] = []
    size_bytes = 0
    for put in puts:
        put_size_bytes = len(put.key) + len(put.value) + _PUT_SIZE_BYTES
        if len(batch) == limits.RPC_BATCH_KEYS_MAX or size_bytes + put_size_bytes > limits.RPC_RESPONSE_SIZE_BYTES:
            yield batch
            batch = []
            size_bytes = 0
        batch.append(put)
        size_bytes += put_size_bytes
    yield batch


def _validate_shard(shard: int) -> int:
    if not isinstance(shard, int) or not 0 <= shard < _SHARD_END:
        raise InvalidArgument(f"shard must be the number of a shard, got {shard!r:.60}")
    return shard
