"""A namespace of the key-value service for blocking programs, with its transactions and leases."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Self

from pynori.kv import values
from pynori.kv.handles import ClientThread, Lock, Owner, Scan, Watch
from pynori.kv.lease import AsyncLease
from pynori.kv.namespace import AsyncNamespace
from pynori.kv.transaction import Changes, Guard, LeaseOrId
from pynori.kv.values import Data, Duration, Entry, Key, Version


class Namespace:
    """Keys that live together in one shard, apart from the hashed keys and from other namespaces.

    The methods that `Client` has too take the same arguments. Threads may share a namespace, and it can be used after a
    fork.

    Attributes:
        name: The name of the namespace, in lower case.
    """

    def __init__(self, client: Owner, name: str) -> None:
        self._client = client
        self.name = client.current_thread().client.namespace(name).name

    def _current(self) -> tuple[ClientThread, AsyncNamespace]:
        thread = self._client.current_thread()
        return thread, thread.client.namespace(self.name)

    # ---------------------------------------------------------------- writes

    def transaction(self, *, idempotency_key: str | None = None) -> Transaction:
        """Begin to collect conditions and writes, for a `with` block or for `commit`.

        Args:
            idempotency_key: A transaction that writes the same keys with the same string is not applied again for ten
                minutes.
        """
        return Transaction(self._client, self.name, idempotency_key)

    def put(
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
        """Store a value, and return its version.

        Args:
            lease: The key is deleted when this lease ends. A later put without it takes the key out of the lease.
            if_locked: Write only while this lock of the namespace is held. A pair of its key and token works too.

        Raises:
            PreconditionFailed: `if_match` or `if_absent` does not hold.
            LockLost: The lock is no longer held with that token.
            LeaseLost: The lease has ended.
        """
        thread, namespace = self._current()
        return thread.run(
            namespace.put(
                key,
                value,
                ttl=ttl,
                lease=lease,
                if_match=if_match,
                if_absent=if_absent,
                if_locked=if_locked,
                idempotency_key=idempotency_key,
            )
        )

    def delete(
        self,
        key: Data,
        *,
        if_match: Version | None = None,
        if_locked: Guard | None = None,
        idempotency_key: str | None = None,
    ) -> bool:
        """Delete a key, and return whether it existed. The options are those of `put`."""
        thread, namespace = self._current()
        return thread.run(
            namespace.delete(key, if_match=if_match, if_locked=if_locked, idempotency_key=idempotency_key)
        )

    def put_many(
        self, items: Mapping[Key, Data], *, ttl: Duration | None = None, lease: LeaseOrId | None = None
    ) -> dict[Key, Version]:
        """Store up to 1,000 values in one transaction, and return the version of each, which is the same for all."""
        thread, namespace = self._current()
        return thread.run(namespace.put_many(items, ttl=ttl, lease=lease))

    def delete_prefix(self, prefix: Data) -> int:
        """Delete all keys that begin with `prefix`, and return their number.

        Up to 10,000 keys and 64 MB are deleted at one instant, and more in such steps, in the order of the keys.
        """
        thread, namespace = self._current()
        return thread.run(namespace.delete_prefix(prefix))

    # ---------------------------------------------------------------- reads

    def get(self, key: Data, *, stale: bool = False) -> Entry | None:
        """Return the entry of a key, or None."""
        return self.get_with_token(key, stale=stale)[0]

    def get_with_token(self, key: Data, *, stale: bool = False) -> tuple[Entry | None, bytes]:
        """Return the entry of a key or None, and a `resume_token` for a watch of all later changes."""
        thread, namespace = self._current()
        return thread.run(namespace.get_with_token(key, stale=stale))

    def get_many(self, keys: Iterable[Data], *, stale: bool = False) -> list[Entry | None]:
        """Return the entry or None for each of up to 1,000 keys, all as of one instant."""
        thread, namespace = self._current()
        wanted = keys if isinstance(keys, str | bytes) else list(keys)  # a generator runs in the caller's thread
        return thread.run(namespace.get_many(wanted, stale=stale))

    def scan(
        self,
        prefix: Data = b"",
        *,
        start_after: Data = b"",
        limit: int | None = None,
        keys_only: bool = False,
        stale: bool = False,
    ) -> Scan:
        """Iterate over the entries of a prefix in byte order. Each page of 1,000 keys or 3 MB is of one instant."""
        thread, namespace = self._current()
        scan = namespace.scan(prefix, start_after=start_after, limit=limit, keys_only=keys_only, stale=stale)
        return Scan(self._client, thread, scan)

    def watch(
        self,
        key: Data | None = None,
        *,
        prefix: Data | None = None,
        after: Version | None = None,
        resume_token: bytes = b"",
    ) -> Watch:
        """Iterate over the changes of a key or a prefix, in the order in which they were made.

        Args:
            after: Begin with the changes after this version. That of another key of the namespace works only while the
                leader's log reaches back to it; otherwise the watch raises `HistoryGone`.
        """
        thread, namespace = self._current()
        watch = namespace.watch(key, prefix=prefix, after=after, resume_token=resume_token)
        return Watch(self._client, thread, thread.run(watch.__aenter__()))

    # ---------------------------------------------------------------- locks and leases

    def lock(self, key: Data, *, ttl: Duration = 10, timeout: float | None = None, value: Data | None = None) -> Lock:
        """Return a lock as `Client.lock` does. It can guard the writes of this namespace."""
        thread, namespace = self._current()
        return Lock(self._client, thread, namespace.lock(key, ttl=ttl, timeout=timeout, value=value))

    def lease(self, ttl: Duration = 10) -> Lease:
        """Create a lease that this client renews in the background, until it is revoked or the client is closed."""
        thread, namespace = self._current()
        return Lease(self._client, thread, thread.run(namespace.lease(ttl).__aenter__()))

    def grant_lease(self, ttl: Duration) -> int:
        """Create a lease that only `renew_lease` renews, and return its id."""
        thread, namespace = self._current()
        return thread.run(namespace.grant_lease(ttl))

    def renew_lease(self, lease: LeaseOrId) -> None:
        """Let a lease last for its whole TTL again. Raises: LeaseLost."""
        thread, namespace = self._current()
        thread.run(namespace.renew_lease(lease))

    def revoke_lease(self, lease: LeaseOrId) -> None:
        """End a lease and delete its keys. Raises: LeaseLost, if it had ended before."""
        thread, namespace = self._current()
        thread.run(namespace.revoke_lease(lease))


class Transaction(Changes):
    """Conditions and writes that take effect together. A `with` block commits at its end, unless the block raises."""

    def __init__(self, client: Owner, namespace: str, idempotency_key: str | None) -> None:
        self._client = client  # an unreferenced client would close
        self._thread = client.current_thread()
        super().__init__(self._thread.client.router, namespace, idempotency_key)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if error is None and not self._is_sent:
            self.commit()

    def commit(self) -> Version:
        """Apply all writes or none, and return their version. After OutcomeNotKnown, it is safe to call this again.

        Raises:
            PreconditionFailed: A condition of `require` does not hold.
            LockLost: A lock of `require_lock` is no longer held.
            LeaseLost: The lease of a put has ended.
        """
        return values.version_of(self._thread.run(self.send()).version)


class Lease:
    """A lease that is renewed in the background. A `with` block revokes it at its end."""

    def __init__(self, client: Owner, thread: ClientThread, lease: AsyncLease) -> None:
        self._client = client  # an unreferenced client would close
        self._thread = thread
        self._lease = lease

    @property
    def id(self) -> int:
        """The number by which puts name the lease, also those of other clients."""
        return self._lease.id

    @property
    def held(self) -> bool:
        """Whether the lease is certainly still alive, unless another client has revoked it since its last renewal."""
        return self._lease.held

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self._thread.run(self._lease.__aexit__(kind, error, traceback))

    def revoke(self) -> None:
        """End the lease and delete its keys. Raises: LeaseLost, if it had ended before."""
        self._thread.run(self._lease.revoke())
