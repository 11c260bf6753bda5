"""The queries that read keys from the state of a shard. See FORMAT.md.

A linearizable read must not report a key as expired until the shard has applied an entry whose shard time is at or past
the expiration. If a query meets a key that has expired only by the leader's clock, it returns None. The engine then
runs it again after an entry of a later shard time has been applied. A stale read treats such a key as missing.
"""

from __future__ import annotations

from contextlib import closing
from functools import partial

from pynori_core.base import Busy
from pynori_core.keyvalue import Group, encode_entries, result_of

from pynori import limits
from pynori.errors import InvalidArgument
from pynori.keyvalue.commands import MISSING, RECORD, ListQuery, ReadQuery, ScanQuery, encode
from pynori.keyvalue.records import (
    KEY,
    LEASED,
    RECORDS,
    ShardState,
    key_prefix,
    lease_expiration,
    prefix_end,
    split_name,
)
from pynori.keyvalue.types import Cold, Cursor, Disk

NOT_THERE = bytes([MISSING])
NO_RESULT = result_of(NOT_THERE)
_READ_SIZE_BYTES_MAX = 64 * limits.MIB  # of the values that a scan reads, also of those that it leaves out
_pack_record, _unpack_record = RECORD.pack, RECORD.unpack_from


class Reader:
    """One query of one shard, which has arrived at the shard time `now`."""

    __slots__ = ("_disk", "_group", "_is_stale", "_leases", "_now", "_state")

    def __init__(self, disk: Disk, group: Group, now: int, is_stale: bool) -> None:
        self._disk = disk
        self._group = group
        self._state: ShardState = group.state
        self._now = now
        self._is_stale = is_stale
        self._leases: dict[int, int] = {}  # the expirations of those that were looked up

    def get(self, namespace: bytes, key: bytes) -> bytes | None:
        """Return the outcome of reading a key. Raise Cold if that would have to wait for the device."""
        name = key_prefix(self._state.side, namespace) + key
        try:
            record = self._disk.peek(self._group.store, name)
        except Busy:
            raise Cold(self._group.store, name) from None
        return NOT_THERE if record is None else self._outcome(namespace, record)

    def read(self, query: ReadQuery) -> bytes | None:
        """Return the applied index, and the outcome of each key."""
        outcomes = []
        size_bytes = 0
        for key in query.keys:
            outcome = self.get(query.namespace, key)
            if outcome is None:
                return None
            outcomes.append(outcome)
            size_bytes += len(key) + len(outcome)
            if size_bytes > limits.KV_PAGE_SIZE_BYTES:
                raise InvalidArgument(
                    f"keys that are read at one instant must have at most {limits.KV_PAGE_SIZE_BYTES} bytes with their"
                    " values, got more. Read fewer at a time, or use a scan."
                )
        return encode((self._group.applied, outcomes))

    def scan(self, query: ScanQuery) -> bytes | None:
        """Return the applied index, the items, and the last key that was read if more follow."""
        table = key_prefix(self._state.side, query.namespace)
        items: list[tuple[bytes, bytes, int]] = []  # key, outcome, and the size of a value that is too large to send
        last_key = None
        size_bytes = read_bytes = 0
        with closing(self._rows(table, query)) as cursor:
            for count, (name, record, _) in enumerate(cursor):
                is_full = count >= query.count or size_bytes >= query.size_bytes or read_bytes > _READ_SIZE_BYTES_MAX
                if last_key is not None and is_full:
                    return encode((self._group.applied, items, last_key))
                last_key = name[len(table) :]
                value_size = len(record) - RECORD.size
                read_bytes += value_size
                omitted_bytes = value_size if value_size > query.value_size_bytes else 0
                outcome = self._outcome(query.namespace, record[: RECORD.size] if omitted_bytes else record)
                if outcome is None:
                    return None
                if outcome is not NOT_THERE:
                    items.append((last_key, outcome, omitted_bytes))
                    size_bytes += len(last_key) + value_size - omitted_bytes
        return encode((self._group.applied, items, None))

    def encode_page(self, query: ListQuery) -> bytes | None:
        """Return the applied index, the encoded entries, and whether more follow."""
        table = key_prefix(self._state.side, query.namespace)
        size_bytes = limits.RPC_RESPONSE_SIZE_BYTES
        outcome_of = partial(self._outcome, query.namespace)
        with closing(self._rows(table, query)) as cursor:
            page = encode_entries(
                cursor, len(table), query.count, size_bytes, query.keys_only, self._is_stale, outcome_of
            )
        return None if page is None else encode((self._group.applied, *page))

    def _rows(self, table: bytes, query: ScanQuery | ListQuery) -> Cursor:
        """Return a cursor over the records that have the query's prefix and come after `query.after`."""
        start = table + (query.prefix if query.after is None else max(query.prefix, query.after + b"\0"))
        end = prefix_end(table + query.prefix)
        return self._disk.scan(self._group.store, min(start, end), end)

    def list_namespaces(self, query: ScanQuery) -> bytes:
        """Return the namespaces that have stored keys, in the form of a scan whose keys are their names."""
        table = RECORDS[self._state.side]
        # A zero byte ends the namespace in a record's name, so appending the byte 1 skips all records of a namespace.
        start = table + (query.after or b"") + b"\1"
        items: list[tuple[bytes, bytes, int]] = []
        while (name := self._first_name(start, prefix_end(table))) is not None:
            namespace, kind, _ = split_name(name)
            if kind < KEY:  # a lease or a lock: jump to the keys of its namespace
                start = key_prefix(self._state.side, namespace)
                continue
            start = table + namespace + b"\1"
            if kind != KEY:
                continue
            if len(items) == query.count:
                return encode((self._group.applied, items, items[-1][0]))
            items.append((namespace, b"\0", 0))
        return encode((self._group.applied, items, None))

    def _first_name(self, start: bytes, end: bytes) -> bytes | None:
        with closing(self._disk.scan(self._group.store, start, end)) as cursor:
            return next((name for name, _, _ in cursor), None)

    def _outcome(self, namespace: bytes, record: bytes) -> bytes | None:
        """Turn a stored record into the outcome of a get. Return None if the log has yet to decide its expiration."""
        term, index, expires = _unpack_record(record)
        # An index of 0 marks a restored key. The first byte of an outcome is its status, and 0 is FOUND.
        if index and not expires:
            return b"\0" + record
        if expires >= LEASED:
            expires = self._lease_expiration(namespace, expires - LEASED)
        stamp = self._group.stamp
        if 0 < expires <= max(self._now, stamp):
            return NOT_THERE if self._is_stale or expires <= stamp else None
        term, index = (term, index) if index else self._state.restored
        return b"\0" + _pack_record(term, index, expires and expires - self._now) + record[RECORD.size :]

    def _lease_expiration(self, namespace: bytes, lease: int) -> int:
        if lease not in self._leases:
            self._leases[lease] = lease_expiration(self._read, self._state.side, namespace, lease)
        return self._leases[lease]

    def _read(self, name: bytes) -> bytes | None:
        return self._disk.get(self._group.store, name)
