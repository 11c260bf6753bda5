"""Keeps the rules for revisions from being applied to old versions while a new instance is being filled.

Writing a document normally creates and purges revisions according to the database's rules. Copying a document to a new
node or shard must not do so: the new instance needs the history exactly as it is, since the source may be deleted
afterwards. While the instance is being filled, versions written before the copy began therefore neither create nor
purge revisions.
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
    """Tells the writer when the copy into this instance began. A restart or new rules reset that time to now."""

    def __init__(self, database: Database, record: Record, node_tag: str, clock: Clock) -> None:
        self._database = database
        self._node_tag = node_tag
        self._clock = clock
        # The rules for revisions, or None if the instance is not being filled.
        self._rules: tuple[object, object] | None = None
        self.follow(record)

    def follow(self, record: Record) -> None:
        is_new_shard = sharding.is_shard(record) and Shard.of(record).state is State.FILLING
        is_being_filled = is_new_shard or self._node_tag in Topology.of_record(record).promotables
        rules = (record.get("Revisions"), record.get("RevisionsForConflicts")) if is_being_filled else None
        if rules != self._rules:  # new rules must not apply to the earlier writes that are still on their way
            self._rules = rules
            self._database.exempt_versions_before(wire_ticks(self._clock.now()) if is_being_filled else 0)
