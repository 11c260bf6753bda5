"""Validates the arguments of key-value calls, so that every replica can apply a command that reaches the log.

The `check_*` functions raise InvalidArgument or LimitExceeded.
"""

from __future__ import annotations

from pynori_core.keyvalue import shard_of

from pynori import limits
from pynori.errors import InvalidArgument, LimitExceeded, PynoriError
from pynori.keyvalue.commands import Condition, Transaction
from pynori.keyvalue.types import Put, Version

_KEY_MAX = limits.KV_KEY_SIZE_BYTES_MAX
_VALUE_MAX = limits.KV_VALUE_SIZE_BYTES_MAX
_CALL_S = limits.KV_TIMEOUT_MS / 1_000
_LEASE_END = 2**63


def seconds_of(timeout_ms: float) -> float:
    """Convert a caller's timeout to seconds, capped at KV_TIMEOUT_MS_MAX. A timeout of 0 selects the default."""
    return min(timeout_ms, limits.KV_TIMEOUT_MS_MAX) / 1_000 if timeout_ms > 0 else _CALL_S


def shard_range(name: bytes, shard_count: int) -> range:
    """Return the shard of a hashed key or of a namespace, as a range of one."""
    shard = shard_of(name, shard_count)
    return range(shard, shard + 1)


def bad_key(key: bytes) -> PynoriError:
    """Return the error for a key that is empty or too long."""
    if not key:
        return InvalidArgument("a key must have at least one byte")
    return LimitExceeded(f"a key must have at most {_KEY_MAX} bytes, got {len(key)}")


def refusal_of(put: Put) -> PynoriError | None:
    """Return the error for an invalid put or delete of a hashed key, or None if it is valid."""
    key, value, ttl_ms, if_match, idempotency_key = put
    try:
        check_put(key, value, ttl_ms)
        check_idempotency_key(idempotency_key)
        _check_version(if_match)
    except PynoriError as error:
        return error
    return None


def check_key(key: bytes) -> None:
    if not 0 < len(key) <= _KEY_MAX:
        raise bad_key(key)


def check_put(key: bytes, value: bytes, ttl_ms: int) -> None:
    if not 0 < len(key) <= _KEY_MAX:
        raise bad_key(key)
    if len(value) > _VALUE_MAX:
        raise LimitExceeded(f"a value must have at most {_VALUE_MAX} bytes, got {len(value)}")
    if not 0 <= ttl_ms <= limits.KV_TTL_MS_MAX:
        raise InvalidArgument(f"a TTL must be between 0 and {limits.KV_TTL_MS_MAX} ms, got {ttl_ms}")


def check_required_ttl(ttl_ms: int) -> None:
    if not 0 < ttl_ms <= limits.KV_TTL_MS_MAX:
        raise InvalidArgument(f"a TTL must be between 1 and {limits.KV_TTL_MS_MAX} ms, got {ttl_ms}")


def check_idempotency_key(idempotency_key: bytes) -> None:
    if len(idempotency_key) > (most := limits.KV_IDEMPOTENCY_KEY_SIZE_BYTES_MAX):
        raise LimitExceeded(f"an idempotency key must have at most {most} bytes, got {len(idempotency_key)}")


def check_lease(lease: int) -> None:
    if not 0 < lease < _LEASE_END:
        raise InvalidArgument(f"the id of a lease must be between 1 and {_LEASE_END - 1}, got {lease}")


def check_transaction(transaction: Transaction) -> None:
    """Raise InvalidArgument or LimitExceeded for a transaction that breaks a rule or a limit."""
    write_count = len(transaction.puts) + len(transaction.deletes) + len(transaction.prefixes)
    if max(write_count, len(transaction.conditions)) > (most := limits.KV_TRANSACTION_ITEMS_MAX):
        raise LimitExceeded(
            f"a transaction must have at most {most} conditions and {most} writes, got {len(transaction.conditions)}"
            f" and {write_count}"
        )
    for condition in transaction.conditions:
        _check_condition(condition)
    written: set[bytes] = set()
    for key, value, ttl_ms, lease in transaction.puts:
        check_put(key, value, ttl_ms)
        _check_written_once(key, written)
        if lease:
            check_lease(lease)
        if lease and ttl_ms:
            raise InvalidArgument(f"a put may have a TTL or a lease, got both for the key {key[:100]!r}")
    for key in transaction.deletes:
        check_key(key)
        _check_written_once(key, written)
    for prefix in (*transaction.prefixes, transaction.start_after):
        if len(prefix) > _KEY_MAX:
            raise bad_key(prefix)
    if (transaction.is_partial or transaction.start_after) and not write_count == len(transaction.prefixes) == 1:
        raise InvalidArgument("only a transaction that deletes one prefix and writes nothing else can be partial")


def _check_written_once(key: bytes, written: set[bytes]) -> None:
    if key in written:
        raise InvalidArgument(f"a transaction may write each key once, got {key[:100]!r} twice")
    written.add(key)


def _check_condition(condition: Condition) -> None:
    check_key(condition.key)
    _check_version(condition.version)
    if condition.version is None and condition.value is None and not (condition.must_exist or condition.lock_token):
        raise InvalidArgument(f"the condition on the key {condition.key[:100]!r} requires nothing")


def _check_version(version: Version | None) -> None:
    if version is not None and not (0 <= version[0] < 2**64 and 0 <= version[1] < 2**64):
        raise InvalidArgument(f"a version must be two unsigned 64-bit integers, got {version}")
