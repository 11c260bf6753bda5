"""Remembers on the machine which databases have become strong.

An image from before a conversion has a record that says "eventually consistent", and would serve without a majority.
The high-water mark of a database is the etag of its last record that was strong, or fenced to become so.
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

    def renew(self) -> None:
        """Write all marks, since a reboot erases them."""
        for key in self._node.tables["records"]:
            self.note_record(key)

    def refusal(self, key: str) -> str:
        """Return why this node must not act on its record of a database, or ""."""
        if self._has_forgotten_conversion(key):
            return (
                "the database is strong, but this node was started from files that are older than its conversion. "
                "It has to catch up with a majority of the cluster."
            )
        return ""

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
