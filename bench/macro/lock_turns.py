"""Contenders that take one lock in turn, for key_value.py: with `pynori.kv`, and with the lock service of etcd.

Both sides use Pynori's gRPC channel, and one connection to the leader.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from typing import Annotated

import pynori.kv
from pynori.rpc.channel import Channel
from pynori.rpc.schema import Message, Method
from pynori.runtime.net.address import Address

CONTENDERS = 8
TTL_S = 600
TIMEOUT_S = 60


class LeaseGrant(Message):
    ttl: Annotated[int, 1] = 0


class Granted(Message):
    id: Annotated[int, 2] = 0


class Lock(Message):
    name: Annotated[bytes, 1] = b""
    lease: Annotated[int, 2] = 0


class Locked(Message):
    key: Annotated[bytes, 2] = b""


class Unlock(Message):
    key: Annotated[bytes, 1] = b""


class Unlocked(Message):
    pass


LEASE_GRANT = Method("etcdserverpb.Lease", "LeaseGrant", LeaseGrant, Granted)
LOCK = Method("v3lockpb.Lock", "Lock", Lock, Locked)
UNLOCK = Method("v3lockpb.Lock", "Unlock", Unlock, Unlocked)


async def with_pynori(port: int, namespace: str, seconds: float) -> list[float]:
    async with pynori.kv.aconnect(f"127.0.0.1:{port}") as kv:
        return await _contend([partial(kv.namespace(namespace).lock, "lock", ttl=TTL_S)] * CONTENDERS, seconds)


async def with_etcd(port: int, name: str, seconds: float) -> list[float]:
    channel = Channel(Address("http", "127.0.0.1", port))

    @asynccontextmanager
    async def lock(lease: int) -> AsyncIterator[None]:
        locked = await channel.call(LOCK, Lock(name.encode(), lease), TIMEOUT_S)
        yield
        await channel.call(UNLOCK, Unlock(locked.key), TIMEOUT_S)

    try:
        leases = [await channel.call(LEASE_GRANT, LeaseGrant(TTL_S), TIMEOUT_S) for _ in range(CONTENDERS)]
        return await _contend([partial(lock, lease.id) for lease in leases], seconds)
    finally:
        channel.close()


async def _contend(locks: list[Callable[[], AbstractAsyncContextManager[object]]], seconds: float) -> list[float]:
    """Return the duration of each hand-over in milliseconds."""
    end = time.perf_counter() + seconds
    hand_overs_ms = []
    released_at = 0.0

    async def contender(lock: Callable[[], AbstractAsyncContextManager[object]]) -> None:
        nonlocal released_at
        while time.perf_counter() < end:
            async with lock():
                if released_at:
                    hand_overs_ms.append((time.perf_counter() - released_at) * 1_000)
                released_at = time.perf_counter()

    await asyncio.gather(*map(contender, locks))
    return hand_overs_ms
