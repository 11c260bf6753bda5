"""Fair locks in the state machine: a lock is a key with a TTL, and its waiters have tickets in a queue.

Three kinds of records accompany the key. The LOCK record names the holder and its fencing token. Each waiter has a
TICKET, numbered with the index of the entry that queued it, and a WAITER record that leads from its holder number to
that ticket. A ticket has a TTL too, which each request of the waiter renews.

The entry that frees the key also gives it to the first waiter whose ticket has not expired, and tells only that waiter.
The key then expires when the ticket would have. A client can thus count its TTL from just before its last request,
whether it was waiting or holding then, and any number of dead waiters delay the queue by at most one TTL together.

Every deletion of a key goes through `delete_key`, so waiters are never left queued for a key that no longer exists.
"""

from __future__ import annotations

import struct
from contextlib import closing
from typing import NamedTuple

from pynori.keyvalue.commands import FOUND, LOCK_LOST, OUTCOME, QUEUED, RECORD, AcquireLock, ReleaseLock, pack_outcome
from pynori.keyvalue.records import LOCK, TICKET, WAITER, Draft, prefix_end, record_prefix
from pynori.rpc.names import fencing_token

_LOCK = struct.Struct("<QQQQ")
_NUMBER = struct.Struct(">Q")


class _Lock(NamedTuple):
    """What a shard knows of a lock beside its key. The holder is 0 if a plain put has created the key."""

    head: int = 0  # no ticket is below this; a scan from here passes no tombstones of earlier tickets
    holder: int = 0
    token: int = 0
    key_index: int = 0  # of the holder's last write. With any other version, the key was overwritten


def grant_signal(namespace: bytes, key: bytes, holder: int) -> tuple[bytes, bytes]:
    """Return the namespace and key of the event that tells a waiter of its turn. No client can watch that namespace."""
    return namespace + b"\0", _NUMBER.pack(holder) + key


def delete_key(draft: Draft, namespace: bytes, key: bytes) -> None:
    """Delete a key, and give it to the next waiter if it is a lock. The caller reports the deletion to watches."""
    draft.remove_key(namespace, key)
    if draft.get(_name(draft, LOCK, namespace, key)) is not None:
        _hand_over(draft, namespace, key)


def is_held_with(draft: Draft, namespace: bytes, key: bytes, token: int) -> bool:
    lock = _held_lock(draft, namespace, key)
    return lock is not None and lock.token == token


def acquire(draft: Draft, command: AcquireLock) -> bytes:
    """Take or renew a lock, or take or renew a place in its queue. Return the outcome, with the token if it is held."""
    namespace, key = command.namespace, command.key
    _drop_if_expired(draft, namespace, key)
    expires = draft.stamp + command.ttl_ms
    held = _held_lock(draft, namespace, key)
    if held is not None and held.holder == command.holder:
        lock = held
    elif command.is_renewal:
        return OUTCOME.pack(LOCK_LOST, draft.term, draft.index)
    elif draft.get_key(namespace, key) is None:
        lock = _Lock(draft.index, command.holder, fencing_token(draft.term, draft.index))
    else:
        if command.may_wait:
            _enqueue(draft, command, expires)
        return OUTCOME.pack(QUEUED, draft.term, draft.index)
    _hold(draft, namespace, key, lock, command.value, expires)
    return pack_outcome(FOUND, draft.term, draft.index, lock.token)


def release(draft: Draft, command: ReleaseLock) -> bytes | None:
    """Give up a lock or a place in its queue. The outcome tells whether the lock was held."""
    namespace, key = command.namespace, command.key
    held = _held_lock(draft, namespace, key)
    if held is None or held.holder != command.holder:
        _dequeue(draft, namespace, key, command.holder)
        return OUTCOME.pack(LOCK_LOST, draft.term, draft.index)
    draft.changes.append((namespace, key, None, False))
    delete_key(draft, namespace, key)
    return None


def _name(draft: Draft, kind: bytes, namespace: bytes, key: bytes) -> bytes:
    """Return the name of a lock's LOCK record, or the prefix of its TICKET or WAITER records."""
    return record_prefix(draft.side, namespace, kind) + len(key).to_bytes(2, "big") + key


def _stored_lock(draft: Draft, namespace: bytes, key: bytes) -> _Lock | None:
    record = draft.get(_name(draft, LOCK, namespace, key))
    return None if record is None else _Lock(*_LOCK.unpack_from(record, RECORD.size))


def _held_lock(draft: Draft, namespace: bytes, key: bytes) -> _Lock | None:
    """Return the state of a lock if its holder still has the key."""
    lock = _stored_lock(draft, namespace, key)
    record = draft.get_key(namespace, key)
    if lock is None or record is None or draft.version_of(record)[1] != lock.key_index:
        return None
    return lock


def _drop_if_expired(draft: Draft, namespace: bytes, key: bytes) -> None:
    """Delete an expired key now, so that a newcomer does not pass those who wait for it."""
    if draft.has_expired(namespace, key):
        draft.changes.append((namespace, key, None, True))
        delete_key(draft, namespace, key)


def _hold(draft: Draft, namespace: bytes, key: bytes, lock: _Lock, value: bytes, expires: int) -> None:
    """Write the key for the lock's holder, and record that this is the holder's version."""
    if lock.key_index != draft.index:  # else this entry has just handed the lock over, and reported that
        draft.changes.append((namespace, key, value, False))
    draft.put_key(namespace, key, value, expires)
    draft.put_record(_name(draft, LOCK, namespace, key), _LOCK.pack(*lock._replace(key_index=draft.index)))


def _enqueue(draft: Draft, command: AcquireLock, expires: int) -> None:
    """Give a waiter a ticket, or extend the one that it has."""
    namespace, key = command.namespace, command.key
    holder = _NUMBER.pack(command.holder)
    waiter_name = _name(draft, WAITER, namespace, key) + holder
    waiter = draft.get_live(waiter_name)
    if waiter is None:
        _dequeue(draft, namespace, key, command.holder)
    ticket = _NUMBER.pack(draft.index) if waiter is None else waiter[RECORD.size :]
    draft.put_record(waiter_name, ticket, expires)
    draft.put_record(_name(draft, TICKET, namespace, key) + ticket, holder + command.value, expires)
    if _stored_lock(draft, namespace, key) is None:
        draft.put_record(_name(draft, LOCK, namespace, key), _LOCK.pack(*_Lock(head=draft.index)))


def _dequeue(draft: Draft, namespace: bytes, key: bytes, holder: int) -> None:
    """Remove a waiter's ticket, if it has one."""
    waiter_name = _name(draft, WAITER, namespace, key) + _NUMBER.pack(holder)
    if (waiter := draft.get(waiter_name)) is not None:
        draft.delete_record(waiter_name)
        draft.delete_record(_name(draft, TICKET, namespace, key) + waiter[RECORD.size :])


def _hand_over(draft: Draft, namespace: bytes, key: bytes) -> None:
    """Give a free lock to its first waiter, or forget the lock if nobody waits."""
    first = _first_ticket(draft, namespace, key)
    if first is None:
        draft.delete_record(_name(draft, LOCK, namespace, key))
        return
    ticket, record = first
    (holder,) = _NUMBER.unpack_from(record, RECORD.size)
    _dequeue(draft, namespace, key, holder)
    lock = _Lock(ticket + 1, holder, fencing_token(draft.term, draft.index))
    value = record[RECORD.size + _NUMBER.size :]
    _, _, expires = RECORD.unpack_from(record)
    _hold(draft, namespace, key, lock, value, expires)
    draft.changes.append((*grant_signal(namespace, key, holder), b"", False))


def _first_ticket(draft: Draft, namespace: bytes, key: bytes) -> tuple[int, bytes] | None:
    """Return the number and the record of the first ticket that has not expired."""
    lock = _stored_lock(draft, namespace, key) or _Lock()
    prefix = _name(draft, TICKET, namespace, key)
    with closing(draft.scan(prefix + _NUMBER.pack(lock.head), prefix_end(prefix))) as cursor:
        for name, _, _ in cursor:
            if (record := draft.get_live(name)) is not None:
                return _NUMBER.unpack_from(name, len(prefix))[0], record
    return None
