"""Snapshots for replicas that the log no longer reaches, streamed in parts.

The leader reads its store as of one instant, and sends the next part when the last one is durable at the receiver. So
each side holds one part for each transfer. The receiver collects them in the shard's spare store, and switches to it
in one batch. A transfer that stalls is given up, and the follower is probed again.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from pynori_core.base import EngineError
from pynori_core.keyvalue import IS_LOW, Follower, Group, Peer

from pynori import limits
from pynori.keyvalue.messages import Part, PartTaken, Position
from pynori.keyvalue.node import Node
from pynori.keyvalue.replicas import Replicas, spare_store
from pynori.keyvalue.roles import Roles
from pynori.keyvalue.types import Cursor


@dataclass(slots=True)
class _Transfer:
    follower: Follower
    cursor: Cursor
    items: Iterator[tuple[bytes, bytes, int]]
    position: Position
    sent_at: float
    number: int = 0  # of the next part
    is_waiting: bool = False  # for the receiver
    is_complete: bool = False


class Snapshots:
    def __init__(self, node: Node, replicas: Replicas, roles: Roles) -> None:
        self._node, self._engine, self._replicas, self._roles = node, node.engine, replicas, roles
        self._waiting: dict[Follower, None] = {}
        self._transfers: dict[int, _Transfer] = {}
        self._incoming: dict[int, tuple[int, int]] = {}  # by shard: the transfer, and the number of its next part
        self._free_at = 0.0  # when the rate allows the next part

    @property
    def is_busy(self) -> bool:
        return bool(self._waiting or self._transfers)

    def held(self) -> dict[int, int]:
        """Return, by shard, the index of the oldest snapshot that is being sent. The log after it should be kept."""
        transfers = sorted(self._transfers.values(), key=lambda running: -running.position.index)
        return {transfer.follower.group.shard: transfer.position.index for transfer in transfers}

    def has(self, follower: Follower) -> bool:
        """Return whether a follower is waiting for a snapshot or receiving one."""
        return follower in self._waiting or any(transfer.follower is follower for transfer in self._transfers.values())

    # ------------------------------------------------------------ the leader

    def want(self, follower: Follower) -> None:
        """Queue a follower for a snapshot, unless it is waiting for one or receiving one."""
        if not self.has(follower):
            self._waiting[follower] = None

    def abort(self, peer: Peer | None) -> None:
        """Give up the transfers to a peer, or all."""
        for transfer_id, transfer in list(self._transfers.items()):
            if peer is None or transfer.follower.peer is peer:
                self._transfers.pop(transfer_id).cursor.close()

    def tick(self, now: float) -> None:
        """End the transfers that have stalled, continue those that the rate limit held up, and start new ones."""
        for transfer_id, transfer in list(self._transfers.items()):
            is_late = transfer.is_waiting and now - transfer.sent_at > limits.SHARD_PART_WAIT_MS / 1_000
            if is_late or transfer.follower.is_retired:
                self._end(transfer_id, None)
            elif not transfer.is_waiting:
                self._send(transfer_id)
        self._start()

    def _start(self) -> None:
        """Begin transfers to waiting followers, up to `moves_max`. One that is short of space keeps waiting."""
        for follower in list(self._waiting):
            if len(self._transfers) >= self._node.options.moves_max:
                return
            group = follower.group
            if follower.is_retired or follower.peer.is_down or not follower.is_paused:
                del self._waiting[follower]
            elif not follower.peer.flags & IS_LOW:
                del self._waiting[follower]
                try:
                    self._begin(follower)
                except EngineError as error:
                    self._roles.halt(group, error)

    def _begin(self, follower: Follower) -> None:
        """Open a cursor on the shard's state as of its applied index, and send the first part."""
        group, engine = follower.group, self._engine
        engine.settle()
        position = Position(
            group.applied, engine.term_at(group, group.applied), group.stamp, engine.shard_time(group),
            sorted(group.membership.voters), sorted(group.membership.learners),
        )  # fmt: skip
        transfer_id, cursor = self._node.new_number(), self._node.disk.scan(group.store, b"", b"")
        self._transfers[transfer_id] = _Transfer(follower, cursor, iter(cursor), position, self._node.loop.time())
        self._send(transfer_id)

    def _send(self, number: int) -> None:
        """Send the next part of a transfer, unless the rate limit makes it wait for a later tick."""
        node, transfer, now = self._node, self._transfers[number], self._node.loop.time()
        if self._free_at > now + node.tick_s:
            return
        group = transfer.follower.group
        items = []
        size_bytes = 0
        try:
            for key, value, _ in transfer.items:
                items.append((key, value))
                size_bytes += len(key) + len(value) + limits.SHARD_ITEM_OVERHEAD_BYTES
                if size_bytes >= limits.SHARD_PART_SIZE_BYTES:
                    break
            else:
                transfer.is_complete = True
        except EngineError as error:
            self._roles.halt(group, error)
            return
        position = transfer.position if transfer.is_complete else None
        node.tell(transfer.follower.peer, group.shard, Part(group.term, number, transfer.number, items, position))
        transfer.sent_at, transfer.is_waiting = now, True
        self._free_at = max(self._free_at, now) + size_bytes / node.options.snapshot_bytes_per_s

    def take_receipt(self, receipt: PartTaken) -> None:
        """Send the next part, or end the transfer, now that the receiver has stored a part durably."""
        transfer = self._transfers.get(receipt.transfer)
        if transfer is None or receipt.number != transfer.number or transfer.follower.is_retired:
            return
        transfer.number, transfer.is_waiting = transfer.number + 1, False
        if transfer.is_complete:
            self._node.counters["snapshots_sent"] += 1
            self._end(receipt.transfer, transfer.position.index)
            self._start()
        else:
            self._send(receipt.transfer)

    def _end(self, number: int, index: int | None) -> None:
        """End a transfer, and probe the follower at the snapshot's `index`, or at the log's end if that is None."""
        transfer = self._transfers.pop(number)
        transfer.cursor.close()
        if not transfer.follower.is_retired:
            self._roles.probe(transfer.follower, index)

    # ------------------------------------------------------------ the receiver

    def take_part(self, group: Group, peer: Peer, part: Part) -> bool:
        """Store a part of a snapshot, and install the snapshot after its last part. Return whether it was installed."""
        node, batch, spare = self._node, self._node.disk.batch, spare_store(group)
        if self._engine.is_stalled or not self._roles.follow(group, peer, part.term):
            return False
        if part.number == 0:
            batch.delete_range(spare, b"", b"")
        elif self._incoming.get(group.shard) != (part.transfer, part.number):
            return False
        self._incoming[group.shard] = (part.transfer, part.number + 1)
        for key, value in part.items:
            batch.put(spare, key, value)
        self._engine.after_sync(lambda: node.tell(peer, group.shard, PartTaken(part.transfer, part.number)))
        if (position := part.position) is None:
            return False
        self.forget(group)
        is_known = position.index <= group.commit or self._engine.term_at(group, position.index) == position.term
        if is_known and group.is_member:  # The log here already reaches the snapshot.
            batch.delete_range(spare, b"", b"")
            return False
        self._replicas.replace(group, position)
        node.counters["snapshots_received"] += 1
        return True

    def forget(self, group: Group) -> None:
        """Abandon the snapshot that a group is receiving, so that its further parts are ignored."""
        self._incoming.pop(group.shard, None)
