"""Moves the unique rules of a server's database from its index definitions to its catalog (`upgrade/parts.py`).

That changes the record, which needs a majority of the cluster. Until then `catalog_of` reads the rules where they are.
"""

from __future__ import annotations

from contextlib import suppress

from pynori.cluster.state import ClusterState
from pynori.errors import PynoriError
from pynori.parts.part import Part, Record
from pynori.runtime.scheduling.tasks import Tasks
from pynori.upgrade.parts import move_rules_to_catalog, rules_in_indexes


class OldRules(Part):
    """Proposes the change. After a failure, it does so again when the record or the cluster's nodes change."""

    def __init__(self, name: str, state: ClusterState) -> None:
        self._name = name
        self._state = state
        self._is_moving = False
        self._tasks = Tasks()

    def follow(self, record: Record) -> None:
        if not self._is_moving and rules_in_indexes(record.get("Indexes") or {}):
            self._is_moving = True
            self._tasks.start(f"catalog of {self._name}", self._move())

    async def _move(self) -> None:
        try:
            with suppress(PynoriError):
                await self._state.records.update(self._name, move_rules_to_catalog)
        finally:
            self._is_moving = False

    async def close(self) -> None:
        await self._tasks.cancel()
