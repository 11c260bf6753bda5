"""Splits a shard's export into *parts* of bounded size, validates such parts, and loads them. See FORMAT.md.

The parts with hashed keys come first, and then those with the leases and keys of namespaces. The queues of locks are
left out: a restore ends every lock, and a waiter takes a new ticket with its next request.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec
from pynori_core.keyvalue import Group, shard_of

from pynori import limits
from pynori.errors import InvalidArgument
from pynori.keyvalue import commands, leases
from pynori.keyvalue.commands import RECORD, Item
from pynori.keyvalue.messages import Number
from pynori.keyvalue.records import (
    BINDING,
    HASHED_KEYS,
    KEY,
    LEASE,
    LEASED,
    RECORDS,
    Draft,
    ShardState,
    lease_name,
    prefix_end,
    split_name,
)
from pynori.keyvalue.types import Disk
from pynori.rpc.names import parse_namespace

OF_NAMESPACES = b"n"  # the first byte of such a part, with which no array of MessagePack begins


class LeaseItem(msgspec.Struct, array_like=True, tag=1, gc=False):
    namespace: bytes
    lease: Number
    ttl_ms: Number
    left_ms: Number


class KeyItem(msgspec.Struct, array_like=True, tag=2, gc=False):
    namespace: bytes
    key: bytes
    value: bytes
    term: Number
    index: Number
    ttl_ms: Number
    lease: Number


_decode_namespace_items = msgspec.msgpack.Decoder(list[LeaseItem | KeyItem]).decode


def items_of(part: bytes) -> list[Item]:
    """Return key, value, term, index and time to live of each hashed key in a part. Raises: InvalidArgument."""
    try:
        return [] if part.startswith(OF_NAMESPACES) else commands.decode_items(part)
    except msgspec.DecodeError as error:
        raise _malformed(error) from None


def namespace_items_of(part: bytes) -> list[LeaseItem | KeyItem]:
    """Return the leases and keys of namespaces in a part. Raises: InvalidArgument."""
    try:
        return _decode_namespace_items(part[1:]) if part.startswith(OF_NAMESPACES) else []
    except msgspec.DecodeError as error:
        raise _malformed(error) from None


def _malformed(error: msgspec.DecodeError) -> InvalidArgument:
    return InvalidArgument(f"a part of a shard's export is malformed: {error}")


class Cutter:
    """Produces the parts of one export. It sees the shard as it was at its creation, at the shard time `now`."""

    def __init__(self, disk: Disk, group: Group, now: int) -> None:
        state: ShardState = group.state
        self._now = now
        self._restored = state.restored
        tables = (HASHED_KEYS[state.side], RECORDS[state.side])
        self._cursors = [disk.scan(group.store, table, prefix_end(table)) for table in tables]
        self._hashed_items = self._read_hashed_keys()
        self._namespace_items = self._read_namespaces()

    def next_part(self) -> bytes:
        """Return the next part, or no bytes at the end."""
        if items := _take(self._hashed_items):
            return commands.encode(items)
        if items := _take(self._namespace_items):
            return OF_NAMESPACES + commands.encode([item for item in items if item is not None])
        return b""

    def close(self) -> None:
        for cursor in self._cursors:
            cursor.close()

    def _read_hashed_keys(self) -> Iterator[tuple[object, int]]:
        """Yield each item with its size."""
        for name, record, _ in self._cursors[0]:
            term, index, expires = RECORD.unpack_from(record)
            if not 0 < expires <= self._now:
                version = (term, index) if index else self._restored
                item = (name[1:], record[RECORD.size :], *version, expires and expires - self._now)
                yield item, len(name) + len(record)

    def _read_namespaces(self) -> Iterator[tuple[object, int]]:
        """Yield each lease and key of the namespaces with its size.

        None is yielded for a lease's binding and for a key whose lease has ended. These are not exported, but they take
        time to read, so they count towards the size of a part.
        """
        live_leases: set[tuple[bytes, int]] = set()
        for name, record, _ in self._cursors[1]:
            namespace, kind, rest = split_name(name)
            if kind == BINDING:
                yield None, 0
            if kind not in (LEASE, KEY):
                continue
            term, index, expires = RECORD.unpack_from(record)
            lease = max(0, expires - LEASED)  # 0 unless this is a key with a lease
            if lease and (namespace, lease) not in live_leases:
                yield None, len(record)
                continue
            if 0 < expires <= self._now:
                continue
            left_ms = 0 if lease or not expires else expires - self._now
            if kind == LEASE:
                lease = int.from_bytes(rest, "big")
                live_leases.add((namespace, lease))
                yield LeaseItem(namespace, lease, leases.TTL.unpack_from(record, RECORD.size)[0], left_ms), len(name)
            else:
                term, index = (term, index) if index else self._restored
                item = KeyItem(namespace, rest, record[RECORD.size :], term, index, left_ms, lease)
                yield item, len(name) + len(record)


def _take(sized_items: Iterator[tuple[object, int]]) -> list[object]:
    """Take as many items as one part holds."""
    items = []
    total_bytes = 0
    for item, size_bytes in sized_items:
        items.append(item)
        total_bytes += size_bytes + limits.SHARD_ITEM_OVERHEAD_BYTES
        if total_bytes >= limits.SHARD_PART_SIZE_BYTES:
            break
    return items


def check_part(part: bytes, shard: int, shard_count: int) -> None:
    """Raise InvalidArgument unless a part is well formed, within the limits, and belongs to this shard."""
    if len(part) > limits.KV_PAGE_SIZE_BYTES:
        limit = limits.KV_PAGE_SIZE_BYTES
        raise InvalidArgument(f"a part of an export must have at most {limit} bytes, got {len(part)}")
    for key, value, _, _, ttl_ms in items_of(part):
        _check_key(key, value, ttl_ms)
        _check_shard("key", key, shard, shard_count)
    for item in namespace_items_of(part):
        if parse_namespace(item.namespace.decode("latin-1")) != item.namespace:
            raise InvalidArgument(f"the namespace {item.namespace!r} of the export is not in lower case")
        _check_shard("namespace", item.namespace, shard, shard_count)
        if isinstance(item, KeyItem):
            _check_key(item.key, item.value, item.ttl_ms)
        elif not (item.lease and all(0 < ms <= limits.KV_TTL_MS_MAX for ms in (item.ttl_ms, item.left_ms))):
            raise InvalidArgument(f"the lease {item.lease} of the export has no valid id or TTL")


def _check_key(key: bytes, value: bytes, ttl_ms: int) -> None:
    is_within = len(value) <= limits.KV_VALUE_SIZE_BYTES_MAX and ttl_ms <= limits.KV_TTL_MS_MAX
    if not (0 < len(key) <= limits.KV_KEY_SIZE_BYTES_MAX and is_within):
        raise InvalidArgument(f"the key {key[:64]!r} of the export, its value or its TTL is beyond the limits")


def _check_shard(what: str, name: bytes, shard: int, shard_count: int) -> None:
    if (owner := shard_of(name, shard_count)) != shard:
        raise InvalidArgument(
            f"the {what} {name[:64]!r} belongs to shard {owner}, not {shard}. Restore an export to the same shard of a"
            " cluster with the same shard count."
        )


def load_part(draft: Draft, part: bytes) -> None:
    """Store the items of a checked part. The draft must be that of the spare side, with the version (0, 0)."""
    for key, value, _, _, ttl_ms in items_of(part):
        name = HASHED_KEYS[draft.side] + key
        expires = draft.stamp + ttl_ms if ttl_ms else 0
        draft.put(name, RECORD.pack(0, 0, expires) + value)
        draft.index_expiration(name, expires)
    for item in namespace_items_of(part):
        if isinstance(item, LeaseItem):
            name = lease_name(draft.side, item.namespace, item.lease)
            draft.put_record(name, leases.TTL.pack(item.ttl_ms), draft.stamp + item.left_ms)
        else:
            own_expiration = draft.stamp + item.ttl_ms if item.ttl_ms else 0
            expires = LEASED + item.lease if item.lease else own_expiration
            draft.put_key(item.namespace, item.key, item.value, expires)
