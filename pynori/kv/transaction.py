"""The transactions of a namespace. Conditions and writes are collected in the client, and sent together."""

from __future__ import annotations

from typing import Protocol, Self

from pynori.errors import InvalidArgument
from pynori.kv import values
from pynori.kv.retries import Attempts
from pynori.kv.routing import Router
from pynori.kv.values import Data, Duration, Version, as_bytes
from pynori.rpc import messages, methods
from pynori.rpc.messages import Condition, TransactRequest, TransactResponse


class HeldLock(Protocol):
    @property
    def namespace(self) -> str: ...
    @property
    def key(self) -> bytes: ...
    @property
    def token(self) -> int: ...


class GrantedLease(Protocol):
    @property
    def id(self) -> int: ...


Guard = HeldLock | tuple[Data, int]  # a lock, or its key and fencing token
LeaseOrId = GrantedLease | int


class Changes:
    """What the blocking and the asyncio transaction share. Each method returns the transaction, for chaining."""

    def __init__(self, router: Router, namespace: str, idempotency_key: str | None) -> None:
        self.version: Version | None = None  # of all that it has written, once it is committed
        self._router = router
        self._namespace = namespace
        self._idempotency_key = router.idempotency_key_for(idempotency_key)
        self._conditions: list[Condition] = []
        self._puts: list[messages.Write] = []
        self._deletes: list[bytes] = []
        self._prefixes: list[bytes] = []
        self._is_sent = False

    def require(
        self, key: Data, *, version: Version | None = None, value: Data | None = None, exists: bool | None = None
    ) -> Self:
        """Commit only if the key has this version, has this value, or does or does not exist."""
        self._check_open()
        has_expectation = version is not None or value is not None
        if exists is None and not has_expectation:
            raise InvalidArgument("a condition needs a version, a value or exists, got none of them")
        if exists is not None and not exists and has_expectation:
            raise InvalidArgument("exists=False excludes a version and a value")
        condition = Condition(as_bytes(key, "key"), values.version_message(version, "version"))
        if value is not None:
            condition.value = messages.Value(as_bytes(value, "value"))
        if exists:
            condition.exists = True
        elif exists is not None:
            condition.version = messages.Version()
        self._conditions.append(condition)
        return self

    def require_lock(self, lock: Guard) -> Self:
        """Commit only while a lock of this namespace is held with its token. Otherwise `commit` raises LockLost."""
        self._check_open()
        if isinstance(lock, tuple) and len(lock) == 2:
            key, token = lock
        elif not isinstance(lock, tuple) and getattr(lock, "namespace", None) == self._namespace:
            key, token = lock.key, lock.token
        else:
            raise InvalidArgument(f"a guard must be a lock of the namespace '{self._namespace}', or its key and token")
        self._conditions.append(Condition(as_bytes(key, "key"), lock_token=values.as_id(token, "the token of a lock")))
        return self

    def put(self, key: Data, value: Data, *, ttl: Duration | None = None, lease: LeaseOrId | None = None) -> Self:
        self._check_open()
        lease_id = 0 if lease is None else id_of(lease)
        self._puts.append(messages.Write(as_bytes(key, "key"), as_bytes(value, "value"), values.ttl_ms(ttl), lease_id))
        return self

    def delete(self, key: Data) -> Self:
        self._check_open()
        self._deletes.append(as_bytes(key, "key"))
        return self

    def delete_prefix(self, prefix: Data) -> Self:
        """Delete the keys that began with `prefix` before the transaction. Its own puts stay."""
        self._check_open()
        self._prefixes.append(as_bytes(prefix, "prefix"))
        return self

    def _check_open(self) -> None:
        if self._is_sent:
            raise InvalidArgument("a transaction cannot be changed after its commit. Begin a new one.")

    async def send(self) -> TransactResponse:
        """Commit, and return the whole response. A second call repeats the first, and is not applied again."""
        self._is_sent = True
        request = TransactRequest(
            self._namespace, self._conditions, self._puts, self._deletes, self._prefixes, self._idempotency_key
        )
        response = await transact(self._router, request)
        self.version = values.version_of(response.version)
        return response


class AsyncTransaction(Changes):
    """A transaction for asyncio. An `async with` block commits it at its end, unless the block raises."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if error is None and not self._is_sent:
            await self.commit()

    async def commit(self) -> Version:
        """Apply all writes or none, and return their version. Raises: PreconditionFailed, LockLost, LeaseLost."""
        return values.version_of((await self.send()).version)


async def transact(router: Router, request: TransactRequest) -> TransactResponse:
    attempts = Attempts(router.timeout_s, is_write=True)
    return await router.call(methods.TRANSACT, request, request.namespace.encode("ascii"), attempts)


def id_of(lease: LeaseOrId) -> int:
    return values.as_id(getattr(lease, "id", lease), "the id of a lease")
