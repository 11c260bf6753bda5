"""Decides whether a node may serve. Databases, shards and keys all ask here.

**Invariant:** a node that has evidence that its files may be old, and that has had peers, serves and acknowledges
nothing until its cluster or an operator has confirmed it. The exception is a database that has chosen multi-master,
which merges its writes later.

The rule does not ask what may have happened since the files were written, because old files cannot know that.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from pynori.cluster.model import sharding, strong
from pynori.cluster.recovery.local_node import LocalNode
from pynori.cluster.recovery.only_voter import OnlyVoterCheck
from pynori.errors import PynoriError
from pynori.letters import to_lower
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.tasks import Tasks

_RETRY_S: Final = 0.1
_UNCONFIRMED: Final = "this node's files may be an old copy, and it has not caught up with its cluster yet"
_ADVICE: Final = "Start a majority of the cluster. To go on without, run: pynori cluster resume-voting"
_ADVICE_IF_ALONE: Final = (
    "Its cluster has had other nodes, and may have some again. If it has none, run: pynori cluster resume-voting"
)


class Doubt:
    """The doubt of one node about its files."""

    def __init__(self, node: LocalNode, only_voter: OnlyVoterCheck) -> None:
        self._listeners: list[Callable[[], None]] = []
        self._node = node
        self._only_voter = only_voter
        self._doubted_id = 0  # A node that leaves its cluster takes another raft id, and has a new state.
        self._tasks = Tasks()
        self._is_closed = False
        self._sign_count = 0  # A read barrier confirms nothing if another sign has come since it began.
        only_voter.on_change = self._tell_listeners

    def listen(self, listener: Callable[[], None]) -> None:
        """Have `listener` called when `refusal` may have changed."""
        self._listeners.append(listener)

    def _tell_listeners(self) -> None:
        for listener in self._listeners:
            listener()

    @property
    def is_pending(self) -> bool:
        """Whether this node waits to get the present state from a majority of its cluster."""
        return self._doubted_id == self._node.driver.node_id

    def refusal(self, database_name: str = "") -> str:
        """Return why this node must not serve a database, or "" if it may. Without a name, it is about all else."""
        if refusal := self._only_voter.refusal:  # Such a node may never rejoin, so nothing would merge its writes.
            return f"{refusal}. If the other nodes are gone for good, run: pynori cluster resume-voting"
        if self.is_pending and not self._has_chosen_multi_master(database_name):
            return f"{_UNCONFIRMED}. {self._advice}"
        return ""

    def _has_chosen_multi_master(self, name: str) -> bool:
        record = self._node.tables["records"].get(to_lower(name))
        if record is None or strong.is_strong(record) or sharding.is_numbered(record):
            return False
        return strong.setting_of(record) == strong.EVENTUAL

    def problems(self) -> list[Problem]:
        if not self.is_pending:
            return []
        text = "this node's files were moved, copied or rolled back, so it serves only multi-master databases"
        return [Problem("old-copy", text, self._advice)]

    @property
    def _advice(self) -> str:
        return _ADVICE_IF_ALONE if self._node.driver.is_alone else _ADVICE

    def begin(self) -> None:
        """Stop serving, because there is a sign that the files are old."""
        self._doubted_id = self._node.driver.node_id
        self._sign_count += 1
        if not self._is_closed:
            self._tasks.start("confirmation of this node's files", self._confirm(self._sign_count))
        self._tell_listeners()

    async def _confirm(self, sign_count: int) -> None:
        while self.is_pending and sign_count == self._sign_count:
            if not self._node.driver.is_alone:  # Otherwise the barrier would be this node's own word.
                with suppress(PynoriError):
                    await self._node.driver.read_barrier()
                    if sign_count == self._sign_count:
                        self.end()
                    return
            await asyncio.sleep(_RETRY_S)

    def end(self) -> bool:
        """Serve again, and return whether this node was waiting."""
        was_pending = self.is_pending
        self._doubted_id = 0
        if was_pending:
            self._tell_listeners()
        return was_pending

    async def close(self) -> None:
        self._is_closed = True
        await self._tasks.cancel()
