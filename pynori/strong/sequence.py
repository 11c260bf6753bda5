"""The calls on a sequence of commits. They reach its Raft leader from any node, also across an election."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from enum import IntEnum, auto
from functools import cache, cached_property
from typing import TYPE_CHECKING, Final

import msgspec

from pynori.errors import DiskFull, NoLeader, OutcomeNotKnown, PynoriError, RequestTimeout, Unavailable
from pynori.limits import MIB
from pynori.runtime.system.rand import Rand
from pynori.strong.messages import (
    REJECTED,
    AddPart,
    Append,
    Command,
    Entry,
    Page,
    Query,
    ReadAfter,
    ReadPart,
    encode,
)

if TYPE_CHECKING:
    from pynori_core.keyvalue import Engine

    from pynori.strong.machine import Listener, SequenceMachine

PART_SIZE_BYTES: Final = MIB
_PARTS_IN_FLIGHT: Final = 4
_UPLOAD_ID_SIZE_BYTES: Final = 16
_decode_page = msgspec.msgpack.Decoder(Page).decode


class CallKind(IntEnum):
    """The kinds of calls of the Raft engine, which a node imports only when it has a strong database."""

    GROW = auto()
    SHRINK = auto()
    READ = auto()
    STALE = auto()


@cache
def _engine_kind(kind: CallKind) -> int:
    from pynori_core import keyvalue

    return int(getattr(keyvalue, kind.name))


class Sequences:
    """The sequences of one node. Calls wait while it has no host, as during its start."""

    def __init__(self, rand: Rand, timeout_s: float) -> None:
        self.rand = rand
        self.timeout_s = timeout_s
        self.obstacle = "this node is starting"  # why there is no host
        self._engine: Engine | None = None
        self._has_engine = asyncio.Event()

    @cached_property
    def machine(self) -> SequenceMachine:
        from pynori.strong.machine import SequenceMachine

        return SequenceMachine()

    def use_engine(self, engine: Engine | None) -> None:
        self._engine = engine
        if engine is None:
            self._has_engine.clear()
        else:
            self._has_engine.set()

    async def call(self, group_number: int, kind: CallKind, message: Command | Query) -> bytes:
        """Have a group's leader apply a command or serve a query, and return the outcome."""
        engine = self._engine or await self._wait_for_engine()
        future: asyncio.Future[bytes | PynoriError] = asyncio.get_running_loop().create_future()

        def finish(outcome: bytes | PynoriError) -> None:
            if not future.cancelled():
                future.set_result(outcome)

        engine.submit(group_number, _engine_kind(kind), encode(message), finish, bytes, self.timeout_s)
        outcome = await future
        if isinstance(outcome, PynoriError):
            raise outcome
        return outcome

    async def _wait_for_engine(self) -> Engine:
        try:
            async with asyncio.timeout(self.timeout_s):
                while self._engine is None:
                    await self._has_engine.wait()
        except TimeoutError:
            raise Unavailable(f"the logs of the strong databases are not open: {self.obstacle}") from None
        return self._engine


class CommitSequence:
    """The sequence of one database. `explain_silence` says why no majority responds, for the message of an error."""

    def __init__(self, sequences: Sequences, group_number: int, epoch: int, explain_silence: Callable[[], str]) -> None:
        self.epoch = epoch
        self.timeout_s = sequences.timeout_s
        self._sequences = sequences
        self._group_number = group_number
        self._explain_silence = explain_silence

    def listen(self, listener: Listener) -> None:
        self._sequences.machine.listeners[self._group_number, self.epoch] = listener
        self.request_head()

    def request_head(self) -> None:
        """Have the listener told the state of its replica soon, even if that has not changed."""
        self._sequences.machine.unsettled.add((self._group_number, self.epoch))

    def unlisten(self) -> None:
        self._sequences.machine.listeners.pop((self._group_number, self.epoch), None)

    def new_commit_id(self) -> int:
        return int.from_bytes(self._sequences.rand.random_bytes(8))

    async def append(self, position: int, entry: Entry, condition: bytes = b"") -> int:
        """Append a commit after its parent at `position`. Return the id that it has while pending, or 0 if it is late.

        After OutcomeNotKnown it may be appended, even later. After any other error it is not.
        """
        # A small one may be a deletion.
        kind = CallKind.GROW if len(entry.body) > PART_SIZE_BYTES else CallKind.SHRINK
        stored = await self._upload(position, entry) if kind == CallKind.GROW else entry
        if stored is None:
            return 0
        outcome = await self._call(kind, Append(self.epoch, stored, condition))
        return 0 if outcome == REJECTED else int.from_bytes(outcome[-8:], "little")

    async def _upload(self, position: int, entry: Entry) -> Entry | None:
        """Store a large body as parts, and return the entry that names them. Return None if the position is old."""
        upload_id = self._sequences.rand.random_bytes(_UPLOAD_ID_SIZE_BYTES)
        starts = range(PART_SIZE_BYTES, len(entry.body), PART_SIZE_BYTES)

        async def upload_part(number: int) -> bytes:
            data = entry.body[starts[number] : starts[number] + PART_SIZE_BYTES]
            try:
                return await self._call(CallKind.GROW, AddPart(self.epoch, position, upload_id, number, data))
            except OutcomeNotKnown as error:  # Parts alone are not a commit.
                raise Unavailable(error.message) from error

        for first in range(0, len(starts), _PARTS_IN_FLIGHT):
            numbers = range(first, min(first + _PARTS_IN_FLIGHT, len(starts)))
            if REJECTED in await asyncio.gather(*map(upload_part, numbers)):
                return None
        return msgspec.structs.replace(
            entry, body=entry.body[:PART_SIZE_BYTES], upload_id=upload_id, part_count=len(starts)
        )

    async def apply(self, command: Command) -> bool:
        """Have a command applied that adds no commit. Return False if it is rejected."""
        return await self._call(CallKind.SHRINK, command) != REJECTED

    async def read_after(self, position: int) -> Page:
        """Read the sequence linearizably."""
        return _decode_page(await self._call(CallKind.READ, ReadAfter(self.epoch, position)))

    async def read_body(self, number: int, entry: Entry) -> bytes | None:
        """Return the whole body of a commit, or None if it has been trimmed."""
        parts = [entry.body]
        for part_number in range(entry.part_count):
            query = ReadPart(self.epoch, number, entry.upload_id, part_number)
            # A part never changes.
            part = await self._call(CallKind.STALE, query) or await self._call(CallKind.READ, query)
            if not part:
                return None
            parts.append(part)
        return b"".join(parts)

    async def _call(self, kind: CallKind, message: Command | Query) -> bytes:
        try:
            return await self._sequences.call(self._group_number, kind, message)
        except OutcomeNotKnown as error:
            raise OutcomeNotKnown(self._explain_silence()) from error
        except DiskFull as error:
            raise DiskFull("too few of the database's voters have free disk space. See /health of each.") from error
        except (NoLeader, RequestTimeout) as error:
            raise NoLeader(self._explain_silence()) from error
