"""The interface of a *part*: a component of an open database, such as expiration or its subscriptions.

A part is created when the database opens, is told of each change of the database's *record* (its configuration), and is
closed with the database. `assembly.py` holds the parts of one database.
"""

from __future__ import annotations

from typing import Any

from pynori.runtime.reporting.problems import Problem

Record = dict[str, Any]  # A database's record. An embedded database's has only the fields that were configured.


class Part:
    """A part of an open database. Belongs to one event loop."""

    __slots__ = ()

    def follow(self, record: Record) -> None:
        """Adapt to the database's record.

        This is called when the database has opened, and after each change of the record or of the cluster's nodes. It
        must return at once, and leave longer work to a task. All parts share the record, and must not change it.
        """

    def problems(self) -> list[Problem]:
        """Return what is currently failing, for `/health`. This must be quick. The owner adds the database's name."""
        return []

    def is_busy(self) -> bool:
        """Whether somebody would lose something if the database were unloaded now."""
        return False

    def remember(self) -> Any:
        """Return any state that is not on disk, but should survive when an idle database is unloaded."""

    def recall(self, remembered: Any) -> None:
        """Restore the state that `remember` returned before the database was unloaded."""

    async def close(self) -> None:
        """End all work in progress.

        The parts that were opened later are already closed, and the files are still open.
        """
