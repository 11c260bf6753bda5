"""The agreed sequence of a database's commits, as the state machine of one Raft group (`pynori/keyvalue/`).

**Invariant:** commit *n* + 1 was executed on top of commit *n*. A command names the commit on which its author has
executed, and is rejected unless that is still the last one. So it does not matter who leads, or believes that it does.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import closing
from typing import Final

import msgspec
from pynori_core.keyvalue import COMMAND, GROW, READ, Engine, Group

from pynori.errors import PynoriError
from pynori.keyvalue.node import ENTRY
from pynori.keyvalue.types import Disk, Scheduler
from pynori.limits import MIB

_NUMBER_SIZE_BYTES: Final = 8
_PAGE_SIZE_BYTES: Final = MIB  # A page ends with the commit that exceeds this.
_REJECTED: Final = b"\1"
Listener = Callable[[int, bytes], object]  # It gets the number and the bytes of each commit that this node appends.


class Page(msgspec.Struct, array_like=True):
    """The number of the last commit at some time during a read, and the first commits after the reader's position."""

    last_number: int
    commits: list[bytes]


def _key_of(number: int) -> bytes:
    return number.to_bytes(_NUMBER_SIZE_BYTES, "big")


class SequenceMachine:
    """Implements the `Machine` protocol. The store of a group has its commits by number."""

    def __init__(self) -> None:
        self.due: dict[int, int] = {}
        self.listeners: dict[int, Listener] = {}  # by group

    def attach(self, engine: Engine, disk: Disk, loop: Scheduler) -> None:
        self.engine = engine
        self._disk = disk

    def _last_number(self, group: Group) -> int:
        if group.state is None:
            self.engine.settle()
            with closing(self._disk.scan(group.store, b"", b"", reverse=True)) as commits:
                group.state = next((int.from_bytes(key, "big") for key, _, _ in commits), 0)
        return int(group.state)

    def apply(self, group: Group, index: int, entry: bytes) -> bytes | None:
        *_, kind = ENTRY.unpack_from(entry)
        if kind != COMMAND:
            return None
        last_number = self._last_number(group)
        if not entry.startswith(_key_of(last_number), ENTRY.size):
            return _REJECTED
        commit = entry[ENTRY.size + _NUMBER_SIZE_BYTES :]
        self._disk.batch.put(group.store, _key_of(last_number + 1), commit)
        group.state = last_number + 1
        if (listener := self.listeners.get(group.shard)) is not None:
            listener(last_number + 1, commit)
        return None

    def query(self, group: Group, query: bytes, now: int, is_stale: bool) -> bytes:
        position = int.from_bytes(query, "big")
        last_number = self._last_number(group)
        commits = self._commits_after(group, position) if position < last_number else []
        return msgspec.msgpack.encode(Page(last_number, commits))

    def _commits_after(self, group: Group, position: int) -> list[bytes]:
        commits = []
        size_bytes = 0
        self.engine.settle()
        with closing(self._disk.scan(group.store, _key_of(position + 1), b"")) as stored:
            for _, commit, _ in stored:
                commits.append(commit)
                size_bytes += len(commit)
                if size_bytes > _PAGE_SIZE_BYTES:
                    break
        return commits

    def sweep(self, is_closing: bool) -> None:
        """Do nothing, since a query leaves nothing behind."""


class CommitSequence:
    """The calls on the sequence of one database. They reach its leader from any node, also across an election."""

    def __init__(self, machine: SequenceMachine, group_number: int, timeout_s: float) -> None:
        self._machine = machine
        self._group_number = group_number
        self._timeout_s = timeout_s

    def listen(self, listener: Listener) -> None:
        """Report the commits that this node appends, which leaves out those in a snapshot. It must not raise."""
        self._machine.listeners[self._group_number] = listener

    def unlisten(self) -> None:
        self._machine.listeners.pop(self._group_number, None)

    async def append(self, position: int, commit: bytes) -> bool:
        """Append a commit if `position` is the last number, and return whether it was.

        After OutcomeNotKnown it may be appended, even later. After any other error it is not.
        """
        return await self._call(GROW, _key_of(position) + commit) != _REJECTED

    async def read_after(self, position: int) -> Page:
        """Read the sequence linearizably."""
        return msgspec.msgpack.decode(await self._call(READ, _key_of(position)), type=Page)

    def _call(self, kind: int, payload: bytes) -> asyncio.Future[bytes]:
        future: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()

        def finish(outcome: bytes | PynoriError) -> None:
            if future.cancelled():
                return
            if isinstance(outcome, PynoriError):
                future.set_exception(outcome)
            else:
                future.set_result(outcome)

        self._machine.engine.submit(self._group_number, kind, payload, finish, bytes, self._timeout_s)
        return future
