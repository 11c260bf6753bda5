"""The files of the replicas on one node: opening, truncating, replacing and deleting them. See FORMAT.md.

Besides the engine, which appends, commits and applies, only this module moves the bounds of a log.

A start reads one small record for each replica. A group is opened when something first touches it.

A founder without a record has an empty log and the founders as its voters, as all founders had in the beginning. Any
other node without a state is *blank*: it neither votes nor takes entries until it has got a snapshot. A deleted replica
keeps its record, so that it is blank and not a founder again.
"""

from __future__ import annotations

import struct
from contextlib import closing
from typing import NamedTuple

import msgspec
from pynori_core.base import CorruptError
from pynori_core.keyvalue import CHANGE, Group

from pynori.cluster.raft.types import Membership
from pynori.errors import CannotStart
from pynori.keyvalue.messages import Position
from pynori.keyvalue.node import ENTRY, Node, log_key
from pynori.upgrade.keyvalue import FORMAT, IDENTITY, SHARD_STEPS
from pynori.upgrade.steps import run_steps

NODE_STORE = 0
RECORD_PREFIX, PROGRESS_PREFIX = b"r", b"p"
PROGRESS = struct.Struct("<5Q")


class _Progress(NamedTuple):
    """What changes with each applied entry."""

    applied: int = 0
    stamp: int = 0  # the shard time of that entry
    shard_time: int = 0  # when this was written
    wall_ms: int = 0  # the time of day then; 0: it was in doubt
    log_bytes: int = 0


class Record(msgspec.Struct, array_like=True):
    """The stored state of a replica that rarely changes.

    `side` says which of the shard's two stores holds its state. `before` and `before_term` identify the last entry that
    was truncated from the log.
    """

    term: int
    vote: int
    side: int
    before: int
    before_term: int
    voters: list[int]
    learners: list[int]


_decode_record = msgspec.msgpack.Decoder(Record).decode
_encode = msgspec.msgpack.Encoder().encode


def spare_store(group: Group) -> int:
    """Return the number of the shard's state store that is not in use, in which a snapshot is collected."""
    return 2 * group.log_store + 3 - group.store


class Replicas:
    def __init__(self, node: Node) -> None:
        """Read the records of all replicas. Raise CannotStart for the files of another node or format."""
        self._node, self._engine, self._disk = node, node.engine, node.disk
        self._check_identity()
        run_steps(SHARD_STEPS, self._disk, "the key-value files")
        with closing(self._disk.scan(NODE_STORE, RECORD_PREFIX, b"s")) as cursor:
            self.records = {int.from_bytes(key[1:], "big"): _decode_record(value) for key, value, _ in cursor}
        self.unloaded: set[int] = set()  # open shards whose log and progress could not be read
        self._stored_progress: dict[int, _Progress] = {}  # of groups that are not open

    def _check_identity(self) -> None:
        """Mark new files as this node's. Raise CannotStart for those of another node, format or shard count."""
        expected = [FORMAT, self._node.id, len(self._engine.groups)]
        stored = self._disk.get(*IDENTITY)
        if stored is None:
            self._disk.batch.put(*IDENTITY, _encode(expected))
            self._disk.write()
            return
        identity = msgspec.msgpack.decode(stored)
        if identity[1:] != expected[1:] or identity[0] > FORMAT:
            raise CannotStart(
                f"the key-value files must have the format, node id and shard count {expected}, got {identity}. "
                "They belong to another node or a newer version; move them away to start without them."
            )

    def membership(self, shard: int) -> Membership:
        """Return the membership of a shard, whether its group is open or not."""
        if (group := self._node.groups.get(shard)) is not None:
            membership: Membership = group.membership
            return membership
        if (record := self.records.get(shard)) is not None:
            return Membership(frozenset(record.voters), learners=frozenset(record.learners))
        founders = self._node.placement.founders[shard]
        return Membership(frozenset(founders if self._node.id in founders else ()))

    def applied(self, shard: int) -> int:
        """Return the applied index of a shard whose group is not open."""
        return self._progress(shard).applied

    def log_bytes(self, shard: int) -> int:
        """Return the estimated size of a log, whether its group is open or not."""
        group = self._node.groups.get(shard)
        return self._progress(shard).log_bytes if group is None else group.log_bytes

    def _progress(self, shard: int) -> _Progress:
        if shard not in self._stored_progress:
            stored = self._disk.get(NODE_STORE, PROGRESS_PREFIX + shard.to_bytes(2, "big"))
            self._stored_progress[shard] = _Progress() if stored is None else _Progress(*PROGRESS.unpack(stored))
        return self._stored_progress[shard]

    def open(self, shard: int) -> Group:
        """Create and register the group of a shard from its record. `load` then reads the rest from the disk."""
        node, record = self._node, self.records.get(shard)
        group = Group(shard)
        group.log_store = 1 + 3 * shard  # After NODE_STORE, each shard has a log store and two state stores.
        group.store = group.log_store + 1
        group.clock_offset = -int(node.started_at * 1_000)
        self.set_membership(group, self.membership(shard))
        node.groups[shard] = self._engine.groups[shard] = group
        if record is not None:
            group.term, group.vote = record.term, record.vote
            group.store += record.side
            group.before, group.before_term = record.before, record.before_term
        return group

    def load(self, group: Group) -> None:
        """Read the applied index, the shard time and the end of the log of a group that was just opened."""
        if group.shard not in self.records:
            return
        self.unloaded.add(group.shard)
        group.applied, group.stamp, shard_time, wall_ms, group.log_bytes = self._progress(group.shard)
        group.stored_wall_offset = wall_ms - shard_time if wall_ms else 0
        group.commit, group.last, group.last_term = group.applied, group.before, group.before_term
        with closing(self._disk.scan(group.log_store, b"", b"", reverse=True)) as cursor:
            for key, entry, _ in cursor:
                if len(key) == 8:  # a log entry, since the key of an outcome is longer
                    group.last = int.from_bytes(key, "big")
                    group.last_term, stamp, _, _ = ENTRY.unpack_from(entry)
                    shard_time = max(shard_time, stamp)
                    break
        group.term_start = group.last
        group.clock_offset += shard_time
        if not group.before <= group.applied <= group.last:
            raise CorruptError(f"shard {group.shard} has applied entry {group.applied}, which is not in its log")
        self._recover_commit(group)
        self.unloaded.remove(group.shard)

    def _recover_commit(self, group: Group) -> None:
        """Commit all changes of the membership in the log but the last.

        A crash can keep entries and lose the applied index that was written just after them. The membership may then be
        several changes old, and its majority need not overlap with the current one. A leader proposes a change only
        when the one before it is committed, so the later change proves that.
        """
        with closing(self._disk.scan(group.log_store, log_key(group.applied + 1), b"")) as cursor:
            changes = [key for key, entry, _ in cursor if len(key) == 8 and ENTRY.unpack_from(entry)[3] == CHANGE]
        if len(changes) > 1:
            group.commit = int.from_bytes(changes[-2], "big")

    def set_membership(self, group: Group, membership: Membership) -> None:
        node = self._node
        group.membership, group.is_member = membership, bool(membership.voters)
        group.is_local = node.id in membership.voters and node.id in node.placement.replicas[group.shard]

    def place(self, shard: int) -> None:
        """Update an open group after its placement has changed. A founder without a record becomes a voter now."""
        if (group := self._node.groups.get(shard)) is not None:
            founders = self._node.placement.founders[shard]
            is_founded = shard not in self.records and self._node.id in founders
            self.set_membership(group, Membership(frozenset(founders)) if is_founded else group.membership)

    def save(self, group: Group) -> None:
        """Put a group's record into the disk's batch. It becomes durable with the next sync."""
        membership = group.membership
        record = self.records[group.shard] = Record(
            group.term, group.vote, group.store - group.log_store - 1, group.before, group.before_term,
            sorted(membership.voters), sorted(membership.learners),
        )  # fmt: skip
        self._disk.batch.put(NODE_STORE, RECORD_PREFIX + group.shard.to_bytes(2, "big"), _encode(record))
        # The progress of a group that could not be loaded is not known, and must not replace the stored one.
        self._engine.touch(None if group.shard in self.unloaded else group)

    def cut(self, group: Group, index: int) -> None:
        """Remove the entries from `index` on, which another leader has replaced."""
        self._engine.require(group, index > group.commit, "a committed entry is never replaced")
        self._engine.require(group, not group.is_leader, "a leader only appends to its log")
        term = self._engine.term_at(group, index - 1)
        del group.tail[max(0, len(group.tail) - (group.last - index + 1)) :]
        self._disk.batch.delete_range(group.log_store, log_key(index), b"")
        group.last, group.last_term, group.term_start = index - 1, term, index - 1
        self._engine.touch(group)

    def replace(self, group: Group, position: Position) -> None:
        """Let the snapshot in the spare store take the place of the state and the log."""
        self._engine.require(group, position.index >= group.commit, "a snapshot takes back nothing that is committed")
        self._engine.require(group, position.term <= group.term, "the terms in a log rise up to the current one")
        self._install(group, position)

    def _install(self, group: Group, position: Position) -> None:
        """Drop a group's log and state, and continue at `position` with what the spare store holds."""
        self._engine.require(group, not group.is_leader, "a leader only appends to its log")
        self.unloaded.discard(group.shard)
        for store in (group.store, group.log_store):
            self._disk.batch.delete_range(store, b"", b"")
        group.store = spare_store(group)
        group.state = None
        group.tail = []
        group.log_bytes = 0
        group.before = group.applied = group.commit = group.last = group.term_start = position.index
        group.before_term = group.last_term = position.term
        group.stamp = position.stamp
        group.stored_wall_offset = 0
        group.clock_offset = position.now - int(self._node.loop.time() * 1_000)
        self._node.machine.due.pop(group.shard, None)
        self.set_membership(group, Membership(frozenset(position.voters), learners=frozenset(position.learners)))
        self.save(group)

    def delete(self, group: Group) -> None:
        """Delete a replica's log and state, which makes it blank. Its term and vote are kept."""
        self._disk.batch.delete_range(spare_store(group), b"", b"")
        group.leader = group.sender = None
        self._install(group, Position(0, 0, 0, 0, [], []))

    def truncate(self, group: Group, index: int) -> None:
        """Remove the entries up to an index."""
        self._engine.require(group, group.before < index <= group.applied, "only applied entries are truncated")
        group.before_term = self._engine.term_at(group, index)
        group.log_bytes = group.log_bytes * (group.last - index) // (group.last - group.before)
        group.before = index
        group.recent = max(group.recent, index)
        self._disk.batch.delete_range(group.log_store, b"", log_key(index + 1))
        self._node.counters["truncations"] += 1
        self.save(group)
