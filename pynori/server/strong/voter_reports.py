"""Tells the cluster which nodes really vote in each Raft group, after its log has changed them.

Any replica may report, because what it has applied is committed. The cluster keeps the report with the highest index.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Final

from pynori.cluster.model import strong
from pynori.cluster.state import ClusterState
from pynori.errors import PynoriError
from pynori.server.strong.groups import GroupTable

if TYPE_CHECKING:
    from pynori.keyvalue.host import Host

_PAUSE_S: Final = 0.1  # after a command, so that the changes of many groups share the next one


class VoterReports:
    """The reports of one open host."""

    def __init__(self, host: Host, table: GroupTable, state: ClusterState) -> None:
        self._host = host
        self._table = table
        self._state = state
        self._unchecked: set[int] = set()
        self._has_work = asyncio.Event()
        host.watch_voters(lambda number: self.check([number]))
        self.check(table.entries)

    def check(self, numbers: Iterable[int]) -> None:
        """Compare these groups with the cluster's state soon."""
        self._unchecked.update(numbers)
        self._has_work.set()

    async def run(self) -> None:
        while True:
            await self._has_work.wait()
            self._has_work.clear()
            reports = [report for report in map(self._report_of, sorted(self._unchecked)) if report]
            self._unchecked.clear()
            if reports:
                try:
                    await self._state.driver.propose("strong.voters", {"reports": reports})
                except PynoriError:
                    self.check(report["group"] for report in reports)
            await asyncio.sleep(_PAUSE_S)

    def _report_of(self, number: int) -> dict[str, Any] | None:
        entry = self._table.entries.get(number)
        if entry is None or number in self._table.survivors:
            return None
        voters = self._host.voters_of(number)
        if not voters or voters == set(strong.joined_ids(entry)):
            return None
        index = self._host.applied_index(number)
        if index <= entry.get("joined_at", 0):
            return None
        return {"group": number, "voters": sorted(voters), "index": index}
