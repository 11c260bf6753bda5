"""The key-value state machine: it applies each log entry to a shard's store, and serves queries. See FORMAT.md.

Applying is deterministic. Conditions, idempotency keys and expiration depend only on the state before an entry and on
the entry's *shard time*. That is not the time of day: the leader advances it with its monotonic clock, so no clock skew
or jump makes a key expire early.

Puts and deletes of hashed keys are applied here. Other commands go to `transactions.py`, `leases.py` and `locks.py`,
which collect their changes in a `Draft`.

The outcome of a write with an idempotency key is stored, so that a repetition gets the same outcome. A digest beside it
shows whether the key is reused for other values. These records are grouped into *generations*. The current and the
previous generation are searched, and older ones are deleted as a range.

A store has two *sides*, which are two sets of prefixes. A restore fills the spare side, and then switches to it.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from pynori_core.base import xxh3_64_of
from pynori_core.keyvalue import EMPTY, Engine, Group

from pynori import limits
from pynori.errors import HistoryGone, InvalidArgument, Unavailable
from pynori.keyvalue import commands, expiration, leases, locks, transactions
from pynori.keyvalue.commands import (
    CHANGE_HEAD,
    CONDITION,
    DELETE,
    DIGEST_HEAD,
    DIGEST_MARK,
    FOUND,
    MISMATCH,
    MISSING,
    NO_VERSION,
    OUTCOME,
    RECORD,
    REUSED,
    ChangesQuery,
    ExportQuery,
    ListQuery,
    PositionQuery,
    ReadQuery,
    ScanQuery,
)
from pynori.keyvalue.events import changes_key, read_events
from pynori.keyvalue.node import ENTRY
from pynori.keyvalue.parts import Cutter, load_part
from pynori.keyvalue.queries import Reader
from pynori.keyvalue.records import (
    EXPIRY_INDEXES,
    HASHED_KEYS,
    RECORDS,
    STATE_KEY,
    Draft,
    ShardState,
    expiry_name,
    prefix_end,
)
from pynori.keyvalue.types import Disk, Scheduler

_IDEMPOTENCY = b"i"
_KEY_AT = ENTRY.size + CHANGE_HEAD.size
_unpack_change = struct.Struct(ENTRY.format + CHANGE_HEAD.format[1:]).unpack_from
_pack_record, _unpack_record = RECORD.pack, RECORD.unpack_from
_COMMANDS: dict[type[commands.Command], Callable[[Draft, Any], bytes | None]] = {
    commands.Transaction: transactions.apply,
    commands.GrantLease: leases.grant,
    commands.RenewLease: leases.renew,
    commands.RevokeLease: leases.revoke,
    commands.AcquireLock: locks.acquire,
    commands.ReleaseLock: locks.release,
}


@dataclass(slots=True)
class _Export:
    cutter: Cutter
    used_at: float = 0.0
    number: int = -1  # of `part`, which is kept in case the query is repeated
    part: bytes = b""


class KeyMachine:
    """Implements the `Machine` protocol of `types.py`, which documents its public methods."""

    def __init__(self) -> None:
        self.due: dict[int, int] = {}
        self._exports: dict[int, _Export] = {}

    def attach(self, engine: Engine, disk: Disk, loop: Scheduler) -> None:
        self._engine, self._disk, self._loop = engine, disk, loop
        self._batch, self._put, self._settle = disk.batch, disk.batch.put, engine.settle

    def _get(self, group: Group, key: bytes) -> bytes | None:
        self._settle()
        return self._disk.get(group.store, key)

    def _state(self, group: Group) -> ShardState:
        """Load a shard's `ShardState`, and cache it in the group."""
        state = group.state = ShardState(self._get(group, STATE_KEY))
        if state.due:
            self.due[group.shard] = state.due
        return state

    def _save(self, group: Group, state: ShardState) -> None:
        self._put(group.store, STATE_KEY, state.pack())
        if state.due:
            self.due[group.shard] = state.due
        else:
            self.due.pop(group.shard, None)

    def _draft(self, group: Group, index: int, entry: bytes) -> Draft:
        term, stamp, _, _ = ENTRY.unpack_from(entry)
        self._settle()
        return Draft(self._disk, group, term, index, stamp)

    def _write(self, group: Group, state: ShardState, draft: Draft) -> None:
        """Add a draft's writes to the disk's batch, with its changes for watches and the next expiration."""
        draft.write()
        if draft.changes:
            self._engine.annotate(group, changes_key(draft.index), commands.encode(draft.changes))
        if draft.due != state.due:
            state.due = draft.due
            self._save(group, state)

    # ------------------------------------------------------------ commands

    def apply(self, group: Group, index: int, entry: bytes) -> bytes | None:
        state: ShardState = group.state or self._state(group)
        # The last byte of the head is the entry's kind, and the first byte after it is the operation.
        if entry[ENTRY.size - 1] == EMPTY:
            return self._expire(group, state, index, entry)
        if entry[ENTRY.size] == commands.EXTENDED:
            return self._command(group, state, index, entry)
        if entry[ENTRY.size] > DELETE:
            return self._restore(group, state, index, entry)
        return self._change(group, state, index, entry)

    def _command(self, group: Group, state: ShardState, index: int, entry: bytes) -> bytes | None:
        """Apply a command of a transaction, a lease or a lock, unless its idempotency key has an outcome already."""
        command = commands.decode_command(entry[ENTRY.size + 1 :])
        name = command.idempotency_key and bytes([commands.EXTENDED]) + command.idempotency_key
        digest = _digest_of(command) if name else 0
        if name and (first := self._remembered(group, state, name, digest)) is not None:
            return first
        draft = self._draft(group, index, entry)
        outcome = _COMMANDS[type(command)](draft, command)
        if name:
            record = DIGEST_HEAD.pack(DIGEST_MARK, digest) + (outcome or OUTCOME.pack(FOUND, draft.term, index))
            self._remember(group, state, name, record, draft.stamp, index)
        self._write(group, state, draft)
        return outcome

    def _change(self, group: Group, state: ShardState, index: int, entry: bytes) -> bytes | None:
        """Put or delete a hashed key."""
        term, stamp, _, _, operation, has_condition, key_size, idempotency_size, ttl_ms = _unpack_change(entry)
        end = _KEY_AT + key_size + idempotency_size
        key = entry[_KEY_AT : _KEY_AT + key_size]
        outcome = None  # set if the change is not carried out
        stored_expires = 0
        version = None  # of the key before this entry, if it exists and has not expired
        name = bytes([operation]) + key_size.to_bytes(2, "big") + entry[_KEY_AT:end]
        value = entry[end + CONDITION.size * has_condition :]
        digest = xxh3_64_of(value, ttl_ms) if idempotency_size else 0
        if idempotency_size and (first := self._remembered(group, state, name, digest)) is not None:
            return first
        if has_condition or ttl_ms or operation == DELETE:
            if (record := self._get(group, HASHED_KEYS[state.side] + key)) is not None:
                stored_term, stored_index, stored_expires = _unpack_record(record)
                if not 0 < stored_expires <= stamp:
                    version = (stored_term, stored_index) if stored_index else state.restored
            if has_condition and CONDITION.unpack_from(entry, end) != (version or (0, 0)):
                outcome = OUTCOME.pack(MISMATCH, *version) if version else OUTCOME.pack(NO_VERSION, 0, 0)
            elif operation == DELETE and version is None:
                outcome = OUTCOME.pack(MISSING, term, index)
        deletion = None
        if operation == DELETE and outcome is None:
            deletion = self._draft(group, index, entry)
            locks.delete_key(deletion, b"", key)
        if idempotency_size:
            remembered = DIGEST_HEAD.pack(DIGEST_MARK, digest) + (outcome or OUTCOME.pack(FOUND, term, index))
            self._remember(group, state, name, remembered, stamp, index)
        if outcome is not None:
            return outcome
        if deletion is not None:
            self._write(group, state, deletion)
            return None
        stored_name = HASHED_KEYS[state.side] + key
        if stored_expires:
            self._batch.delete(group.store, expiry_name(stored_name, stored_expires))
        expires = ttl_ms and stamp + ttl_ms
        self._put(group.store, stored_name, _pack_record(term, index, expires) + value)
        if expires:
            self._put(group.store, expiry_name(stored_name, expires), b"")
        if expires and not 0 < state.due <= expires:
            state.due = expires
            self._save(group, state)
        return None

    def _remembered(self, group: Group, state: ShardState, name: bytes, digest: int) -> bytes | None:
        """Return the outcome of a write whose idempotency key is known, or None if the key is new."""
        if not state.generation:
            return None
        record = self._get(group, _generation_key(state.generation) + name)
        if record is None and state.generation > 1:
            record = self._disk.get(group.store, _generation_key(state.generation - 1) + name)
        if record is None or record[0] != DIGEST_MARK:  # Formats 1 and 2 have only the outcome.
            return record
        is_same = DIGEST_HEAD.unpack_from(record)[1] == digest
        return record[DIGEST_HEAD.size :] if is_same else OUTCOME.pack(REUSED, 0, 0)

    def _remember(self, group: Group, state: ShardState, name: bytes, record: bytes, stamp: int, index: int) -> None:
        """Store the record of an idempotency key. Begin a new generation first if the current one is old or full."""
        if stamp > state.generation_stamp_max or index > state.generation_index_max:
            if state.generation > 1:
                self._batch.delete_range(group.store, _IDEMPOTENCY, _generation_key(state.generation))
            state.generation += 1
            state.generation_stamp_max = stamp + limits.KV_IDEMPOTENCY_MS
            state.generation_index_max = index + limits.KV_IDEMPOTENCY_WRITES
            self._save(group, state)
        self._put(group.store, _generation_key(state.generation) + name, record)

    def _expire(self, group: Group, state: ShardState, index: int, entry: bytes) -> bytes | None:
        """Delete what has expired, and return the hashed keys among it, for watches."""
        if not 0 < state.due <= ENTRY.unpack_from(entry)[1]:
            return None
        draft = self._draft(group, index, entry)
        expired_keys = expiration.expire(draft)
        self._write(group, state, draft)
        return commands.encode(expired_keys) if expired_keys else None

    def _restore(self, group: Group, state: ShardState, index: int, entry: bytes) -> bytes | None:
        """Apply one step of a restore: begin it, load a part into the spare side, switch to that side, or cancel."""
        term, stamp, _, _ = ENTRY.unpack_from(entry)
        operation, restore_index = commands.RESTORE_HEAD.unpack_from(entry, ENTRY.size)
        spare = 1 - state.side
        if operation != commands.BEGIN_RESTORE and restore_index != state.loading:
            return OUTCOME.pack(MISMATCH, 0, 0)
        if operation == commands.LOAD:
            self._settle()
            draft = Draft(self._disk, group, 0, 0, stamp)
            draft.side = spare
            load_part(draft, entry[ENTRY.size + commands.RESTORE_HEAD.size :])
            draft.write()
            return None
        if operation == commands.FINISH_RESTORE:
            state.side, spare = spare, state.side
            state.restored = (term, index)
            state.due = 1  # long ago, so that the restored keys are checked for expiration
            if entry[ENTRY.size + commands.RESTORE_HEAD.size :] == commands.FORGET:
                self._batch.delete_range(group.store, _IDEMPOTENCY, prefix_end(_IDEMPOTENCY))
        state.loading = index if operation == commands.BEGIN_RESTORE else 0
        for table in (HASHED_KEYS[spare], RECORDS[spare]):
            for prefix in (table, EXPIRY_INDEXES[table]):
                self._batch.delete_range(group.store, prefix, prefix_end(prefix))
        self._save(group, state)
        return None

    # ------------------------------------------------------------ queries

    def query(self, group: Group, query: bytes, now: int, is_stale: bool) -> bytes | None:
        if group.state is None:
            self._state(group)
        self._settle()
        reader = Reader(self._disk, group, now, is_stale)
        if query[0] == commands.GET:
            return reader.get(b"", query[1:])
        match decoded := commands.decode_query(query):
            case ScanQuery(namespace=commands.ALL_NAMESPACES):
                return reader.list_namespaces(decoded)
            case ScanQuery():
                return reader.scan(decoded)
            case ListQuery():
                return reader.encode_page(decoded)
            case ReadQuery():
                return reader.read(decoded)
            case ChangesQuery():
                self._check_term(group, decoded)
                return read_events(self._engine, self._disk, group, decoded)
            case ExportQuery():
                return self._export(group, decoded, now)
            case PositionQuery():
                return commands.encode(group.applied)

    def _check_term(self, group: Group, query: ChangesQuery) -> None:
        """Raise HistoryGone if the log has an entry at `query.after` whose term differs from the query's."""
        if query.term and self._engine.term_at(group, query.after) not in (-1, query.term):
            raise HistoryGone(
                f"shard {group.shard} has never had the version {query.term}-{query.after}. It may be from before a"
                " restore or a loss of data. Read the keys again, and watch from there."
            )

    def _export(self, group: Group, query: ExportQuery, now: int) -> bytes:
        """Return the requested part of an export. Part 0 starts it, and the latest part may be asked for again."""
        export = self._exports.get(query.export)
        if query.number is None:
            if export is not None:
                self._exports.pop(query.export).cutter.close()
            return b""
        if export is None:
            if query.number:
                raise Unavailable(
                    f"the export of shard {group.shard} has lost its leader or waited too long. Try again."
                )
            if len(self._exports) >= limits.KV_EXPORTS_MAX:
                raise Unavailable(f"a node runs at most {limits.KV_EXPORTS_MAX} exports at once. Try again.")
            export = self._exports[query.export] = _Export(Cutter(self._disk, group, now))
        export.used_at = self._loop.time()
        if query.number == export.number + 1:
            export.number, export.part = query.number, export.cutter.next_part()
        elif query.number != export.number:
            raise InvalidArgument(f"the next part of the export is {export.number + 1}, got {query.number}")
        return export.part

    def sweep(self, is_closing: bool) -> None:
        for number, export in list(self._exports.items()):
            if is_closing or self._loop.time() - export.used_at > limits.KV_EXPORT_IDLE_MS / 1_000:
                self._exports.pop(number).cutter.close()


def _digest_of(command: commands.Command) -> int:
    """Return the digest of the values that a command stores. The name of its idempotency key covers their keys."""
    if isinstance(command, commands.Transaction):
        return xxh3_64_of(commands.encode(sorted(command.puts)))
    if isinstance(command, commands.AcquireLock):
        return xxh3_64_of(command.value, command.ttl_ms)
    return command.ttl_ms if isinstance(command, commands.GrantLease) else 0


def _generation_key(generation: int) -> bytes:
    return _IDEMPOTENCY + generation.to_bytes(4, "big")
