"""The state machine of keys: what commands do to a shard's store, and what queries read from it. See FORMAT.md.

Everything is decided by the entry: conditions, idempotency keys and expiration depend only on the state before it and
on its shard time. Shard time is not the time of day. A leader carries it on with its monotonic clock, so no skew or
jump makes a key expire early. A linearizable read does not call a key expired before an entry has said so.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from itertools import islice

import msgspec
from pynori_core.base import Busy
from pynori_core.shards import COMMAND, EMPTY, Engine, Group, KeyState

from pynori import limits
from pynori.errors import HistoryGone, InvalidArgument, Unavailable
from pynori.shards import commands
from pynori.shards.commands import (
    CHANGE_HEAD,
    CONDITION,
    DELETE,
    FOUND,
    MISMATCH,
    MISSING,
    NO_VERSION,
    OUTCOME,
    PUT,
    RECORD,
    ChangesQuery,
    ExportQuery,
    ScanQuery,
)
from pynori.shards.node import ENTRY, outcome_key
from pynori.shards.types import Cold, Cursor, Disk, Event, Scheduler

_STATE_KEY = b"m"
_STATE = struct.Struct("<BQIQQQQQ")
_DATA = (b"k", b"l")  # by side
_EXPIRY = (b"x", b"y")
_IDEMPOTENCY = b"i"
_KEY_AT = ENTRY.size + CHANGE_HEAD.size
_unpack_change = struct.Struct(ENTRY.format + CHANGE_HEAD.format[1:]).unpack_from
_pack_record, _unpack_record = RECORD.pack, RECORD.unpack_from
_encode = msgspec.msgpack.Encoder().encode
_decode_keys = msgspec.msgpack.Decoder(list[bytes]).decode
_NOT_THERE = bytes([MISSING])


class _State(KeyState):
    """What is stored under _STATE_KEY, in this order."""

    __slots__ = ("due", "loading", "restored")

    def __init__(self, stored: bytes | None) -> None:
        numbers = _STATE.unpack(stored or bytes(_STATE.size))
        self.side = numbers[0]  # which prefixes hold the keys; a restore fills the others
        self.due: int = numbers[1]  # no key expires before this shard time; 0: none expires
        # Of idempotency keys. Those of the generation before it count too.
        self.generation, self.generation_stamp_max, self.generation_index_max = numbers[2:5]
        self.loading: int = numbers[5]  # the index at which the running restore began
        self.restored: tuple[int, int] = (numbers[6], numbers[7])  # the version of the keys of the last restore

    def pack(self) -> bytes:
        return _STATE.pack(
            self.side, self.due, self.generation, self.generation_stamp_max, self.generation_index_max, self.loading,
            *self.restored,
        )  # fmt: skip


@dataclass(slots=True)
class _Export:
    cursor: Cursor
    items: Iterator[tuple[bytes, bytes, int]]
    now: int
    restored: tuple[int, int]
    used_at: float
    number: int = -1  # of `part`, which is kept in case the query is repeated
    part: bytes = b""


def prefix_end(prefix: bytes) -> bytes:
    """The first key after all that begin with a prefix, which must have a byte below 255."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1])


class KeyMachine:
    def __init__(self) -> None:
        self.due: dict[int, int] = {}
        self._exports: dict[int, _Export] = {}

    def attach(self, engine: Engine, disk: Disk, loop: Scheduler) -> None:
        self._engine, self._disk, self._loop = engine, disk, loop
        self._batch, self._put, self._settle = disk.batch, disk.batch.put, engine.settle

    def _get(self, group: Group, key: bytes) -> bytes | None:
        self._settle()
        return self._disk.get(group.store, key)

    def _state(self, group: Group) -> _State:
        state = group.state = _State(self._get(group, _STATE_KEY))
        if state.due:
            self.due[group.shard] = state.due
        return state

    def _save(self, group: Group, state: _State) -> None:
        self._put(group.store, _STATE_KEY, state.pack())
        if state.due:
            self.due[group.shard] = state.due
        else:
            self.due.pop(group.shard, None)

    # ------------------------------------------------------------ commands

    def apply(self, group: Group, index: int, entry: bytes) -> bytes | None:
        state: _State = group.state or self._state(group)
        if entry[ENTRY.size - 1] == EMPTY:
            return self._expire(group, state, ENTRY.unpack_from(entry)[1])
        if entry[ENTRY.size] > DELETE:
            return self._restore(group, state, index, entry)
        return self._change(group, state, index, entry)

    def _change(self, group: Group, state: _State, index: int, entry: bytes) -> bytes | None:
        term, stamp, _, _, operation, has_condition, key_size, idempotency_size, ttl_ms = _unpack_change(entry)
        end = _KEY_AT + key_size + idempotency_size
        key, outcome, stored_expires, version = entry[_KEY_AT : _KEY_AT + key_size], None, 0, None
        name = bytes([operation]) + key_size.to_bytes(2, "big") + entry[_KEY_AT:end]
        if idempotency_size and (first := self._remembered(group, state, name)) is not None:
            return first
        if has_condition or ttl_ms or operation == DELETE:
            if (record := self._get(group, _DATA[state.side] + key)) is not None:
                stored_term, stored_index, stored_expires = _unpack_record(record)
                if not 0 < stored_expires <= stamp:
                    version = (stored_term, stored_index) if stored_index else state.restored
            if has_condition and CONDITION.unpack_from(entry, end) != (version or (0, 0)):
                outcome = OUTCOME.pack(MISMATCH, *version) if version else OUTCOME.pack(NO_VERSION, 0, 0)
            elif operation == DELETE and version is None:
                outcome = OUTCOME.pack(MISSING, term, index)
        if idempotency_size:
            self._remember(group, state, name, outcome or OUTCOME.pack(FOUND, term, index), stamp, index)
        if outcome is not None:
            return outcome
        if stored_expires:
            self._batch.delete(group.store, _EXPIRY[state.side] + stored_expires.to_bytes(8, "big") + key)
        if operation == DELETE:
            self._batch.delete(group.store, _DATA[state.side] + key)
            return None
        expires = ttl_ms and stamp + ttl_ms
        value = entry[end + CONDITION.size * has_condition :]
        self._store(group, state.side, key, _pack_record(term, index, expires) + value, expires)
        if expires and not 0 < state.due <= expires:
            state.due = expires
            self._save(group, state)
        return None

    def _store(self, group: Group, side: int, key: bytes, record: bytes, expires: int) -> None:
        self._put(group.store, _DATA[side] + key, record)
        if expires:
            self._put(group.store, _EXPIRY[side] + expires.to_bytes(8, "big") + key, b"")

    def _remembered(self, group: Group, state: _State, name: bytes) -> bytes | None:
        if not state.generation:
            return None
        first = self._get(group, _generation_key(state.generation) + name)
        if first is None and state.generation > 1:
            return self._disk.get(group.store, _generation_key(state.generation - 1) + name)
        return first

    def _remember(self, group: Group, state: _State, name: bytes, outcome: bytes, stamp: int, index: int) -> None:
        if stamp > state.generation_stamp_max or index > state.generation_index_max:
            if state.generation > 1:
                self._batch.delete_range(group.store, _IDEMPOTENCY, _generation_key(state.generation))
            state.generation += 1
            state.generation_stamp_max = stamp + limits.KV_IDEMPOTENCY_MS
            state.generation_index_max = index + limits.KV_IDEMPOTENCY_WRITES
            self._save(group, state)
        self._put(group.store, _generation_key(state.generation) + name, outcome)

    def _expire(self, group: Group, state: _State, stamp: int) -> bytes | None:
        """Delete keys whose time has come; returns them, for watches."""
        if not 0 < state.due <= stamp:
            return None
        prefix, data, due, expired = _EXPIRY[state.side], _DATA[state.side], 0, []
        self._settle()
        with closing(self._disk.scan(group.store, prefix + state.due.to_bytes(8, "big"), prefix_end(prefix))) as cursor:
            names = [name for name, _, _ in islice(cursor, limits.KV_EXPIRATIONS_MAX + 1)]
        for position, name in enumerate(names):
            expires = int.from_bytes(name[1:9], "big")
            if expires > stamp or position == limits.KV_EXPIRATIONS_MAX:
                due, names = expires, names[:position]
                break
            record = self._disk.get(group.store, data + name[9:])
            if record is not None and _unpack_record(record)[2] == expires:
                expired.append(name[9:])
        for name in (*names, *(data + key for key in expired)):
            self._batch.delete(group.store, name)
        state.due = due
        self._save(group, state)
        return _encode(expired) if expired else None

    def _restore(self, group: Group, state: _State, index: int, entry: bytes) -> bytes | None:
        """Begin to fill the other side, add keys to it, or switch to it."""
        term, stamp, _, _ = ENTRY.unpack_from(entry)
        operation, begun = commands.RESTORE_HEAD.unpack_from(entry, ENTRY.size)
        spare = 1 - state.side
        if operation != commands.BEGIN_RESTORE and begun != state.loading:
            return OUTCOME.pack(MISMATCH, 0, 0)
        if operation == commands.LOAD:
            for key, value, _, _, ttl_ms in commands.decode_items(entry[ENTRY.size + commands.RESTORE_HEAD.size :]):
                expires = ttl_ms and stamp + ttl_ms
                self._store(group, spare, key, _pack_record(0, 0, expires) + value, expires)
            return None
        if operation == commands.FINISH_RESTORE:
            state.side, spare, state.restored, state.due = spare, state.side, (term, index), 1
        state.loading = index if operation == commands.BEGIN_RESTORE else 0
        for prefix in (_DATA[spare], _EXPIRY[spare]):
            self._batch.delete_range(group.store, prefix, prefix_end(prefix))
        self._save(group, state)
        return None

    # ------------------------------------------------------------ queries

    def query(self, group: Group, query: bytes, now: int, is_stale: bool) -> bytes | None:
        state: _State = group.state or self._state(group)
        self._settle()
        if query[0] != commands.GET:
            return self._query(group, state, commands.decode_query(query), now, is_stale)
        key = _DATA[state.side] + query[1:]
        try:
            record = self._disk.peek(group.store, key)
        except Busy:
            raise Cold(group.store, key) from None
        if record is None:
            return _NOT_THERE
        term, index, expires = _unpack_record(record)
        if 0 < expires <= max(now, group.stamp):
            return _NOT_THERE if is_stale or expires <= group.stamp else None
        term, index = (term, index) if index else state.restored
        return b"\0" + _pack_record(term, index, expires and expires - now) + record[RECORD.size :]

    def _query(self, group: Group, state: _State, query: commands.AnyQuery, now: int, is_stale: bool) -> bytes | None:
        if isinstance(query, ScanQuery):
            return self._scan(group, state, query, now, is_stale)
        if isinstance(query, ChangesQuery):
            return self._changes(group, query)
        if isinstance(query, ExportQuery):
            return self._export(group, state, query, now)
        return _encode(group.applied)

    def _scan(self, group: Group, state: _State, query: ScanQuery, now: int, is_stale: bool) -> bytes | None:
        data = _DATA[state.side]
        start = data + (query.prefix if query.after is None else max(query.prefix, query.after + b"\0"))
        items: list[tuple[bytes, bytes, int]] = []
        last, size_bytes, end = None, 0, prefix_end(data + query.prefix)
        with closing(self._disk.scan(group.store, min(start, end), end)) as cursor:
            for count, (name, record, _) in enumerate(cursor):
                if last is not None and (count >= query.count or size_bytes >= query.size_bytes):
                    return _encode((group.applied, items, last))
                last = name[1:]
                term, index, expires = _unpack_record(record)
                if 0 < expires <= max(now, group.stamp):
                    if is_stale or expires <= group.stamp:
                        continue
                    return None
                size = len(record) - RECORD.size
                head = _pack_record(*((term, index) if index else state.restored), expires and expires - now)
                value = record[RECORD.size :] if size <= query.value_size_bytes else b""
                items.append((last, b"\0" + head + value, size - len(value)))
                size_bytes += len(last) + len(value)
        return _encode((group.applied, items, None))

    def _changes(self, group: Group, query: ChangesQuery) -> bytes:
        """The events of applied entries after an index, the index up to which they go, and whether more follow."""
        if query.after < group.before:
            raise HistoryGone(
                f"the changes of shard {group.shard} after index {query.after} are no longer kept; the oldest is"
                f" {group.before + 1}. Read the keys again, and watch from there."
            )
        index, events, size_bytes = query.after, list[Event](), 0
        while index < group.applied and size_bytes < limits.SHARD_PART_SIZE_BYTES:
            entry = self._engine.entry(group, index + 1)
            size_bytes += len(entry) + limits.SHARD_ITEM_OVERHEAD_BYTES
            found = self._events(group, index + 1, entry)
            if found is None and index == query.after:
                raise HistoryGone(f"shard {group.shard} was restored. Read the keys again, and watch from there.")
            if found is None:
                break
            index += 1
            events += [each for each in found if each.key.startswith(query.prefix)]
        return _encode((index, index < group.applied, events))

    def _events(self, group: Group, index: int, entry: bytes) -> list[Event] | None:
        """None: the entry has replaced all keys."""
        term, _, _, kind = ENTRY.unpack_from(entry)
        outcome = self._disk.get(group.log_store, outcome_key(index))
        if kind == EMPTY and outcome is not None:
            return [Event(key, None, term, index, group.shard, True) for key in _decode_keys(outcome)]
        if kind != COMMAND or outcome is not None:
            return []
        if entry[ENTRY.size] > DELETE:
            return None if entry[ENTRY.size] == commands.FINISH_RESTORE else []
        _, _, _, _, operation, has_condition, key_size, idempotency_size, _ = _unpack_change(entry)
        value = entry[_KEY_AT + key_size + idempotency_size + CONDITION.size * has_condition :]
        key = entry[_KEY_AT : _KEY_AT + key_size]
        return [Event(key, value if operation == PUT else None, term, index, group.shard, False)]

    def _export(self, group: Group, state: _State, query: ExportQuery, now: int) -> bytes:
        export = self._exports.get(query.export)
        if query.number is None:
            if export is not None:
                self._exports.pop(query.export).cursor.close()
            return b""
        if export is None:
            if query.number:
                raise Unavailable(
                    f"the export of shard {group.shard} has lost its leader or waited too long. Try again."
                )
            if len(self._exports) >= limits.KV_EXPORTS_MAX:
                raise Unavailable(f"a node runs at most {limits.KV_EXPORTS_MAX} exports at once. Try again.")
            data = _DATA[state.side]
            cursor = self._disk.scan(group.store, data, prefix_end(data))
            export = self._exports[query.export] = _Export(cursor, iter(cursor), now, state.restored, 0.0)
        export.used_at = self._loop.time()
        if query.number == export.number + 1:
            export.number, export.part = query.number, _next_part(export)
        elif query.number != export.number:
            raise InvalidArgument(f"the next part of the export is {export.number + 1}, got {query.number}")
        return export.part

    def sweep(self, is_closing: bool) -> None:
        for number, export in list(self._exports.items()):
            if is_closing or self._loop.time() - export.used_at > limits.KV_EXPORT_IDLE_MS / 1_000:
                self._exports.pop(number).cursor.close()


def _generation_key(generation: int) -> bytes:
    return _IDEMPOTENCY + generation.to_bytes(4, "big")


def _next_part(export: _Export) -> bytes:
    """Empty at the end."""
    items, size_bytes = [], 0
    for name, record, _ in export.items:
        term, index, expires = _unpack_record(record)
        if not 0 < expires <= export.now:
            version = (term, index) if index else export.restored
            items.append((name[1:], record[RECORD.size :], *version, expires and expires - export.now))
            size_bytes += len(name) + len(record) + limits.SHARD_ITEM_OVERHEAD_BYTES
            if size_bytes >= limits.SHARD_PART_SIZE_BYTES:
                break
    return _encode(items) if items else b""
