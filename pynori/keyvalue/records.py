"""The layout of the records in a shard's store, and `Draft`, which collects the changes of one entry. See FORMAT.md.

A store has two tables: the hashed keys, and the records of namespaces and locks. Every record of both begins with a
term, an index and the shard time at which it expires. The hashed key space counts as the namespace with the empty name.

A *name* is the key under which a record is stored, as opposed to a user's key. Its first byte selects the table. Each
table exists twice, once for each *side*: one side is in use, and a restore fills the other. Each also has an *expiry
index*, which lists its names in the order in which they expire.
"""

from __future__ import annotations

import struct
from collections.abc import Callable

from pynori_core.keyvalue import Group, KeyState

from pynori.keyvalue.commands import RECORD
from pynori.keyvalue.types import Cursor, Disk, Version

STATE_KEY = b"m"
HASHED_KEYS = (b"k", b"l")  # the prefixes of the tables, by side
RECORDS = (b"n", b"o")
EXPIRY_INDEXES = {b"k": b"x", b"l": b"y", b"n": b"t", b"o": b"u"}  # by table

# The kinds of records in a namespace. An export relies on leases coming before keys.
LEASE, BINDING, LOCK, KEY, TICKET, WAITER = b"a", b"b", b"h", b"k", b"q", b"w"

LEASED = 1 << 63  # set in the expiration of a key whose other bits are the id of its lease
LONG_AGO = 1  # the expiration of a key whose lease no longer exists

_STATE = struct.Struct("<BQIQQQQQ")
_CACHED_SIZE_BYTES_MAX = 4_096  # of a record that a draft keeps after reading it

Change = tuple[bytes, bytes, bytes | None, bool]  # namespace, key, new value, and whether the key has expired
Read = Callable[[bytes], bytes | None]


class ShardState(KeyState):
    """The bookkeeping of a shard's state machine, which is stored under STATE_KEY."""

    __slots__ = ("due", "loading", "restored")

    def __init__(self, stored: bytes | None) -> None:
        numbers = _STATE.unpack(stored or bytes(_STATE.size))
        self.side = numbers[0]  # which prefixes hold the keys; a restore fills the others
        self.due: int = numbers[1]  # nothing expires before this shard time; 0: nothing expires
        # The current generation of idempotency keys, and the shard time and log index at which it ends. The keys of the
        # previous generation are still honored too.
        self.generation, self.generation_stamp_max, self.generation_index_max = numbers[2:5]
        self.loading: int = numbers[5]  # the index at which the running restore began
        self.restored: Version = (numbers[6], numbers[7])  # the version of the keys of the last restore

    def pack(self) -> bytes:
        generation = (self.generation, self.generation_stamp_max, self.generation_index_max)
        return _STATE.pack(self.side, self.due, *generation, self.loading, *self.restored)


def prefix_end(prefix: bytes) -> bytes:
    """Return the first key after all that begin with a prefix, which must have a byte below 255."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1])


def record_prefix(side: int, namespace: bytes, kind: bytes) -> bytes:
    return RECORDS[side] + namespace + b"\0" + kind


def key_prefix(side: int, namespace: bytes) -> bytes:
    return RECORDS[side] + namespace + b"\0" + KEY if namespace else HASHED_KEYS[side]


def lease_name(side: int, namespace: bytes, lease: int) -> bytes:
    return record_prefix(side, namespace, LEASE) + lease.to_bytes(8, "big")


def binding_prefix(side: int, namespace: bytes, lease: int) -> bytes:
    """Return the prefix of the records that list the keys of a lease."""
    return record_prefix(side, namespace, BINDING) + lease.to_bytes(8, "big")


def split_name(name: bytes) -> tuple[bytes, bytes, bytes]:
    """Return the namespace, the kind and the rest of a name in the table of records."""
    namespace, _, rest = name[1:].partition(b"\0")
    return namespace, rest[:1], rest[1:]


def expiry_name(name: bytes, expires: int) -> bytes:
    """Return the name of a record's entry in the expiry index of its table."""
    return EXPIRY_INDEXES[name[:1]] + expires.to_bytes(8, "big") + name[1:]


def lease_expiration(read: Read, side: int, namespace: bytes, lease: int) -> int:
    """Return the shard time at which a lease expires, or LONG_AGO if it no longer exists."""
    record = read(lease_name(side, namespace, lease))
    return LONG_AGO if record is None else RECORD.unpack_from(record)[2]


class Draft:
    """The changes of one entry. Its reads see them, but the disk gets them only with `write`.

    A read that fails therefore leaves the shard as it was, and the entry can be applied again. The engine's batch must
    be settled before the first read.
    """

    __slots__ = (
        "_cache",
        "_disk",
        "_store",
        "_writes",
        "changes",
        "due",
        "index",
        "read_bytes",
        "restored",
        "side",
        "stamp",
        "term",
    )

    def __init__(self, disk: Disk, group: Group, term: int, index: int, stamp: int) -> None:
        state: ShardState = group.state
        self.term = term
        self.index = index
        self.stamp = stamp
        self.side = state.side
        self.due = state.due
        self.restored = state.restored
        self.changes: list[Change] = []  # for watches; only those that the entry itself does not show
        self.read_bytes = 0
        self._disk = disk
        self._store = group.store
        self._cache: dict[bytes, bytes | None] = {}
        self._writes: dict[bytes, bytes | None] = {}

    # ------------------------------------------------------------ any record

    def get(self, name: bytes) -> bytes | None:
        if name in self._cache:
            return self._cache[name]
        record = self._disk.get(self._store, name)
        if record is not None:
            self.read_bytes += len(record)
        if record is None or len(record) <= _CACHED_SIZE_BYTES_MAX:
            self._cache[name] = record
        return record

    def get_live(self, name: bytes) -> bytes | None:
        """Return a record that has no lease, unless it has expired."""
        record = self.get(name)
        if record is None or 0 < RECORD.unpack_from(record)[2] <= self.stamp:
            return None
        return record

    def scan(self, start: bytes, end: bytes) -> Cursor:
        """Return the records as they were before this entry."""
        return self._disk.scan(self._store, start, end)

    def put(self, name: bytes, stored: bytes | None) -> None:
        """Store bytes as they are, or delete the record if `stored` is None. The expiry index is not updated."""
        self._cache[name] = self._writes[name] = stored

    def put_record(self, name: bytes, value: bytes, expires: int = 0) -> None:
        """Store a value with this entry's version, and update the expiry index. An `expires` of 0 means never."""
        self._unindex(name)
        self.put(name, RECORD.pack(self.term, self.index, expires) + value)
        self.index_expiration(name, expires)

    def delete_record(self, name: bytes) -> None:
        self._unindex(name)
        self.put(name, None)

    def index_expiration(self, name: bytes, expires: int) -> None:
        """Add a name to the expiry index at the shard time `expires`. Do nothing if that is 0, which means never."""
        if expires:
            self.put(expiry_name(name, expires), b"")
            self.note_due(expires)

    def note_due(self, expires: int) -> None:
        """Bring the shard's next expiration forward to `expires`, unless an earlier one is due."""
        if not 0 < self.due <= expires:
            self.due = expires

    def _unindex(self, name: bytes) -> None:
        record = self.get(name)
        if record is not None and (expires := RECORD.unpack_from(record)[2]):
            self.put(expiry_name(name, expires), None)

    # ------------------------------------------------------------ keys

    def get_key(self, namespace: bytes, key: bytes) -> bytes | None:
        """Return the record of a key, unless it or its lease has expired."""
        record = self.get(key_prefix(self.side, namespace) + key)
        if record is None:
            return None
        expires = RECORD.unpack_from(record)[2]
        if expires >= LEASED:
            expires = lease_expiration(self.get, self.side, namespace, expires - LEASED)
        return None if 0 < expires <= self.stamp else record

    def has_expired(self, namespace: bytes, key: bytes) -> bool:
        """Return whether a key has expired, but is still stored, so that watches have not been told."""
        return self.get(key_prefix(self.side, namespace) + key) is not None and self.get_key(namespace, key) is None

    def version_of(self, record: bytes) -> Version:
        term, index, _ = RECORD.unpack_from(record)
        return (term, index) if index else self.restored

    def put_key(self, namespace: bytes, key: bytes, value: bytes, expires: int) -> None:
        """Store a key. `expires` is a shard time, LEASED plus the id of a lease, or 0 for never."""
        name = key_prefix(self.side, namespace) + key
        self._unlink(namespace, key, name)
        self.put(name, RECORD.pack(self.term, self.index, expires) + value)
        if expires >= LEASED:
            self.put(binding_prefix(self.side, namespace, expires - LEASED) + key, b"")
        elif expires:
            self.index_expiration(name, expires)

    def remove_key(self, namespace: bytes, key: bytes) -> None:
        """Delete a key without regard to a lock on it. Most callers need `locks.delete_key` instead."""
        name = key_prefix(self.side, namespace) + key
        self._unlink(namespace, key, name)
        self.put(name, None)

    def _unlink(self, namespace: bytes, key: bytes, name: bytes) -> None:
        """Take the present record of a key out of its lease, or out of the expiry index."""
        record = self.get(name)
        expires = 0 if record is None else RECORD.unpack_from(record)[2]
        if expires >= LEASED:
            self.put(binding_prefix(self.side, namespace, expires - LEASED) + key, None)
        elif expires:
            self.put(expiry_name(name, expires), None)

    # ------------------------------------------------------------ the end

    def write(self) -> None:
        batch = self._disk.batch
        for name, stored in self._writes.items():
            if stored is None:
                batch.delete(self._store, name)
            else:
                batch.put(self._store, name, stored)
