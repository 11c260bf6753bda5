"""Has a new instance take the history of its documents as it is.

The rules of revisions apply when a document is written. A copy to a new node or shard is no such write, and the
instance that it comes from may be deleted afterwards.
"""

from __future__ import annotations

from pynori.cluster.model import sharding
from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.records import Record
from pynori.cluster.model.sharding import Shard, State
from pynori.documents.database import Database
from pynori.parts.part import Part
from pynori.runtime.time.clock import Clock, wire_ticks


class FirstCopy(Part):
    """Tells the writer since when its instance is being filled. A restart or new rules move that time forward."""

    def __init__(self, database: Database, record: Record, node_tag: str, clock: Clock) -> None:
        self._database = database
        self._node_tag = node_tag
        self._clock = clock
        self._rules: tuple[object, object] | None = None  # those of revisions; None unless it is being filled
        self.follow(record)

    def follow(self, record: Record) -> None:
        is_new_shard = sharding.is_shard(record) and Shard.of(record).state is State.FILLING
        is_running = is_new_shard or self._node_tag in Topology.of_record(record).promotables
        rules = (record.get("Revisions"), record.get("RevisionsForConflicts")) if is_running else None
        if rules != self._rules:  # new rules must not apply to the earlier writes that are still on their way
            self._rules = rules
            self._database.exempt_versions_before(wire_ticks(self._clock.now()) if is_running else 0)
