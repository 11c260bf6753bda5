"""The calls for namespaces and for fair locks, on any node.

A namespace lives in the shard to which its name hashes, so each call goes to one Raft group. Names are those that
`parse_namespace` returns. As in `keys.py`, each call takes a callback, which gets the result or an error exactly once.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from hashlib import blake2b
from typing import Any, NamedTuple, TypeVar

import msgspec
from pynori_core.keyvalue import GROW, READ, SHRINK, STALE, Result, result_of, shard_of

from pynori import limits
from pynori.errors import InvalidArgument, KeyMissing, LeaseLost, LimitExceeded, LockLost, PynoriError, VersionMismatch
from pynori.keyvalue import arguments, commands
from pynori.keyvalue.arguments import seconds_of, shard_range
from pynori.keyvalue.commands import (
    FOUND,
    AcquireLock,
    AnyCommand,
    GrantLease,
    ListQuery,
    Outcome,
    ReadQuery,
    ReleaseLock,
    RenewLease,
    RevokeLease,
    Transaction,
    unpack_outcome,
)
from pynori.keyvalue.locks import grant_signal
from pynori.keyvalue.node import Node
from pynori.keyvalue.queries import NOT_THERE
from pynori.keyvalue.scans import Request, Scan
from pynori.keyvalue.types import Page
from pynori.keyvalue.used_shards import UsedShards
from pynori.keyvalue.watches import Deliver, Target, Watch, Watches

T = TypeVar("T")
Done = Callable[[T | PynoriError], object]

_EXTENDED = bytes([commands.EXTENDED])
_LEASE_BITS = 52  # ids stay exact in JSON
_decode_read = msgspec.msgpack.Decoder(tuple[int, list[bytes]]).decode
_decode_page = msgspec.msgpack.Decoder(tuple[int, bytes, bool]).decode


class Reading(NamedTuple):
    """Keys as of one instant. `resume` is a token for a watch that sees every later change of their namespace."""

    results: list[Result]
    resume: bytes


class EncodedPage(NamedTuple):
    resume: bytes
    entries: bytes  # the repeated field of a ScanResponse
    more: bool


class Namespaces:
    def __init__(self, node: Node, used: UsedShards, watches: Watches) -> None:
        self._node = node
        self._engine = node.engine
        self._used = used
        self._watches = watches
        self._count = len(node.engine.groups)

    # ------------------------------------------------------------ reads

    def read(
        self, namespace: bytes, keys: Sequence[bytes], done: Done[Reading], timeout_ms: float = 0, stale: bool = False
    ) -> None:
        """Read several keys of a namespace at one instant."""
        try:
            for key in keys:
                arguments.check_key(key)
        except PynoriError as error:
            done(error)
            return

        def reading(token: bytes, outcomes: list[bytes]) -> Reading:
            return Reading(list(map(result_of, outcomes)), token)

        query = ReadQuery(namespace, list(keys))
        self._query(query, _decode_read, reading, ([NOT_THERE] * len(keys),), done, timeout_ms, stale)

    def encode_page(self, query: ListQuery, done: Done[EncodedPage], timeout_ms: float, stale: bool) -> None:
        """Read what `scan` does, in the form in which a gRPC response has it. The query's count must not be 0."""
        longest = max(query.prefix, query.after or b"", key=len)
        if len(longest) > limits.KV_KEY_SIZE_BYTES_MAX:
            done(arguments.bad_key(longest))
        else:
            self._query(query, _decode_page, EncodedPage, (b"", False), done, timeout_ms, stale)

    def _query(
        self,
        query: ReadQuery | ListQuery,
        decode: Callable[[bytes], tuple[Any, ...]],
        make_result: Callable[..., T],
        of_unused_shard: tuple[Any, ...],
        done: Done[T],
        timeout_ms: float,
        stale: bool,
    ) -> None:
        """Run a query whose outcome begins with the applied index.

        `make_result` gets a resume token for that index, and the rest of the decoded outcome. `of_unused_shard` takes
        the place of that rest if the shard has never been written to.
        """
        shards = shard_range(query.namespace, self._count)
        timeout_s = seconds_of(timeout_ms)

        def result_of_outcome(outcome: bytes) -> T:
            applied, *rest = decode(outcome)
            return make_result(self._watches.tokens.encode(shards[0], [applied]), *rest)

        def confirmed(error: PynoriError | None) -> None:
            if error is None and shards[0] in self._used:
                kind = STALE if stale else READ
                self._engine.submit(shards[0], kind, commands.encode(query), done, result_of_outcome, timeout_s)
            else:
                done(error or make_result(self._watches.tokens.encode(shards[0], [0]), *of_unused_shard))

        self._used.confirm(shards, confirmed, timeout_s, stale)

    def scan(
        self,
        namespace: bytes,
        prefix: bytes,
        done: Done[Page],
        timeout_ms: float = 0,
        after: bytes | None = None,
        limit: int = 1_000,
        stale: bool = False,
        keys_only: bool = False,
    ) -> None:
        """Read a page of keys at one instant."""
        request = Request(shard_range(namespace, self._count), namespace, prefix, after, limit, stale, keys_only)
        Scan(self._engine, self._used, self._watches.tokens, request, done, seconds_of(timeout_ms)).start()

    def names(self, done: Done[Page], timeout_ms: float = 0, after: bytes | None = None, limit: int = 1_000) -> None:
        """Read a page whose keys are the names of the namespaces that have keys."""
        request = Request(range(self._count), commands.ALL_NAMESPACES, b"", after, limit, False, True)
        Scan(self._engine, self._used, self._watches.tokens, request, done, seconds_of(timeout_ms)).start()

    def watch(
        self,
        namespace: bytes,
        key: bytes,
        deliver: Deliver,
        is_prefix: bool = False,
        after_index: int | None = None,
        resume: bytes = b"",
        after_term: int = 0,
    ) -> Watch:
        """Watch as `Keys.watch` does. All events have one order, and those of a transaction come together."""
        watch = Watch(self._watches, Target(namespace, key, is_prefix), shard_range(namespace, self._count), deliver)
        self._watches.open(watch, after_index, after_term, resume)
        return watch

    # ------------------------------------------------------------ transactions and leases

    def transact(self, transaction: Transaction, done: Done[Outcome], timeout_ms: float = 0) -> None:
        """Apply a transaction. The outcome's number counts the deleted keys; its key is set if a prefix has more."""
        try:
            arguments.check_transaction(transaction)
            shard = self._shard_of(transaction)
            if transaction.idempotency_key:
                put_keys = [put.key for put in transaction.puts]
                written = [sorted(set(keys)) for keys in (put_keys, transaction.deletes, transaction.prefixes)]
                transaction = _with_scope(transaction, written)
        except PynoriError as error:
            done(error)
            return
        kind = GROW if transaction.puts else SHRINK
        decode = partial(_transaction_outcome, transaction)
        self._engine.submit(shard, kind, _EXTENDED + commands.encode(transaction), done, decode, seconds_of(timeout_ms))

    def _shard_of(self, transaction: Transaction) -> int:
        """Return the shard of a transaction. Without a namespace, a transaction must concern exactly one key."""
        if transaction.namespace:
            return shard_of(transaction.namespace, self._count)
        keys = {condition.key for condition in transaction.conditions}
        keys.update([put.key for put in transaction.puts], transaction.deletes)
        if len(keys) != 1 or transaction.prefixes:
            raise InvalidArgument("a transaction over several keys needs a namespace")
        return shard_of(keys.pop(), self._count)

    def grant_lease(
        self, namespace: bytes, ttl_ms: int, done: Done[Outcome], timeout_ms: float = 0, idempotency_key: bytes = b""
    ) -> None:
        """Create a lease. The outcome's number is its id."""
        lease = self._node.new_number() % 2**_LEASE_BITS + 1
        self._submit(GrantLease(namespace, idempotency_key, lease, ttl_ms), GROW, done, timeout_ms)

    def renew_lease(self, namespace: bytes, lease: int, done: Done[Outcome], timeout_ms: float = 0) -> None:
        """Restart the TTL of a lease. The outcome's number is that TTL."""
        self._submit(RenewLease(namespace, b"", lease), SHRINK, done, timeout_ms)

    def revoke_lease(
        self, namespace: bytes, lease: int, done: Done[Outcome], timeout_ms: float = 0, idempotency_key: bytes = b""
    ) -> None:
        self._submit(RevokeLease(namespace, idempotency_key, lease), SHRINK, done, timeout_ms)

    # ------------------------------------------------------------ locks, also of hashed keys

    def acquire(self, command: AcquireLock, done: Done[Outcome], timeout_ms: float = 0) -> None:
        """Ask for a lock. The outcome's number is the fencing token, or 0 if somebody else holds the lock."""
        self._submit(command, SHRINK if command.is_renewal else GROW, done, timeout_ms)

    def watch_turn(self, command: AcquireLock, queued: Outcome, deliver: Deliver) -> Watch:
        """Watch for the event with which a waiter gets its lock. The event's version gives the fencing token."""
        target = Target(*grant_signal(command.namespace, command.key, command.holder), is_prefix=False)
        shards = shard_range(command.namespace or command.key, self._count)
        watch = Watch(self._watches, target, shards, deliver)
        self._watches.start(watch, {shards[0]: queued.index})
        return watch

    def release(self, command: ReleaseLock, done: Done[Outcome], timeout_ms: float = 0) -> None:
        """Give up a lock, or a place in its queue. The result is LockLost unless the lock was held."""
        self._submit(command, SHRINK, done, timeout_ms)

    def _submit(self, command: AnyCommand, kind: int, done: Done[Outcome], timeout_ms: float) -> None:
        """Check and submit a command of a lease or a lock."""
        try:
            subject = _check(command)
            if command.idempotency_key:
                command = _with_scope(command, subject)
        except PynoriError as error:
            done(error)
            return
        name = command.namespace
        if not name and isinstance(command, AcquireLock | ReleaseLock):
            name = command.key
        payload = _EXTENDED + commands.encode(command)
        self._engine.submit(shard_of(name, self._count), kind, payload, done, _outcome, seconds_of(timeout_ms))


def _with_scope[Scoped: AnyCommand](command: Scoped, subject: object) -> Scoped:
    """Return a command whose idempotency key counts only for its namespace, its kind and what it changes."""
    arguments.check_idempotency_key(command.idempotency_key)
    scope = commands.encode((command.namespace, command.__struct_config__.tag, subject, command.idempotency_key))
    return msgspec.structs.replace(command, idempotency_key=blake2b(scope, digest_size=16).digest())


def _check(command: AnyCommand) -> object:
    """Check the arguments of a command of a lease or a lock, and return what it changes."""
    if isinstance(command, GrantLease | AcquireLock):
        arguments.check_required_ttl(command.ttl_ms)
    if isinstance(command, AcquireLock) and len(command.value) > (most := limits.KV_LOCK_VALUE_SIZE_BYTES_MAX):
        raise LimitExceeded(f"the value of a lock must have at most {most} bytes, got {len(command.value)}")
    if isinstance(command, RenewLease | RevokeLease):
        arguments.check_lease(command.lease)
        return command.lease
    if isinstance(command, AcquireLock | ReleaseLock):
        arguments.check_key(command.key)
        if not command.holder:
            raise InvalidArgument("the holder of a lock must be a random number other than 0")
        return command.key, command.holder
    return None


def _outcome(data: bytes) -> Outcome | PynoriError:
    """Decode the outcome of a command of a lease or a lock."""
    outcome = unpack_outcome(data)
    if outcome.status == commands.REUSED:
        return InvalidArgument(commands.KEY_REUSED)
    if outcome.status == commands.LEASE_LOST:
        return LeaseLost("the lease has expired, was revoked, or is not one of this namespace")
    if outcome.status == commands.LOCK_LOST:
        return LockLost("the lock is not held by this holder")
    return outcome


def _transaction_outcome(transaction: Transaction, data: bytes) -> Outcome | PynoriError:
    """Decode the outcome of a transaction. An error names the key of the condition that has failed."""
    outcome = unpack_outcome(data)
    if outcome.status == FOUND:
        return outcome
    if outcome.status == commands.REUSED:
        return InvalidArgument(commands.KEY_REUSED)
    if outcome.status == commands.LEASE_LOST:
        return LeaseLost(f"the lease {outcome.number} has expired, was revoked, or is not one of this namespace")
    if outcome.status == commands.TOO_MANY:
        return LimitExceeded(
            f"the prefixes of a transaction must have at most {limits.KV_DELETIONS_MAX} keys and"
            f" {limits.KV_DELETIONS_SIZE_BYTES_MAX} bytes of values, got more. Delete them outside a transaction."
        )
    # A repetition under the same idempotency key may have fewer conditions than the first attempt.
    failed = transaction.conditions[outcome.number : outcome.number + 1]
    key = repr(failed[0].key[:100]) if failed else "of an earlier attempt"
    if outcome.status == commands.LOCK_LOST:
        return LockLost(f"the lock {key} is no longer held with this token, so nothing was written")
    if outcome.status == commands.NO_VERSION:
        return KeyMissing(f"the condition does not hold: the key {key} does not exist")
    return VersionMismatch(
        f"the condition does not hold: the key {key} has term {outcome.term} and index {outcome.index}"
    )
