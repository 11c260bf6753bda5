"""Transactions in the state machine: conditions, deletions and puts within one namespace, all or nothing."""

from __future__ import annotations

from contextlib import closing

from pynori import limits
from pynori.keyvalue import leases, locks
from pynori.keyvalue.commands import (
    FOUND,
    LEASE_LOST,
    LOCK_LOST,
    MISMATCH,
    NO_VERSION,
    OUTCOME,
    RECORD,
    TOO_MANY,
    Condition,
    Transaction,
    pack_outcome,
)
from pynori.keyvalue.records import LEASED, Draft, key_prefix, prefix_end
from pynori.keyvalue.types import ABSENT


def apply(draft: Draft, transaction: Transaction) -> bytes | None:
    """Apply a transaction, and return its outcome. A transaction that fails has changed nothing in the draft."""
    namespace = transaction.namespace
    if (refusal := _refusal(draft, transaction)) is not None:
        return refusal
    outcome = None
    if transaction.deletes or transaction.prefixes:
        keys, has_more = _keys_to_delete(draft, transaction)
        if has_more and not transaction.is_partial:
            return OUTCOME.pack(TOO_MANY, draft.term, draft.index)
        count = _delete(draft, transaction, keys)
        outcome = pack_outcome(FOUND, draft.term, draft.index, count, keys[-1] if has_more else b"")
    for key, value, ttl_ms, lease in transaction.puts:
        if draft.has_expired(namespace, key):
            draft.changes.append((namespace, key, None, True))
        draft.put_key(namespace, key, value, LEASED + lease if lease else ttl_ms and draft.stamp + ttl_ms)
    return outcome


def _refusal(draft: Draft, transaction: Transaction) -> bytes | None:
    """Return the outcome of a transaction that must fail, or None if all its conditions hold.

    A lost lock or lease is reported before any other failure, because no retry can overcome it.
    """
    namespace = transaction.namespace
    for position, condition in enumerate(transaction.conditions):
        if condition.lock_token and not locks.is_held_with(draft, namespace, condition.key, condition.lock_token):
            return pack_outcome(LOCK_LOST, 0, 0, position)
    for put in transaction.puts:
        if put.lease and not leases.is_live(draft, namespace, put.lease):
            return pack_outcome(LEASE_LOST, 0, 0, put.lease)
    for position, condition in enumerate(transaction.conditions):
        record = draft.get_key(namespace, condition.key)
        if _holds(draft, condition, record):
            continue
        if record is None:
            return pack_outcome(NO_VERSION, 0, 0, position)
        return pack_outcome(MISMATCH, *draft.version_of(record), position)
    return None


def _holds(draft: Draft, condition: Condition, record: bytes | None) -> bool:
    if record is None:
        return condition.version == ABSENT and condition.value is None and not condition.must_exist
    if condition.version is not None and condition.version != draft.version_of(record):
        return False
    return condition.value is None or condition.value == record[RECORD.size :]


def _keys_to_delete(draft: Draft, transaction: Transaction) -> tuple[list[bytes], bool]:
    """Return the keys that a transaction deletes, and whether its prefixes have further keys beyond the limits."""
    keys = dict.fromkeys(transaction.deletes)
    table = key_prefix(draft.side, transaction.namespace)
    count = size_bytes = 0
    for prefix in transaction.prefixes:
        end = prefix_end(table + prefix)
        start = table + max(prefix, transaction.start_after and transaction.start_after + b"\0")
        with closing(draft.scan(min(start, end), end)) as cursor:
            for name, record, _ in cursor:
                count += 1
                size_bytes += len(record) - RECORD.size
                if count > limits.KV_DELETIONS_MAX or size_bytes > limits.KV_DELETIONS_SIZE_BYTES_MAX:
                    return list(keys), True
                keys[name[len(table) :]] = None
    return list(keys), False


def _delete(draft: Draft, transaction: Transaction, keys: list[bytes]) -> int:
    """Delete those of the keys that exist and that the transaction does not put again. Return their number."""
    namespace = transaction.namespace
    replaced = {put.key for put in transaction.puts}
    deleted = [key for key in keys if key not in replaced and draft.get_key(namespace, key) is not None]
    for key in deleted:
        draft.changes.append((namespace, key, None, False))
        locks.delete_key(draft, namespace, key)
    return len(deleted)
