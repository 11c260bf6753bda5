"""Locks on the documents of one instance, which keep them from changing until some transaction has been written.

Most writes take no lock. `Holder` lists the kinds of transactions that do. Any other write of a client waits
while one of its documents is locked. The locks of batches over several shards are rows instead (`sharding/strong/`).
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from enum import Enum, auto
from operator import countOf

from pynori_core.documents import Batch, batch_keys

from pynori import limits
from pynori.errors import DatabaseClosed, DocumentLocked, PynoriError, ShardUnavailable


class Holder(Enum):
    """The kinds of transactions that take locks."""

    SHARDED_BATCH = auto()  # the stored part of a batch over several shards, until `upgrade/` has ended it
    CLUSTER_TRANSACTION = auto()  # a checked cluster-wide transaction, from its check until it is applied
    SESSION = auto()  # the transaction of a cluster-wide session, likewise. Several of them can lock one document.
    PATCH = auto()  # a patch that has lost a race, while it is prepared again


class Lock:
    """The set of documents that a batch touches: some by their keys, and all that have certain prefixes."""

    __slots__ = (
        "holder",
        "is_abandoned",
        "keys",
        "owner",
        "prefixes",
        "released",
        "taken_at",
    )

    def __init__(
        self, batch: Batch, owner: str = "", more_keys: Iterable[bytes] = (), holder: Holder = Holder.SHARDED_BATCH
    ) -> None:
        """`owner` is the node that a batch over several shards may be waiting for. Only error messages use it."""
        self.keys, self.prefixes = batch_keys(batch)
        self.keys.update(more_keys)
        self.owner = owner
        self.holder = holder
        self.taken_at = 0.0  # by the time of the event loop
        self.released = asyncio.Event()
        self.is_abandoned = False  # its holder has closed, and will not release it

    @classmethod
    def of_keys(cls, keys: Iterable[bytes], holder: Holder) -> Lock:
        return cls(Batch(), more_keys=keys, holder=holder)

    @classmethod
    def of_all(cls, holder: Holder) -> Lock:
        lock = cls(Batch(), holder=holder)
        lock.prefixes.append(b"")
        return lock

    def has(self, key: bytes) -> bool:
        return key in self.keys or key.startswith(tuple(self.prefixes))

    def overlaps(self, other: Lock) -> bool:
        """Return whether two locks may name the same document."""
        return not self.keys.isdisjoint(other.keys) or self._covers_part_of(other) or other._covers_part_of(self)

    def _covers_part_of(self, other: Lock) -> bool:
        prefixes = tuple(self.prefixes)
        return bool(prefixes) and any(name.startswith(prefixes) for name in (*other.keys, *other.prefixes))

    def overdue_error(self) -> PynoriError:
        """Return the error for a write that has given up waiting for this lock."""
        if self.holder in (Holder.CLUSTER_TRANSACTION, Holder.SESSION):
            return DocumentLocked(
                "a document is locked by a cluster-wide transaction, which waits for a majority of the cluster. "
                "Nothing was written."
            )
        return ShardUnavailable(
            f"a document is locked by a batch over several shards, which waits for node {self.owner}. "
            "Nothing was written."
        )


class Locks:
    """The locks that are held. Belongs to one event loop."""

    __slots__ = ("_by_key", "_shared", "_waiting", "_with_prefixes")

    def __init__(self) -> None:
        self._by_key: dict[bytes, Lock] = {}
        self._shared: dict[bytes, list[Lock]] = {}  # those of sessions, by key
        self._with_prefixes: list[Lock] = []
        # Waiters in order of arrival. Each event is set when its wait ends.
        self._waiting: dict[Lock, asyncio.Event] = {}

    def __bool__(self) -> bool:
        return bool(self._by_key or self._with_prefixes or self._shared)

    def blocker_of(self, wanted: Lock, is_accepted: bool = False) -> Lock | None:
        """Return a held lock that has a document in common with `wanted`.

        A write that `is_accepted` by the cluster or by another instance waits only for batches over several shards.
        A cluster-wide transaction is applied after the earlier ones, so they must not wait for its lock.
        """
        for held in self._overlapping(wanted):
            if not is_accepted or held.holder is Holder.SHARDED_BATCH:
                return held
        return None

    def _overlapping(self, wanted: Lock) -> Iterator[Lock]:
        for key in sorted(self._by_key.keys() & wanted.keys):
            yield self._by_key[key]
        prefixes = tuple(wanted.prefixes)
        if prefixes:
            yield from (held for key, held in self._by_key.items() if key.startswith(prefixes))
        yield from filter(wanted.overlaps, self._with_prefixes)
        if self._shared and wanted.holder is not Holder.SESSION:
            keys = filter(wanted.has, self._shared) if prefixes else sorted(self._shared.keys() & wanted.keys)
            yield from (self._shared[key][0] for key in keys)

    async def wait_until_free(self, wanted: Lock, deadline: float = math.inf, is_accepted: bool = False) -> None:
        """Return when no held lock is in the way. Raises ShardUnavailable or DocumentLocked.

        `deadline` is a time of the event loop, until which it waits for batches over several shards.
        """
        if self.blocker_of(wanted, is_accepted) is not None:
            with self._in_queue(wanted):
                await self._wait_for_blockers(wanted, deadline, is_accepted)

    async def acquire(self, lock: Lock) -> None:
        """Take a lock when it is free. Writes that wait for its documents already come first, so none starves."""
        earlier = [ended for wanted, ended in self._waiting.items() if wanted.overlaps(lock)]
        with self._in_queue(lock):
            for ended in earlier:
                await ended.wait()
            await self._wait_for_blockers(lock, math.inf, False)
        self.take(lock)

    @contextmanager
    def _in_queue(self, wanted: Lock) -> Iterator[None]:
        self._waiting[wanted] = asyncio.Event()
        try:
            yield
        finally:
            self._waiting.pop(wanted).set()

    async def _wait_for_blockers(self, wanted: Lock, deadline: float, is_accepted: bool) -> None:
        while (blocker := self.blocker_of(wanted, is_accepted)) is not None:
            await self.wait_for(blocker, deadline)

    async def wait_for(self, lock: Lock, deadline: float) -> None:
        """Wait until a lock is released. Raise its error once it has been held for too long, or at the deadline.

        A lock that is already overdue fails at once, because patches that each waited for it would hold each other up.
        The lock of a patch is never overdue, since a patch ends within the limits of its script and its reads.
        """
        overdue_at = lock.taken_at + limits.SHARD_LOCK_WAIT_MS_MAX / 1_000
        if lock.holder is Holder.SHARDED_BATCH:
            overdue_at = min(overdue_at, deadline)
        try:
            async with asyncio.timeout_at(None if lock.holder is Holder.PATCH else overdue_at):
                await lock.released.wait()
        except TimeoutError:
            raise lock.overdue_error() from None
        if lock.is_abandoned:
            raise DatabaseClosed("the database is being closed while a document is locked. Nothing was written.")

    def abandon(self, holder: Holder) -> None:
        """Have all who wait for the locks of a holder raise DatabaseClosed, because it is closing."""
        for lock in (*self._by_key.values(), *self._with_prefixes):
            if lock.holder is holder:
                lock.is_abandoned = True
                lock.released.set()

    def take(self, lock: Lock) -> None:
        """Hold a lock. Where another one has the same keys, this one takes them over."""
        lock.taken_at = asyncio.get_running_loop().time()
        if lock.holder is Holder.SESSION:
            for key in lock.keys:
                self._shared.setdefault(key, []).append(lock)
            return
        self._by_key.update(dict.fromkeys(lock.keys, lock))
        if lock.prefixes:
            self._with_prefixes.append(lock)

    def release(self, lock: Lock) -> None:
        if lock.holder is Holder.SESSION:
            self._release_shared(lock)
        else:
            self._release_exclusive(lock)
        lock.released.set()

    def _release_shared(self, lock: Lock) -> None:
        for key in lock.keys:
            sharers = self._shared[key]
            sharers.remove(lock)
            if not sharers:
                del self._shared[key]

    def _release_exclusive(self, lock: Lock) -> None:
        if len(self._by_key) == len(lock.keys) == countOf(self._by_key.values(), lock):  # No other lock has a key.
            self._by_key.clear()
        else:
            for key in lock.keys:
                if self._by_key.get(key) is lock:
                    del self._by_key[key]
        if lock in self._with_prefixes:
            self._with_prefixes.remove(lock)
