"""The agreed sequences of commits, as the state machine of Raft groups (`pynori/keyvalue/`).

**Invariant:** commit *n* + 1 was executed on top of commit *n*. A command names the commit on which its author has
executed, and is rejected unless that is still the last one. So it does not matter who leads, or believes that it does.
"""

from __future__ import annotations

from contextlib import closing, suppress
from dataclasses import dataclass
from typing import Final, Protocol

import msgspec
from msgspec.structs import replace
from pynori_core.base import EngineError
from pynori_core.keyvalue import COMMAND, Engine, Group

from pynori.keyvalue.node import ENTRY
from pynori.keyvalue.types import Disk, Scheduler
from pynori.limits import MIB
from pynori.strong.messages import (
    REJECTED,
    AddPart,
    Append,
    ClaimTurn,
    Command,
    End,
    Entry,
    Head,
    Page,
    Pending,
    Query,
    ReadPart,
    Report,
    Resolve,
    encode,
)

_PAGE_SIZE_BYTES: Final = MIB  # A page ends with the commit that exceeds this.
_PAGE_ENTRIES_MAX: Final = 512
_SETTLED_VISITS_MAX: Final = 16  # in one sweep. They find a snapshot, or a local write, that nothing has followed.
_HEAD_KEY: Final = b"h"
_PENDING_KEY: Final = b"w"
_COMMITS: Final = b"c"
_PARTS: Final = b"p"
_decode_command = msgspec.msgpack.Decoder(Command).decode
_decode_query = msgspec.msgpack.Decoder(Query).decode
_decode_entry = msgspec.msgpack.Decoder(Entry).decode


class Listener(Protocol):
    """Hears what this node's replica applies. Its methods must not raise."""

    def note_commit(self, number: int, entry: Entry) -> None: ...

    def note_claim(self, claim: ClaimTurn) -> None: ...

    def note_head(self, head: Head, is_pending: bool) -> bool:
        """Take the replica's state, which may have come by a snapshot, without `note_commit`.

        This is repeated about once a second, until it returns True because the listener has nothing left to do.
        """


@dataclass(slots=True)
class _State:
    """What `Group.state` caches."""

    head: Head
    pending: tuple[Pending, Entry] | None = None


def _key_of(prefix: bytes, number: int) -> bytes:
    return prefix + number.to_bytes(8, "big")


def _part_key(number: int, upload_id: bytes, part_number: int) -> bytes:
    return _key_of(_key_of(_PARTS, number) + upload_id, part_number)


class SequenceMachine:
    """Implements the `Machine` protocol. It outlives its host, which is replaced when its files are opened again."""

    def __init__(self) -> None:
        self.due: dict[int, int] = {}
        self.backlogs: dict[int, Head] = {}  # by group, the heads of the open replicas that keep commits
        # By group, the least size that a voter has asked a backlog to shrink to. Whoever reads one removes it.
        self.overflows: dict[int, int] = {}
        self.listeners: dict[tuple[int, int], Listener] = {}  # by group and epoch
        self.unsettled: set[tuple[int, int]] = set()  # the keys of the listeners that the next sweep visits
        self._awaiting_turn: list[tuple[int, int]] = []  # the keys that the present pass over all has yet to visit

    def attach(self, engine: Engine, disk: Disk, loop: Scheduler) -> None:
        self._engine = engine
        self._disk = disk
        self.backlogs.clear()
        self.unsettled.update(self.listeners)
        self.overflows.clear()

    def _state_of(self, group: Group) -> _State:
        if group.state is None:
            self._engine.settle()
            head = self._disk.get(group.store, _HEAD_KEY)
            pending = self._disk.get(group.store, _PENDING_KEY)
            group.state = _State(
                Head(0) if head is None else msgspec.msgpack.decode(head, type=Head),
                None if pending is None else msgspec.msgpack.decode(pending, type=tuple[Pending, Entry]),
            )
            self._note_change(group, group.state.head)
        state: _State = group.state
        return state

    def _note_change(self, group: Group, head: Head) -> None:
        self.unsettled.add((group.shard, head.epoch))
        if head.trimmed < head.last_number:
            self.backlogs[group.shard] = head
        else:
            self.backlogs.pop(group.shard, None)

    def head_of(self, group_number: int, epoch: int) -> Head | None:
        """Return the head of a sequence as this node's replica has it, which may be old. Raises: EngineError."""
        head = self._state_of(self._engine.group(group_number)).head
        return head if head.epoch == epoch else None

    # ---- commands

    def apply(self, group: Group, index: int, entry: bytes) -> bytes | None:
        *_, kind = ENTRY.unpack_from(entry)
        if kind != COMMAND:
            return None
        return self.apply_command(group, index, _decode_command(memoryview(entry)[ENTRY.size :]))

    def apply_command(self, group: Group, index: int, command: Command) -> bytes | None:
        state = self._state_of(group)
        if command.epoch < state.head.epoch:
            return REJECTED
        if command.epoch > state.head.epoch:
            self._disk.batch.delete_range(group.store, b"", b"")
            state = group.state = _State(Head(command.epoch))
        is_applied = self._execute(group, state, index, command)
        self._disk.batch.put(group.store, _HEAD_KEY, encode(state.head))
        self._note_change(group, state.head)
        return None if is_applied else REJECTED

    def _execute(self, group: Group, state: _State, index: int, command: Command) -> bool:
        head = state.head
        match command:
            case Append() | AddPart() if head.is_ended or state.pending:
                return False
            case Append() if command.entry.parent_id != head.last_id:
                return False
            case AddPart() if command.position != head.last_number:
                return False
            case Append() if command.condition:
                state.pending = Pending(index, command.condition), command.entry
                self._disk.batch.put(group.store, _PENDING_KEY, encode(state.pending))
            case Append():
                self._append(group, head, command.entry)
            case AddPart():
                key = _part_key(head.last_number + 1, command.upload_id, command.part_number)
                self._disk.batch.put(group.store, key, command.data)
                head.size_bytes += len(command.data)
            case Resolve():
                self._resolve(group, state, command)
            case ClaimTurn():
                if listener := self.listeners.get((group.shard, head.epoch)):
                    listener.note_claim(command)
            case Report():
                self._take_report(group, head, command)
            case End(drops=True):
                self._disk.batch.delete_range(group.store, b"", b"")
                state.head = replace(head, trimmed=head.last_number, size_bytes=0, positions={}, is_ended=True)
                state.pending = None
            case End():
                head.is_ended = state.pending is None
                return head.is_ended
        return True

    def _append(self, group: Group, head: Head, entry: Entry) -> None:
        head.last_number += 1
        head.last_id = entry.id
        head.size_bytes += len(entry.body)
        self._disk.batch.put(group.store, _key_of(_COMMITS, head.last_number), encode(entry))
        if listener := self.listeners.get((group.shard, head.epoch)):
            listener.note_commit(head.last_number, entry)

    def _resolve(self, group: Group, state: _State, command: Resolve) -> None:
        if state.pending is None:
            return
        pending, entry = state.pending
        if pending.id != command.pending_id:
            return
        state.pending = None
        self._disk.batch.delete(group.store, _PENDING_KEY)
        if command.holds:
            self._append(group, state.head, entry)

    def _take_report(self, group: Group, head: Head, report: Report) -> None:
        known = {**head.positions, report.tag: report.position}
        head.positions = {tag: known.get(tag, 0) for tag in report.instances}
        positions = sorted(head.positions.values(), reverse=True)
        trimmed = min(positions[-1], head.last_number)
        if head.size_bytes > report.backlog_bytes_max:
            self.overflows[group.shard] = min(
                report.backlog_bytes_max, self.overflows.get(group.shard, head.size_bytes)
            )
            # As many of the latest commits stay as fit, or an instance that is only slightly behind would need a copy.
            kept_count = (head.last_number - head.trimmed) * report.backlog_bytes_max // head.size_bytes
            trimmed = max(trimmed, min(positions[report.copies_min - 1], head.last_number - kept_count))
        if trimmed <= head.trimmed:
            return
        for prefix in (_COMMITS, _PARTS):
            self._disk.batch.delete_range(group.store, _key_of(prefix, head.trimmed + 1), _key_of(prefix, trimmed + 1))
        head.size_bytes = head.size_bytes * (head.last_number - trimmed) // (head.last_number - head.trimmed)
        head.trimmed = trimmed

    # ---- queries

    def query(self, group: Group, query: bytes, now: int, is_stale: bool) -> bytes:
        read = _decode_query(query)
        state = self._state_of(group)
        head = state.head
        if isinstance(read, ReadPart):
            self._engine.settle()
            return self._disk.get(group.store, _part_key(read.number, read.upload_id, read.part_number)) or b""
        if read.epoch != head.epoch:
            return encode(Page(0, 0, 0, read.epoch < head.epoch, None, []))
        has_entries = head.trimmed <= read.position < head.last_number
        entries = self._entries_after(group, read.position) if has_entries else []
        pending = None if state.pending is None else state.pending[0]
        return encode(Page(head.last_number, head.last_id, head.trimmed, head.is_ended, pending, entries))

    def _entries_after(self, group: Group, position: int) -> list[Entry]:
        entries = []
        size_bytes = 0
        start = _key_of(_COMMITS, position + 1)
        end = _key_of(_COMMITS, position + 1 + _PAGE_ENTRIES_MAX)
        self._engine.settle()
        with closing(self._disk.scan(group.store, start, end)) as stored:
            for _, encoded, _ in stored:
                entries.append(_decode_entry(encoded))
                size_bytes += len(encoded)
                if size_bytes > _PAGE_SIZE_BYTES:
                    break
        return entries

    def sweep(self, is_closing: bool) -> None:
        """Tell the unsettled listeners the state of their replicas, and a few of the others in turn."""
        if is_closing:
            return
        self._awaiting_turn = self._awaiting_turn or list(self.listeners)
        self.unsettled.update(self._awaiting_turn[:_SETTLED_VISITS_MAX])
        del self._awaiting_turn[:_SETTLED_VISITS_MAX]
        with suppress(EngineError):  # The host reports the failure of its disk.
            for group_number, epoch in sorted(self.unsettled):
                if self._tell_listener(group_number, epoch):
                    self.unsettled.discard((group_number, epoch))

    def _tell_listener(self, group_number: int, epoch: int) -> bool:
        """Return whether the listener, if there is one, has nothing left to do."""
        if (listener := self.listeners.get((group_number, epoch))) is None:
            return True
        group = self._engine.groups[group_number]
        if group is None or group.is_halted:
            return False
        state = self._state_of(group)
        return state.head.epoch == epoch and listener.note_head(state.head, state.pending is not None)
