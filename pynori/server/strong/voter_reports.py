"""Tells the cluster which nodes really vote in each Raft group, after its log has changed them.

Any replica may report, because what it has applied is committed. The cluster keeps the report with the highest index.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from pynori_core.base import EngineError

from pynori.cluster.model import strong
from pynori.cluster.state import ClusterState
from pynori.errors import PynoriError
from pynori.server.strong.groups import GroupTable

if TYPE_CHECKING:
    from pynori.keyvalue.host import Host

_RETRY_S: Final = 1.0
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
            with suppress(TimeoutError):
                async with asyncio.timeout(_RETRY_S if self._unchecked else None):
                    await self._has_work.wait()
            self._has_work.clear()
            self._unchecked = set(filter(self._differs, self._unchecked))  # These stay until the state agrees.
            if reports := [report for report in map(self._report_of, sorted(self._unchecked)) if report]:
                with suppress(PynoriError):
                    await self._state.driver.propose("strong.voters", {"reports": reports})
            await asyncio.sleep(_PAUSE_S)

    def _differs(self, number: int) -> bool:
        entry = self._table.entries.get(number)
        if entry is None or number in self._table.survivors:
            return False
        voters = self._host.voters_of(number)
        return bool(voters) and voters != set(strong.joined_ids(entry))

    def _report_of(self, number: int) -> dict[str, Any] | None:
        """Return the report of this node's replica, or None if the cluster has a later one."""
        try:
            index = self._host.applied_index(number)
        except EngineError:  # The other replicas report for one that cannot be read.
            return None
        if index <= self._table.entries[number].get("joined_at", 0):
            return None
        return {"group": number, "voters": sorted(self._host.voters_of(number)), "index": index}
