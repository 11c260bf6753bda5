"""Remembers outside the data directory that a database has been strong, so that an older image does not serve it.

Such an image has a record that says "eventually consistent", and would take writes without a majority. The
high-water mark of a name is the etag of its last record that was strong, or fenced to become so.
"""

from __future__ import annotations

from pathlib import Path

from pynori.cluster.model import strong
from pynori.cluster.recovery.high_water import HighWater
from pynori.cluster.recovery.local_node import LocalNode


class ConversionMarks:
    """The marks of one node. A `key` is the name of a database in lower case."""

    def __init__(self, node: LocalNode, folder: Path | None) -> None:
        self._node = node
        self._folder = folder

    def note(self, key: str) -> None:
        """Raise the mark of a database whose record has changed."""
        record = self._node.tables["records"].get(key, {})
        may_be_strong = strong.is_strong(record) or strong.conversion_of(record).stage is strong.Stage.FENCED
        if may_be_strong and self._read(key) < record["Etag"]:
            self._write(key, record["Etag"])

    def is_forgotten(self, key: str) -> bool:
        """Return whether this node's record of a database is older than a conversion that the node has seen."""
        record = self._node.tables["records"].get(key)
        if record is None or strong.is_strong(record) or self._node.driver.is_alone:
            return False
        return self._read(key) > int(record["Etag"])

    async def catch_up(self, key: str) -> None:
        """Get the cluster's present record if a conversion is forgotten. Raises the errors of a read barrier."""
        if not self.is_forgotten(key):
            return
        await self._node.driver.read_barrier()
        if self.is_forgotten(key):  # The whole cluster was restored.
            self._write(key, 0)

    def _read(self, key: str) -> int:
        if self._folder is None:
            return 0
        return HighWater(self._folder, self._owner(key)).read() or 0

    def _write(self, key: str, etag: int) -> None:
        if self._folder is not None:
            HighWater(self._folder, self._owner(key)).note(etag)

    def _owner(self, key: str) -> str:
        return f"{self._node.driver.node_id}/strong/{key}"
