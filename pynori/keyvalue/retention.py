"""Decides how much of each log a node keeps: by a budget for all logs, by the free space, and by the age of entries.

When the logs exceed the budget together, the largest are truncated to a common size, their *share*.

Applied entries are kept for followers that lag, for recognizing repeated writes, and for watches. Truncating them never
loses data. At worst a follower needs a snapshot, a repeated write ends with an unknown outcome, or a watch fails with
HistoryGone.
"""

from __future__ import annotations

from bisect import bisect_right

from pynori_core.keyvalue import IS_STALLED, Group

from pynori import limits
from pynori.keyvalue.node import ENTRY, Node
from pynori.keyvalue.replicas import Replicas

_BUDGET_BYTES_MIN = limits.MIB  # however short space is
_SPACE_SHARE = 4  # the logs take at most this fraction of the space that there would be without them
_KEPT_SHARE = 0.75  # of the budget or the age after a truncation, so that the next one is not due at once


class Retention:
    def __init__(self, node: Node, replicas: Replicas) -> None:
        self._node, self._engine, self._replicas = node, node.engine, replicas
        self.spare_bytes: int | None = None  # free space above the level at which puts are refused; None: not known
        self._rounds_at_last_sweep = 0
        self._total_bytes: int | None = None  # of all logs, when they were last measured
        self._applied_at_last_sweep: dict[int, int] = {}
        self._oldest: dict[int, tuple[int, int]] = {}  # by shard, index and shard time of the first entry

    def sweep(self, held: dict[int, int]) -> None:
        """Truncate the logs that are too long or too old. `held` has, by shard, the index of a snapshot being sent."""
        options = self._node.options
        if self._rounds_at_last_sweep != self._engine.rounds:
            self._rounds_at_last_sweep = self._engine.rounds
            self._bound_searches()
        elif not options.log_age_ms and self._was_within_budget():
            return  # No log has grown, since that would have begun a sync.
        sizes = {shard: self._replicas.log_bytes(shard) for shard in self._replicas.records}
        total_bytes = self._total_bytes = sum(sizes.values())
        budget = self._budget(total_bytes)
        is_over_budget = total_bytes > budget
        share = fair_share(list(sizes.values()), int(budget * _KEPT_SHARE)) if is_over_budget else total_bytes
        least_bytes = 0 if options.log_age_ms else share
        candidates = sorted((shard for shard in sizes if sizes[shard] > least_bytes), key=lambda shard: -sizes[shard])
        truncations = 0
        for shard in candidates:
            group = self._open(shard)
            if group.is_halted:
                continue
            index = max(self._end_by_size(group, share, budget), self._end_by_age(group))
            if shard in held and group.log_bytes < budget * 4:
                index = min(index, held[shard])
            if index > group.before:
                self._replicas.truncate(group, index)
                truncations += 1
            if truncations == limits.SHARD_TRUNCATIONS_MAX:
                return

    def _was_within_budget(self) -> bool:
        """Return whether the logs, as they were last measured, fit into the present budget."""
        return self._total_bytes is not None and self._total_bytes <= self._budget(self._total_bytes)

    def _bound_searches(self) -> None:
        """Advance `Group.recent` in the groups that this node leads, to keep the search for a repeated write short.

        That search begins at the commit index that the write's sender knew, which must be at least `recent`.
        """
        for group in self._node.led():
            applied_then = self._applied_at_last_sweep.get(group.shard, 0)
            group.recent = max(group.before, applied_then - self._node.options.log_entries_min)
            self._applied_at_last_sweep[group.shard] = group.applied

    def _budget(self, total_bytes: int) -> int:
        """Return how many bytes all logs may take: the configured size, or less when disk space is short."""
        configured = self._node.options.log_size_bytes
        if self.spare_bytes is None:
            return configured
        return min(configured, max(_BUDGET_BYTES_MIN, (self.spare_bytes + total_bytes) // _SPACE_SHARE))

    def _open(self, shard: int) -> Group:
        """Return a shard's group. If it has to be opened, it also looks for a leader, to learn what is committed."""
        group = self._node.groups.get(shard)
        if group is None:
            group = self._engine.group(shard)
            self._node.seek_in_turn(group)
        return group

    def _end_by_size(self, group: Group, share: int, budget: int) -> int:
        """Return the last index to remove, so that the log takes about its share of the budget."""
        if group.log_bytes <= share:
            return 0
        options = self._node.options
        entry_count = group.last - group.before
        index = min(group.last - entry_count * share // group.log_bytes, group.applied)
        if budget == options.log_size_bytes:
            kept_count = min(options.log_entries_min, entry_count * limits.KV_VALUE_SIZE_BYTES_MAX // group.log_bytes)
            return min(index, group.last - kept_count)
        # Space is short. A follower that keeps up must still not come to need a snapshot, for which it may lack room.
        matches = [
            follower.match
            for follower in group.followers
            if not (
                follower.is_paused or follower.is_spared or follower.peer.is_down or follower.peer.flags & IS_STALLED
            )
        ]
        return min([index, *matches])

    def _end_by_age(self, group: Group) -> int:
        """Return the last index to remove if the first entry is too old, and otherwise 0."""
        age_ms = self._node.options.log_age_ms
        first_index = group.before + 1
        if not age_ms or first_index > group.applied:
            return 0
        if self._oldest.get(group.shard, (0, 0))[0] != first_index:
            self._oldest[group.shard] = (first_index, self._stamp(group, first_index))
        now = self._engine.shard_time(group)
        if now - self._oldest[group.shard][1] < age_ms:
            return 0
        applied = range(first_index, group.applied + 1)
        return group.before + bisect_right(applied, now - age_ms * _KEPT_SHARE, key=lambda at: self._stamp(group, at))

    def _stamp(self, group: Group, index: int) -> int:
        """Return the shard time of a log entry."""
        stamp: int = ENTRY.unpack_from(self._engine.entry(group, index))[1]
        return stamp


def fair_share(sizes: list[int], budget: int) -> int:
    """Return the size to which the largest of `sizes` must be cut, so that their sum fits into `budget`."""
    for position, size in enumerate(sorted(sizes)):
        share = budget // (len(sizes) - position)
        if size > share:
            return share
        budget -= size
    return max(sizes)
