"""The blocking client of the key-value service: the asyncio client, on an event loop in a thread of its own.

So routing and retries exist once, and the view and the locks are kept up while the program does something else.
"""

from __future__ import annotations

import asyncio
import os
import threading
import weakref
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from concurrent.futures import CancelledError
from contextlib import ExitStack
from typing import Any, TypeVar, Unpack

import uvloop

from pynori.errors import InvalidArgument
from pynori.kv.aio import AsyncClient, Key, aconnect
from pynori.kv.lock import AsyncLock
from pynori.kv.options import DEFAULT_ADDRESS, DEFAULT_TIMEOUT_S, TlsKeywords
from pynori.kv.streams import AsyncScan, AsyncWatch
from pynori.kv.values import Data, Duration, Entry, Event, Version
from pynori.rpc.messages import ClusterView, ShardInfo

Result = TypeVar("Result")


def connect(
    addresses: str | Sequence[str] = DEFAULT_ADDRESS, *, timeout: float = DEFAULT_TIMEOUT_S, **tls: Unpack[TlsKeywords]
) -> Client:
    """Connect to the key-value service.

    Args:
        addresses: The gRPC addresses of one or more nodes, as a list or separated by commas. The others are discovered.
        timeout: Seconds for each operation, with its retries. Default: 10. Maximum: 300.
        tls: `certificate`, `certificate_key`, `certificate_password` and `authority`, as for `pynori.open`. With any
            of them, or with `https://` before the addresses, the client uses TLS.

    Raises:
        NodesNotReachable: No node responds.
        Forbidden: The certificate is unknown, or lacks the permission for `@kv`.
    """
    return Client(lambda: aconnect(addresses, timeout=timeout, **tls))


class _Thread:
    """An event loop with its client, in the process that has started it."""

    def __init__(self, client: AsyncClient) -> None:
        self.client = client
        self.process_id = os.getpid()
        self._loop = uvloop.new_event_loop()
        self._lock = threading.RLock()  # a finalizer may run anywhere
        self._is_stopped = False
        self._thread = threading.Thread(target=self._serve, name="pynori-kv", daemon=True)
        self._thread.start()

    def run(self, work: Coroutine[Any, Any, Result]) -> Result:
        if self.process_id != os.getpid():
            work.close()
            raise InvalidArgument("a scan, watch or lock belongs to the process that has made it")
        with self._lock:
            if self._is_stopped:
                work.close()
                raise InvalidArgument("the client is closed")
            future = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return future.result()
        except CancelledError:
            raise InvalidArgument("the client was closed during the call") from None
        finally:
            future.cancel()  # after Ctrl-C

    def stop(self) -> None:
        if self.process_id != os.getpid() or self._is_stopped:
            return
        with self._lock:
            was_stopped, self._is_stopped = self._is_stopped, True
        if not was_stopped:
            self._loop.call_soon_threadsafe(self._loop.stop)
        if threading.current_thread() is not self._thread:
            self._thread.join()

    @property
    def is_stopped(self) -> bool:
        return self._is_stopped

    def _serve(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:  # it cancels what is left
            runner.get_loop().run_forever()
            runner.run(self.client.close())


# The loops of a parent process. Their sockets are the parent's too, so a child must not close them.
_inherited: list[_Thread] = []


class Client:
    """A connection to the key-value service. Threads may share it, and it can be used after a fork.

    Keys and values are bytes, and strings are stored as UTF-8. An operation that meets a failure is repeated on other
    nodes until the client's timeout, and no write is applied twice. After the timeout, a write that may have been
    applied raises `OutcomeNotKnown`, and any other operation `Unavailable` or `RequestTimeout`.
    """

    def __init__(self, make: Callable[[], AsyncClient]) -> None:
        self._make = make
        self._current = self._start()
        with ExitStack() as undo:
            undo.callback(self.close)
            self._current.run(self._current.client.__aenter__())
            undo.pop_all()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections. Watches end, and locks that are still held expire."""
        self._current.stop()

    def put(
        self,
        key: Data,
        value: Data,
        *,
        ttl: Duration | None = None,
        if_match: Version | None = None,
        if_absent: bool = False,
        idempotency_key: str | None = None,
    ) -> Version:
        """Store a value, and return its version once a majority of the replicas has it on disk.

        Args:
            ttl: Seconds after which the key expires.
            if_match: Write only if the key has this version.
            if_absent: Write only if the key does not exist.
            idempotency_key: A write of this key with the same string is not applied again for ten minutes.

        Raises:
            PreconditionFailed: The condition does not hold.
        """
        thread = self._thread()
        return thread.run(
            thread.client.put(
                key, value, ttl=ttl, if_match=if_match, if_absent=if_absent, idempotency_key=idempotency_key
            )
        )

    def get(self, key: Data, *, stale: bool = False) -> Entry | None:
        """Return the entry of a key, or None. The read is linearizable, unless `stale` lets any replica respond."""
        thread = self._thread()
        return thread.run(thread.client.get(key, stale=stale))

    def delete(self, key: Data, *, if_match: Version | None = None, idempotency_key: str | None = None) -> bool:
        """Delete a key, and return whether it existed. The options are those of `put`."""
        thread = self._thread()
        return thread.run(thread.client.delete(key, if_match=if_match, idempotency_key=idempotency_key))

    def get_many(self, keys: Iterable[Data], *, stale: bool = False) -> list[Entry | None]:
        """Return the entry or None for each key, in order. The keys are not read at one instant."""
        thread = self._thread()
        wanted = keys if isinstance(keys, str | bytes) else list(keys)  # a generator runs in the caller's thread
        return thread.run(thread.client.get_many(wanted, stale=stale))

    def put_many(self, items: Mapping[Key, Data], *, ttl: Duration | None = None) -> dict[Key, Version]:
        """Store many values, and return their versions. This is not atomic: after an error, some may be stored."""
        thread = self._thread()
        return thread.run(thread.client.put_many(items, ttl=ttl))

    def scan(
        self,
        prefix: Data = b"",
        *,
        start_after: Data = b"",
        limit: int | None = None,
        keys_only: bool = False,
        stale: bool = False,
    ) -> Scan:
        """Iterate over the entries whose keys begin with `prefix`, in byte order. `keys_only` leaves values empty."""
        thread = self._thread()
        scan = thread.client.scan(prefix, start_after=start_after, limit=limit, keys_only=keys_only, stale=stale)
        return Scan(self, thread, scan)

    def watch(
        self,
        key: Data | None = None,
        *,
        prefix: Data | None = None,
        after: Version | None = None,
        resume_token: bytes = b"",
    ) -> Watch:
        """Iterate over the changes of a key or of a prefix, from the time at which this call returns.

        Args:
            after: For a single key, begin with the changes after this version.
            resume_token: Continue where a scan or an earlier watch has ended.

        Raises:
            HistoryGone: The servers no longer have the changes after that point.
        """
        thread = self._thread()
        watch = thread.client.watch(key, prefix=prefix, after=after, resume_token=resume_token)
        return Watch(self, thread, thread.run(watch.__aenter__()))

    def lock(self, key: Data, *, ttl: Duration = 10, timeout: float | None = None) -> Lock:
        """A lock that is stored under `key`, for a `with` block.

        Args:
            ttl: Seconds after which the lock is free if its holder has stopped renewing it.
            timeout: Seconds for which `with` waits before it raises `RequestTimeout`. Default: no limit.
        """
        thread = self._thread()
        return Lock(self, thread, thread.client.lock(key, ttl=ttl, timeout=timeout))

    def cluster(self) -> ClusterView:
        """The latest view of the nodes and the shards, with the fields of `norikv.proto`."""
        thread = self._thread()
        return thread.run(thread.client.cluster())

    def snapshot_shard(self, shard: int, destination: str = "") -> ShardInfo:
        """Have the server write a snapshot of a shard. The result's `snapshot` is its location."""
        thread = self._thread()
        return thread.run(thread.client.snapshot_shard(shard, destination))

    def restore_shard(self, shard: int, source: str = "") -> ShardInfo:
        """Replace the contents of a shard with those of a snapshot."""
        thread = self._thread()
        return thread.run(thread.client.restore_shard(shard, source))

    def transfer_shard(self, shard: int, nodes: Sequence[str] = (), leader: str | None = None) -> ShardInfo:
        """Move a shard to `nodes`, its leadership to `leader`, or both."""
        thread = self._thread()
        return thread.run(thread.client.transfer_shard(shard, nodes, leader))

    def _start(self) -> _Thread:
        thread = _Thread(self._make())
        weakref.finalize(self, thread.stop)
        return thread

    def _thread(self) -> _Thread:
        if self._current.process_id != os.getpid() and not self._current.is_stopped:
            _inherited.append(self._current)
            self._current = self._start()
        return self._current


class Scan:
    """The entries of a prefix in byte order, read a page at a time."""

    def __init__(self, client: Client, thread: _Thread, scan: AsyncScan) -> None:
        self._client, self._thread, self._scan = client, thread, scan  # an unreferenced client would close
        self._entries = deque[Entry]()

    @property
    def resume_token(self) -> bytes:
        """Once iteration has begun, a token for `watch(prefix=...)` that misses no change after the scan."""
        return self._scan.resume_token

    def __iter__(self) -> Scan:
        return self

    def __next__(self) -> Entry:
        if not self._entries:
            self._entries.extend(self._thread.run(self._scan.next_page()))
        if not self._entries:
            raise StopIteration
        return self._entries.popleft()


class Watch:
    """The changes of a key or a prefix. After a failure it continues on another node, without a gap or a repetition."""

    def __init__(self, client: Client, thread: _Thread, watch: AsyncWatch) -> None:
        self._client, self._thread, self._watch = client, thread, watch

    @property
    def resume_token(self) -> bytes:
        """Continues after the events that were returned. Those of the current group may come again."""
        return self._watch.resume_token

    def __enter__(self) -> Watch:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Watch:
        return self

    def __next__(self) -> Event:
        if (event := self.next()) is None:
            raise StopIteration
        return event

    def next(self, timeout: float | None = None) -> Event | None:
        """The next event; None after `timeout` seconds, or when the watch is closed."""
        try:
            return self._thread.run(self._watch.next(timeout))
        except InvalidArgument:
            if self._thread.is_stopped:
                return None
            raise

    def close(self) -> None:
        """End the watch, also from another thread."""
        if not self._thread.is_stopped:
            self._thread.run(self._watch.close())


class Lock:
    """A lock that is renewed in the background while it is held. It is not reentrant."""

    def __init__(self, client: Client, thread: _Thread, lock: AsyncLock) -> None:
        self._client, self._thread, self._lock = client, thread, lock

    @property
    def token(self) -> int:
        """The fencing token: higher than that of every earlier holder of this lock."""
        return self._lock.token

    @property
    def held(self) -> bool:
        """Whether the lock is certainly still held."""
        return self._lock.held

    def __enter__(self) -> Lock:
        self._thread.run(self._lock.__aenter__())
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self._thread.run(self._lock.__aexit__(kind, error, traceback))

    def acquire(self, timeout: float | None = None) -> bool:
        """Wait for the lock, for at most `timeout` seconds if that is given. Returns whether it is held."""
        return self._thread.run(self._lock.acquire(timeout))

    def release(self) -> None:
        """Give the lock up. Raises: LockLost, if it had been lost before."""
        self._thread.run(self._lock.release())
