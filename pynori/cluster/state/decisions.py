"""Stores the supervisor's decisions, which change the topologies of databases, and lists them for operators."""

from __future__ import annotations

from typing import Any

from pynori.cluster.commands.supervisor import DECISIONS, SETTINGS
from pynori.cluster.state.replica import Replica
from pynori.cluster.supervision.supervisor import Change


class Decisions:
    """What the supervisor has decided, and whether it may decide."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica

    async def propose(self, change: Change, at: str, term: int) -> None:
        """Store what the supervisor has decided for a database in `term`. `at` is the time that operators see.

        Raises: RaftConcurrency if the topology or the term has changed since; OperationFailed if the supervisor is
            suspended.
        """
        fields = {
            "name": change.name, "expected_index": change.expected_index, "topology": change.topology.stored,
            "deleted": change.deleted, "at": at, "term": term,
            "decisions": [
                {"kind": each.kind, "tag": each.tag, "reason": each.reason}
                for each in change.decisions
                if each.kind != "Status"
            ],
        }  # fmt: skip
        await self._replica.driver.propose("supervisor.change", fields)

    def last(self) -> list[dict[str, Any]]:
        """The last decisions, the oldest first."""
        found = sorted(self._replica.tables[DECISIONS].items())
        return [{**each, "index": int(key.partition("/")[0], 16)} for key, each in found]

    @property
    def are_suspended(self) -> bool:
        """Whether the supervisor decides nothing at present."""
        return bool((self._replica.tables["cluster"].get(SETTINGS) or {}).get("suspended"))

    async def suspend(self, is_suspended: bool) -> None:
        """Suspend the supervisor, or resume it."""
        await self._replica.found()
        await self._replica.driver.propose("supervisor.suspend", {"suspended": is_suspended})
