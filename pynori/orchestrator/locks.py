"""The locks of one instance: the documents that batches over several shards are about to write.

Only such batches take locks. Every other write waits while it names a locked document. A read waits only if it asks
for the state at a time which the batch may precede.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable

from pynori_core.documents import Batch, batch_keys, key_of

from pynori.errors import DatabaseClosed, ShardUnavailable
from pynori.limits import SHARD_LOCK_WAIT_MS_MAX


class Lock:
    """The documents that a batch names: some by their keys, and all with certain prefixes."""

    __slots__ = ("keys", "owner", "prefixes", "released", "taken_at", "timestamp_min")

    def __init__(self, batch: Batch, owner: str = "", more_keys: Iterable[bytes] = ()) -> None:
        """owner: the node for which the batch may have to wait, for messages."""
        self.keys, self.prefixes = batch_keys(batch)
        self.keys.update(more_keys)
        self.owner = owner
        self.taken_at = 0.0  # by the time of the event loop
        self.timestamp_min = 0  # the ticks at which it was taken; its batch gets no earlier timestamp
        self.released = asyncio.Event()

    def has(self, key: bytes) -> bool:
        return key in self.keys or key.startswith(tuple(self.prefixes))


class Locks:
    """The locks that are held. Belongs to one event loop."""

    __slots__ = ("_by_key", "_is_closed", "_next_timestamp", "_with_prefixes")

    def __init__(self, next_timestamp: Callable[[], int]) -> None:
        """next_timestamp: returns the ticks that a write to this instance would get now."""
        self._next_timestamp = next_timestamp
        self._by_key: dict[bytes, Lock] = {}
        self._with_prefixes: list[Lock] = []
        self._is_closed = False

    def __bool__(self) -> bool:
        return bool(self._by_key or self._with_prefixes)

    def blocker_of(self, wanted: Lock) -> Lock | None:
        """Return a held lock that has a document in common with `wanted`."""
        if common := self._by_key.keys() & wanted.keys:
            return self._by_key[min(common)]
        if wanted.prefixes:
            prefixes = tuple(wanted.prefixes)
            for key, held in self._by_key.items():
                if key.startswith(prefixes):
                    return held
        for held in self._with_prefixes:
            held_prefixes = tuple(held.prefixes)
            if any(name.startswith(held_prefixes) for name in (*wanted.keys, *wanted.prefixes)):
                return held
            if any(prefix.startswith(tuple(wanted.prefixes)) for prefix in held_prefixes):
                return held
        return None

    async def wait_until_free(self, wanted: Lock, deadline: float) -> None:
        """Return when no held lock is in the way. `deadline` is a time of the event loop. Raises ShardUnavailable.

        Nobody waits for a lock that is overdue, because patches are written in turn, and would hold each other up.
        """
        while (blocker := self.blocker_of(wanted)) is not None:
            await self._wait_for(blocker, deadline)

    async def wait_for_earlier(self, timestamp: int, id: str | None, deadline: float) -> None:
        """Return when the batches have ended that lock a document now, and may be dated no later than `timestamp`.

        With None for `id`, any document counts. Raises ShardUnavailable.
        """
        key = None if id is None else key_of(id)
        for lock in {*self._by_key.values(), *self._with_prefixes}:
            if lock.timestamp_min <= timestamp and (key is None or lock.has(key)):
                await self._wait_for(lock, deadline)

    async def _wait_for(self, lock: Lock, deadline: float) -> None:
        try:
            async with asyncio.timeout_at(min(deadline, lock.taken_at + SHARD_LOCK_WAIT_MS_MAX / 1_000)):
                await lock.released.wait()
        except TimeoutError:
            raise ShardUnavailable(
                "a document is locked by a batch over several shards, which waits for "
                f"node {lock.owner}. Nothing was written."
            ) from None
        if self._is_closed:
            raise DatabaseClosed("the shard is being closed while a document is locked. Nothing was written.")

    def close(self) -> None:
        """Have all who wait raise DatabaseClosed. A closing instance takes no calls, so its intents do not end."""
        self._is_closed = True
        for lock in (*self._by_key.values(), *self._with_prefixes):
            lock.released.set()

    def take(self, lock: Lock) -> None:
        """Hold a lock. Where another one has the same keys, this one takes them over."""
        lock.taken_at = asyncio.get_running_loop().time()
        lock.timestamp_min = self._next_timestamp()
        self._by_key.update(dict.fromkeys(lock.keys, lock))
        if lock.prefixes:
            self._with_prefixes.append(lock)

    def release(self, lock: Lock) -> None:
        for key in lock.keys:
            if self._by_key.get(key) is lock:
                del self._by_key[key]
        if lock in self._with_prefixes:
            self._with_prefixes.remove(lock)
        lock.released.set()
