"""The blocking client of the key-value service: the asyncio client, on an event loop in a thread of its own.

So routing and retries exist once, and the view and the locks are kept up while the program does something else.
"""

from __future__ import annotations

import os
import weakref
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack
from typing import Unpack

from pynori.kv.aio import AsyncClient
from pynori.kv.blocking_namespace import Namespace
from pynori.kv.handles import ClientThread, Lock, Scan, Watch
from pynori.kv.identity import ClusterIdentity
from pynori.kv.options import DEFAULT_ADDRESS, DEFAULT_TIMEOUT_S, TlsKeywords, new_router
from pynori.kv.values import Data, Duration, Entry, Key, Version
from pynori.rpc.messages import ClusterView, ShardInfo

__all__ = ["Client", "Lock", "Scan", "Watch", "connect"]


def connect(
    addresses: str | Sequence[str] = DEFAULT_ADDRESS, *, timeout: float = DEFAULT_TIMEOUT_S, **tls: Unpack[TlsKeywords]
) -> Client:
    """Connect to the key-value service.

    Args:
        addresses: The gRPC addresses of one or more nodes, as a list or separated by commas. The others are discovered.
        timeout: Seconds for each operation, with its retries. Default: 10. Maximum: 300.
        tls: `certificate`, `certificate_key`, `certificate_password`, `authority` and `token`, as for `pynori.open`.
            With any of them, or with `https://` before the addresses, the client uses TLS.

    Raises:
        NodesNotReachable: No node responds.
        Forbidden: The certificate or token is unknown, or has no permission for `@kv` or for a namespace.
    """
    identity = ClusterIdentity()  # a forked child gets a new router, but stays with this cluster
    return Client(lambda: AsyncClient(new_router(addresses, timeout, identity, **tls)))


# The loops of a parent process. Their sockets are the parent's too, so a child must not close them.
_inherited: list[ClientThread] = []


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
        thread = self.current_thread()
        return thread.run(
            thread.client.put(
                key, value, ttl=ttl, if_match=if_match, if_absent=if_absent, idempotency_key=idempotency_key
            )
        )

    def get(self, key: Data, *, stale: bool = False) -> Entry | None:
        """Return the entry of a key, or None. The read is linearizable, unless `stale` lets any replica respond."""
        thread = self.current_thread()
        return thread.run(thread.client.get(key, stale=stale))

    def get_with_token(self, key: Data, *, stale: bool = False) -> tuple[Entry | None, bytes]:
        """Return the entry of a key or None, and a `resume_token` for a watch of all its later changes."""
        thread = self.current_thread()
        return thread.run(thread.client.get_with_token(key, stale=stale))

    def delete(self, key: Data, *, if_match: Version | None = None, idempotency_key: str | None = None) -> bool:
        """Delete a key, and return whether it existed. The options are those of `put`."""
        thread = self.current_thread()
        return thread.run(thread.client.delete(key, if_match=if_match, idempotency_key=idempotency_key))

    def get_many(self, keys: Iterable[Data], *, stale: bool = False) -> list[Entry | None]:
        """Return the entry or None for each key, in order. The keys are not read at one instant."""
        thread = self.current_thread()
        wanted = keys if isinstance(keys, str | bytes) else list(keys)  # a generator runs in the caller's thread
        return thread.run(thread.client.get_many(wanted, stale=stale))

    def put_many(self, items: Mapping[Key, Data], *, ttl: Duration | None = None) -> dict[Key, Version]:
        """Store many values, and return their versions. This is not atomic: after an error, some may be stored."""
        thread = self.current_thread()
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
        thread = self.current_thread()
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
        thread = self.current_thread()
        watch = thread.client.watch(key, prefix=prefix, after=after, resume_token=resume_token)
        return Watch(self, thread, thread.run(watch.__aenter__()))

    def lock(self, key: Data, *, ttl: Duration = 10, timeout: float | None = None, value: Data | None = None) -> Lock:
        """A lock that is stored under `key`, for a `with` block. Waiters get it in the order in which they came.

        Args:
            ttl: Seconds after which the lock is free if its holder has stopped renewing it.
            timeout: Seconds for which `with` waits before it raises `RequestTimeout`. Default: no limit.
            value: The value of the key while the lock is held. Default: the host's name and the process id.
        """
        thread = self.current_thread()
        return Lock(self, thread, thread.client.lock(key, ttl=ttl, timeout=timeout, value=value))

    def namespace(self, name: str) -> Namespace:
        """Return a namespace, whose keys can be changed and read together. It needs no creation.

        Args:
            name: 1 to 64 ASCII letters, digits, `_`, `-` or `.`. It is case-insensitive.
        """
        return Namespace(self, name)

    def namespaces(self) -> list[str]:
        """Return the names of the namespaces that have keys, in order. It needs the clearance of an operator."""
        thread = self.current_thread()
        return thread.run(thread.client.namespaces())

    def cluster(self) -> ClusterView:
        """The latest view of the nodes and the shards, with the fields of `norikv.proto`."""
        thread = self.current_thread()
        return thread.run(thread.client.cluster())

    def snapshot_shard(self, shard: int, destination: str = "") -> ShardInfo:
        """Have the server write a snapshot of a shard. The result's `snapshot` is its location."""
        thread = self.current_thread()
        return thread.run(thread.client.snapshot_shard(shard, destination))

    def restore_shard(self, shard: int, source: str = "") -> ShardInfo:
        """Replace the contents of a shard with those of a snapshot."""
        thread = self.current_thread()
        return thread.run(thread.client.restore_shard(shard, source))

    def transfer_shard(self, shard: int, nodes: Sequence[str] = (), leader: str | None = None) -> ShardInfo:
        """Move a shard to `nodes`, its leadership to `leader`, or both."""
        thread = self.current_thread()
        return thread.run(thread.client.transfer_shard(shard, nodes, leader))

    def _start(self) -> ClientThread:
        thread = ClientThread(self._make())
        weakref.finalize(self, thread.stop)
        return thread

    def current_thread(self) -> ClientThread:
        """Return the thread of this process, for the classes of this package."""
        if self._current.process_id != os.getpid() and not self._current.is_stopped:
            _inherited.append(self._current)
            self._current = self._start()
        return self._current
