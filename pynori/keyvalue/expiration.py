"""Deletes expired keys, leases and tickets of lock queues. This is what applying an empty log entry does.

Each table of a shard has an *expiry index*, which lists the names of its records in the order in which they expire. One
entry deletes a bounded number of them. If more are due, `draft.due` stays in the past, and the leader appends another
empty entry (`deadlines.py`).
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from itertools import islice

from pynori import limits
from pynori.keyvalue import leases, locks
from pynori.keyvalue.commands import RECORD
from pynori.keyvalue.records import (
    EXPIRY_INDEXES,
    HASHED_KEYS,
    KEY,
    LEASE,
    RECORDS,
    Draft,
    expiry_name,
    prefix_end,
    split_name,
)


def expire(draft: Draft) -> list[bytes]:
    """Delete what has expired, and set `draft.due` to the next expiration. Return the hashed keys that were deleted."""
    since = draft.due
    draft.due = 0
    expired_keys = []
    for name, expires in _due_names(draft, HASHED_KEYS[draft.side], since):
        if _expires_at(draft, name, expires):
            expired_keys.append(name[1:])
            locks.delete_key(draft, b"", name[1:])
    read_bytes_max = draft.read_bytes + limits.KV_DELETIONS_SIZE_BYTES_MAX
    for name, expires in _due_names(draft, RECORDS[draft.side], since):
        _expire_record(draft, name, expires)
        if len(draft.changes) >= limits.KV_EXPIRATIONS_MAX or draft.read_bytes > read_bytes_max:
            draft.note_due(expires)
            break
    return expired_keys


def _due_names(draft: Draft, table: bytes, since: int) -> Iterator[tuple[bytes, int]]:
    """Take the names that are due out of a table's expiry index, and yield each with its shard time."""
    index_prefix = EXPIRY_INDEXES[table]
    with closing(draft.scan(index_prefix + since.to_bytes(8, "big"), prefix_end(index_prefix))) as cursor:
        for position, (index_key, _, _) in enumerate(islice(cursor, limits.KV_EXPIRATIONS_MAX + 1)):
            # An index key has a prefix byte, 8 bytes of shard time, and the name without its first byte.
            expires = int.from_bytes(index_key[1:9], "big")
            if expires > draft.stamp or position == limits.KV_EXPIRATIONS_MAX:
                draft.note_due(expires)
                return
            name = table + index_key[9:]
            draft.put(expiry_name(name, expires), None)
            yield name, expires


def _expires_at(draft: Draft, name: bytes, expires: int) -> bool:
    """Return whether a record is still the one that an entry of the expiry index was made for."""
    record = draft.get(name)
    return record is not None and RECORD.unpack_from(record)[2] == expires


def _expire_record(draft: Draft, name: bytes, expires: int) -> None:
    """End an expired lease, or delete an expired key of a namespace or another expired record."""
    namespace, kind, rest = split_name(name)
    if kind == LEASE and draft.get_live(name) is None:  # also one that has ended earlier, and still has keys
        leases.end(draft, namespace, int.from_bytes(rest, "big"), is_expired=True)
    elif kind == KEY and _expires_at(draft, name, expires):
        draft.changes.append((namespace, rest, None, True))
        locks.delete_key(draft, namespace, rest)
    elif _expires_at(draft, name, expires):
        draft.delete_record(name)
