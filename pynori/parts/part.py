"""The interface of the parts of an open database.

A part is opened with the database, follows its record, and is closed with it. `assembly.py` holds the parts.
"""

from __future__ import annotations

from typing import Any

from pynori.runtime.reporting.problems import Problem

Record = dict[str, Any]  # of a database; that of an embedded one has only what was configured


class Part:
    """A part of an open database. Belongs to one event loop."""

    __slots__ = ()

    def follow(self, record: Record) -> None:
        """Do from now on what the record says.

        Called when the database has opened, and after each change of the record or of the cluster's nodes. Returns at
        once: what takes longer goes on in a task. The record is shared by all parts, which must not change it.
        """

    def problems(self) -> list[Problem]:
        """What does not work now, for `/health`. Must be quick. The owner adds the name of the database."""
        return []

    def is_busy(self) -> bool:
        """Whether somebody would lose something if the database were unloaded now."""
        return False

    def remember(self) -> Any:
        """What is to outlive an unloading and is not on disk."""

    def recall(self, remembered: Any) -> None:
        """Take over what `remember` gave before the database was unloaded."""

    async def close(self) -> None:
        """End everything that is under way. Parts that were opened later are closed by now; the files are open."""
