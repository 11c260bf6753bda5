"""Leases in the state machine: one record with a TTL, on which any number of keys of its namespace depend.

A key stores the id of its lease in place of an expiration, so a renewal writes one record, and all keys of a lease end
at the same instant. They are deleted afterwards, in steps of bounded size.
"""

from __future__ import annotations

import struct
from contextlib import closing

from pynori import limits
from pynori.keyvalue import locks
from pynori.keyvalue.commands import (
    FOUND,
    LEASE_LOST,
    OUTCOME,
    RECORD,
    GrantLease,
    RenewLease,
    RevokeLease,
    pack_outcome,
)
from pynori.keyvalue.records import LONG_AGO, Draft, binding_prefix, lease_name, prefix_end

TTL = struct.Struct("<Q")  # the value of a lease's record, in milliseconds


def is_live(draft: Draft, namespace: bytes, lease: int) -> bool:
    return draft.get_live(lease_name(draft.side, namespace, lease)) is not None


def grant(draft: Draft, command: GrantLease) -> bytes:
    """Create a lease, and return the outcome with its id. That is the proposed one, unless it is taken."""
    lease = command.lease
    while draft.get(lease_name(draft.side, command.namespace, lease)) is not None:
        lease += 1
    name = lease_name(draft.side, command.namespace, lease)
    draft.put_record(name, TTL.pack(command.ttl_ms), draft.stamp + command.ttl_ms)
    return pack_outcome(FOUND, draft.term, draft.index, lease)


def renew(draft: Draft, command: RenewLease) -> bytes:
    """Let a lease last for its whole TTL again, and return the outcome with that TTL."""
    name = lease_name(draft.side, command.namespace, command.lease)
    record = draft.get_live(name)
    if record is None:
        return OUTCOME.pack(LEASE_LOST, draft.term, draft.index)
    (ttl_ms,) = TTL.unpack_from(record, RECORD.size)
    draft.put_record(name, TTL.pack(ttl_ms), draft.stamp + ttl_ms)
    return pack_outcome(FOUND, draft.term, draft.index, ttl_ms)


def revoke(draft: Draft, command: RevokeLease) -> bytes | None:
    if not is_live(draft, command.namespace, command.lease):
        return OUTCOME.pack(LEASE_LOST, draft.term, draft.index)
    end(draft, command.namespace, command.lease, is_expired=False)
    return None


def end(draft: Draft, namespace: bytes, lease: int, is_expired: bool) -> None:
    """Delete a lease and its keys. If they are too many for one entry, the next expiration goes on with the rest."""
    name = lease_name(draft.side, namespace, lease)
    draft.delete_record(name)
    prefix = binding_prefix(draft.side, namespace, lease)
    with closing(draft.scan(prefix, prefix_end(prefix))) as cursor:
        for count, (binding, _, _) in enumerate(cursor):
            if count == limits.KV_DELETIONS_MAX or draft.read_bytes > limits.KV_DELETIONS_SIZE_BYTES_MAX:
                draft.index_expiration(name, max(draft.stamp, LONG_AGO))
                return
            key = binding[len(prefix) :]
            draft.changes.append((namespace, key, None, is_expired))
            locks.delete_key(draft, namespace, key)
