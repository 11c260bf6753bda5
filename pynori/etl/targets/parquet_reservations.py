"""Keeps two tasks that start at the same time from both finding the folder of a table empty.

A task stores a marker, then looks for the markers of others, and then for the table's files. It removes its marker
after it has written its first file. So of two tasks, at least one sees the other's marker or file.
"""

from __future__ import annotations

import hashlib

from pynori.backup.destinations import Folder
from pynori.etl.ownership import other_data


class Reservation:
    """The marker with which a task announces that it is about to write the first file of a table."""

    def __init__(self, folder: Folder, table: str, task: str) -> None:
        self._folder = folder
        self._table = table
        self._prefix = f".reserved-{_digest(table)}-"
        self._name = self._prefix + _digest(task)

    def take(self) -> None:
        """Store the marker, and raise Conflict if another task has one for the table. Raises: StorageFailed."""
        with self._folder.write(self._name):
            pass
        for entry in self._folder.list():
            if entry.name.startswith(self._prefix) and entry.name != self._name:
                raise other_data(str(self._folder), f"a reservation of the table '{self._table}'", entry.name)

    def release(self) -> None:
        self._folder.delete(self._name)


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]
