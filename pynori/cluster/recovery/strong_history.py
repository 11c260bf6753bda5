"""Keeps an old image of a node from serving a strong database without its majority.

Raft does that if the image knows the other voters. Two kinds of images do not:

- One from before a conversion has a record that says "eventually consistent". It waits for the cluster's record.
- One from before the second node joined is *outgrown*. It is its own majority, and can never catch up.

The evidence is outside the image, in high-water marks and in the hellos of other nodes. The mark of a database is the
etag of its last record that was strong, or fenced to become so. That of the node is its last `strong_topology_etag`.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from pathlib import Path
from typing import Final

from pynori import limits
from pynori.cluster.model import strong, topology
from pynori.cluster.recovery.high_water import HighWater
from pynori.cluster.recovery.local_node import LocalNode
from pynori.runtime.files.folders import sync_directory
from pynori.runtime.reporting import log

_NODE_KEY: Final = ""  # which no database has
OUTGROWN: Final = (
    "this node was started from an old copy of its files, made before the other nodes joined its cluster. "
    "That cluster has had strong databases, so the node serves no database"
)


class StrongHistory:
    """What one node knows beyond its files. A `key` is the name of a database in lower case."""

    def __init__(self, node: LocalNode, folder: Path | None) -> None:
        self.on_change: Callable[[], None] = lambda: None  # of `is_outgrown`
        self._node = node
        self._folder = folder
        self._outgrown_id = 0  # A node that leaves its cluster takes another raft id.

    def start(self) -> None:
        """Read the evidence, and renew the marks, which a reboot erases."""
        if self._marker is not None and self._marker.exists():
            self._outgrown_id = self._node.driver.node_id
        self.hear_topology(self._read(_NODE_KEY))
        self.note_topology()
        for key in self._node.tables["records"]:
            self.note_record(key)

    def refusal(self, key: str) -> str:
        """Return why this node must not act on its record of a database, or ""."""
        if self.is_outgrown:
            return OUTGROWN
        if self._has_forgotten_conversion(key):
            return (
                "the database is strong, but this node was started from files that are older than its conversion. "
                "It has to catch up with a majority of the cluster."
            )
        return ""

    # ------------------------------------------------------------ images from before a conversion

    def note_record(self, key: str) -> None:
        record = self._node.tables["records"].get(key, {})
        if strong.is_strong(record) or strong.conversion_of(record).stage is strong.Stage.FENCED:
            self._raise_mark(key, record["Etag"])

    async def catch_up(self, key: str) -> None:
        """Get the cluster's present record if a conversion is forgotten. Raises the errors of a read barrier."""
        if not self._has_forgotten_conversion(key):
            return
        await self._node.driver.read_barrier()
        if self._has_forgotten_conversion(key):  # The whole cluster was restored.
            self._write(key, 0)

    def _has_forgotten_conversion(self, key: str) -> bool:
        record = self._node.tables["records"].get(key)
        if record is None or strong.is_strong(record) or self._node.driver.is_alone:
            return False
        return self._read(key) > int(record["Etag"])

    # ------------------------------------------------------------ outgrown images

    @property
    def is_outgrown(self) -> bool:
        return self._outgrown_id == self._node.driver.node_id

    @property
    def strong_topology_etag(self) -> int:
        """The etag of the cluster's topology if it has several nodes and has had a strong database, and else 0."""
        known = self._node.topology
        if strong.GROUP_COUNT not in self._node.tables["cluster"] or len(topology.nodes(known)) < 2:
            return 0
        return int(known["etag"])

    @property
    def is_shared(self) -> bool:
        """Whether the files or the machine say that this node has been in a cluster with a strong database."""
        return bool(self.strong_topology_etag or self._read(_NODE_KEY))

    def note_topology(self) -> None:
        if etag := self.strong_topology_etag:
            self._raise_mark(_NODE_KEY, etag)

    def hear_topology(self, etag: int) -> None:
        """Take note of the `strong_topology_etag` of a peer, or of this node's last run."""
        if self.is_outgrown or not self._node.driver.is_alone or etag <= self._node.topology["etag"]:
            return
        self._outgrown_id = self._node.driver.node_id
        log.error("cluster", OUTGROWN)
        if self._marker is not None:
            with contextlib.suppress(OSError):  # The next start then needs the evidence again.
                self._marker.touch()
                sync_directory(self._marker.parent)
        self.on_change()

    def accept_image(self) -> bool:
        """Let an outgrown node serve, because the others are gone for good. Return whether it was outgrown."""
        if not self.is_outgrown:
            return False
        if self._marker is not None:
            self._marker.unlink(missing_ok=True)
            sync_directory(self._marker.parent)
        self._write(_NODE_KEY, 0)
        self._outgrown_id = 0
        self.on_change()
        return True

    @property
    def _marker(self) -> Path | None:
        """The file that keeps the verdict, until the node leaves its cluster or an operator re-forms that."""
        if self._folder is None:
            return None
        reform_count = self._node.topology["etag"] // limits.REFORM_INDEX_GAP
        return self._folder / f"outgrown-{self._node.driver.node_id:014x}-{reform_count}"

    # ------------------------------------------------------------ the high-water marks

    def _raise_mark(self, key: str, etag: int) -> None:
        if self._read(key) < etag:
            self._write(key, etag)

    def _read(self, key: str) -> int:
        if self._folder is None:
            return 0
        return HighWater(self._folder, self._owner(key)).read() or 0

    def _write(self, key: str, etag: int) -> None:
        if self._folder is not None:
            HighWater(self._folder, self._owner(key)).note(etag)

    def _owner(self, key: str) -> str:
        return f"{self._node.driver.node_id}/strong/{key}"
