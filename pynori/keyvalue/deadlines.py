"""Makes keys expire on time in shards that get no writes.

The state machine has no clock. It sees only the shard time of the entries that it applies, and deletes expired keys
when it applies an empty entry. `Machine.due` has, for each shard, the shard time of its next expiration. Once that time
has come, the leader appends an empty entry.
"""

from __future__ import annotations

from pynori_core.keyvalue import EMPTY

from pynori import limits
from pynori.keyvalue.node import Node


class Deadlines:
    def __init__(self, node: Node) -> None:
        self._node, self._engine = node, node.engine
        self._entries: dict[int, tuple[int, int, int]] = {}  # by shard: term, index and time of its last empty entry
        self._stored_at = node.loop.time()

    def tick(self, now: float) -> bool:
        """Append an empty entry to each shard that this node leads and that is due. Return whether there was one.

        A shard gets at most one such entry in SHARD_EXPIRY_MS, unless the last one has left expired keys behind.
        """
        node, engine = self._node, self._engine
        if engine.is_stalled:
            return False
        now_ms = int(now * 1_000)
        has_appended = False
        for shard, due in node.machine.due.items():
            group = node.groups[shard]
            if not group.is_leader or due > (stamp := now_ms + group.clock_offset) or group.transferee:
                continue
            last_term, last_index, last_stamp = self._entries.get(shard, (0, 0, 0))
            needs_another = due <= last_stamp or stamp - last_stamp > limits.SHARD_EXPIRY_MS
            if last_term != group.term or (group.applied >= last_index and needs_another):
                self._entries[shard] = (group.term, engine.propose(group, EMPTY, b""), stamp)
                has_appended = True
        return has_appended

    def sweep(self, now: float) -> None:
        """Store the shard times periodically, so that they go back only a little at a start without a trusted clock."""
        if now - self._stored_at > limits.SHARD_TIME_STORE_MS / 1_000:
            self._stored_at = now
            for shard in self._node.machine.due:
                self._engine.touch(self._node.groups[shard])
