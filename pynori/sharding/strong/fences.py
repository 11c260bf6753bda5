"""The fence behind which a group's documents stop changing, so that a resharding can replace the group.

It is a closure that covers all documents, named by the group and the raft index at which the cluster has asked for it.
It is lifted only when the cluster's state shows that no switch can rest on it any more.

An old record cannot show that, because a fence names its raft index. The lock of a batch names none, so an instance
whose record is unsharded first asks the cluster: after a copy or a restart, its files may be newer than that record.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any, Final

from pynori_core.documents import Batch
from pynori_core.writer import encode_lock, expect_agreed_note, write_agreed_note

from pynori.cluster.model import sharding
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.sharding import SHARD, State
from pynori.documents.database import Database
from pynori.errors import PynoriError, with_our_errors
from pynori.runtime.scheduling.tasks import Tasks
from pynori.sharding.strong.notes import CONDITIONS, FENCE, INTENTS, LOCKS, SLOT, AgreedNotes, erasure_of

FENCE_BODY: Final = encode_lock(prefixes=[b""], is_closure=True)

# Returns a database's record that is not older than the call, or None if the database is gone.
ReadRecord = Callable[[str], Awaitable[Mapping[str, Any] | None]]


def fence_name(group_id: str, raft_index: int) -> bytes:
    return b"%b%b/%d" % (FENCE, group_id.encode(), raft_index)


def has_later_fence(notes: AgreedNotes, group_id: str, raft_index: int) -> bool:
    """Return whether a group was fenced after a raft index. A node that has restarted may not know that yet."""
    names = notes.names(LOCKS, b"%b%b/" % (FENCE, group_id.encode()))
    return any(int(name.rpartition(b"/")[2]) > raft_index for name in names)


def is_given_up(name: bytes, record: Mapping[str, Any]) -> bool:
    """Return whether a lock is a fence after which the group has served again, or is left over from other times.

    Files may come from another group, as by a restore. And an unsharded database has no resolver.
    """
    if not name.startswith(FENCE):
        return not sharding.is_shard(record)
    fenced_group, _, fence_index = name.removeprefix(FENCE).rpartition(b"/")
    if fenced_group.decode() != Topology.of_record(record).group_id:
        return True
    state_index = record[SHARD]["Since"] if sharding.is_shard(record) else record["Etag"]
    return sharding.state_of(record) is not State.RETIRED and int(fence_index) < state_index


class FenceLifter:
    """Every instance has one, since a division of its database may have been cancelled while it was closed."""

    def __init__(self, database: Database, record: Mapping[str, Any], tasks: Tasks, read_latest: ReadRecord) -> None:
        self._read_latest = read_latest
        self._database = database
        self._notes = AgreedNotes(database)
        self._record = record
        self._tasks = tasks
        self._clear_position: int | None = None  # at which the files had no fence to lift
        self._is_lifting = False

    def follow(self, record: Mapping[str, Any]) -> None:
        self._record = record
        self._clear_position = None
        self.look()

    def look(self) -> None:
        with suppress(PynoriError):  # A database reports its own failure.
            self._look()

    def note_position(self, position: int) -> bool:
        """Look again if the files have changed, and return whether they have no fence to lift."""
        if position != self._clear_position and not self._look():
            self._clear_position = position
        return position == self._clear_position

    def _look(self) -> bool:
        """Begin to lift the locks that are given up, and return whether there are any."""
        names = [name for name in self._notes.names(LOCKS) if is_given_up(name, self._record)]
        if names and not self._is_lifting:
            self._is_lifting = True
            self._tasks.start("lift a fence", self._lift(names))
        return bool(names)

    async def _lift(self, names: list[bytes]) -> None:
        try:
            with suppress(PynoriError):  # The next look repeats it.
                for name in await self._confirm(names):
                    await self._database.submit_here(self._make_erasure(name))
        finally:
            self._is_lifting = False

    async def _confirm(self, names: list[bytes]) -> list[bytes]:
        """Return those locks that are given up also by a record which was read after they were found."""
        if all(name.startswith(FENCE) for name in names):
            return names
        record = await self._read_latest(self._database.name)
        return [name for name in names if record is not None and is_given_up(name, record)]

    @with_our_errors
    def _make_erasure(self, name: bytes) -> Batch:
        """Return the batch that erases a lock, and all else of its transaction that a later division would meet."""
        batch = erasure_of(name, LOCKS, INTENTS, CONDITIONS)
        slot = self._notes.read(CONDITIONS, SLOT)
        expect_agreed_note(batch, CONDITIONS, SLOT, slot)
        if slot == name:
            write_agreed_note(batch, CONDITIONS, SLOT, b"")
        return batch
