"""The reports that each node sends the leader about its database instances, and the leader's record of them.

Every REPORT_MS a node sends one *frame*, with its free disk space and the instances whose state has changed since the
last frame on this connection. A frame has at most REPORT_INSTANCES_MAX instances, and later frames bring the others.
The first frame on a connection is marked, and makes the leader drop the instances that it does not list. Nothing of
this is stored, so a new leader knows nothing, and counts the silence of a node from when it began to lead.

To become a Member, a new instance must have what its mentor had, and its indexes must have processed it. Each frame
says whether the indexes have processed what was there at the frame before. So the leader compares the instance's change
vector of one frame ago with the mentor's of two frames ago. In this way an instance can catch up even with a mentor
that is written to all the time. See `NodeHealth.earlier_vector`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

import msgspec

from pynori import limits
from pynori.cluster.membership.swim_types import Sight

_VECTORS_KEPT = 3  # change vectors per instance: enough to look two frames back
OPEN, OPENING, IDLE, FAILED, FULL = "open", "opening", "idle", "failed", "full"


class InstanceReport(msgspec.Struct, array_like=True, frozen=True):
    """The state of one instance, as its node reports it."""

    group: str  # the id of the database's group; a new database of the same name has another id
    state: str  # OPEN, OPENING, IDLE: unloaded, FAILED: it cannot be opened or has stopped, FULL: it takes no documents
    reason: str  # why it is FAILED or FULL, or why an OPEN one that is not a Member cannot serve yet
    change_vector: str = ""  # of the whole database; the instance has every write that it covers
    last_etag: int = 0
    stamp: int = 0  # `Stamp.Index` of the topology that the node knew
    stale_indexes: int = 0  # Indexes that have not read what was there at the last report. A Member always reports 0.


class NodeReport(msgspec.Struct, array_like=True):
    """One frame of a node's reports."""

    tag: str
    is_first: bool  # on this connection
    free_bytes: int
    total_bytes: int
    instances: dict[str, InstanceReport]  # those that have changed, by lower-case name of the database
    gone: list[str]  # names of instances that are not there any more


encode = msgspec.msgpack.Encoder().encode
decode = msgspec.msgpack.Decoder(NodeReport).decode


@dataclass(slots=True)
class Instance:
    """What the leader knows of one instance."""

    report: InstanceReport
    since_ms: float  # when its current state was first reported
    vectors: list[tuple[int, str]]  # the last change vectors, each with the node's frame that told it


@dataclass(slots=True)
class NodeHealth:
    """What the leader knows of one node."""

    seen_ms: float  # when it was heard last; before it was, when the leader began to lead, or the node joined
    number: int = 0  # frames that have come
    free_bytes: int = 0
    total_bytes: int = 0
    instances: dict[str, Instance] = field(default_factory=dict)
    sight: Sight | None = None  # what gossip says about the node

    def instance(self, name: str, group: str) -> Instance | None:
        """The instance of a group; None when the node has not told of it."""
        instance = self.instances.get(name)
        return instance if instance is not None and instance.report.group == group else None

    def is_fresh(self, now_ms: float) -> bool:
        """Return whether the node has been heard lately."""
        return now_ms - self.seen_ms <= limits.REPORT_FRESH_MS

    def earlier_vector(self, instance: Instance, frames: int) -> str | None:
        """The change vector that the instance had so many frames before the node's last one; None: not known."""
        until = self.number - frames
        return next((vector for number, vector in reversed(instance.vectors) if number <= until), None)

    def take(self, report: NodeReport, now_ms: float) -> None:
        """Update the record from a frame that the node has sent."""
        self.seen_ms = now_ms
        self.number += 1
        self.free_bytes, self.total_bytes = report.free_bytes, report.total_bytes
        if report.is_first:
            self.instances = {name: instance for name, instance in self.instances.items() if name in report.instances}
        for name in report.gone:
            self.instances.pop(name, None)
        for name, reported in report.instances.items():
            previous = self.instances.get(name)
            if previous is None or previous.report.group != reported.group:
                self.instances[name] = Instance(reported, now_ms, [(self.number, reported.change_vector)])
                continue
            since_ms = previous.since_ms if previous.report.state == reported.state else now_ms
            # An instance that was not open has told no vector, which must not pass for an empty database.
            earlier = previous.vectors if previous.report.state in (OPEN, FULL) else []
            history = [*earlier, (self.number, reported.change_vector)][-_VECTORS_KEPT:]
            self.instances[name] = Instance(reported, since_ms, history)


class Sender:
    """Builds the frames for one connection, and remembers what it has sent so that only changes follow."""

    __slots__ = ("_is_first", "_last_sent")

    def __init__(self) -> None:
        self._last_sent: dict[str, InstanceReport] = {}
        self._is_first = True

    def frame(
        self, tag: str, disk: tuple[int, int], instances: Mapping[str, InstanceReport], count_max: int
    ) -> NodeReport:
        """Return the next frame, with at most `count_max` changed instances. `disk` is the free and the total bytes."""
        last_sent = self._last_sent
        if not self._is_first and instances == last_sent:
            return NodeReport(tag, False, *disk, {}, [])
        gone = [name for name in last_sent if name not in instances]
        for name in gone:
            del last_sent[name]
        # Those that were never told of come first, then those that were told of longest ago.
        waiting = [*(name for name in instances if name not in last_sent), *last_sent]
        changed = [name for name in waiting if last_sent.get(name) != instances[name]][:count_max]
        for name in changed:
            last_sent.pop(name, None)
            last_sent[name] = instances[name]
        frame = NodeReport(tag, self._is_first, *disk, {name: instances[name] for name in changed}, gone)
        self._is_first = False
        return frame
