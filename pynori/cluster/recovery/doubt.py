"""Decides whether a node may serve. Databases, shards and keys all ask here.

**Invariant:** a node that has peers acknowledges nothing until, in this run, a read barrier of its cluster or an
operator has confirmed it. The exception is a database that has chosen multi-master, which merges its writes later.

The rule needs no evidence. While a node is down, its cluster may delete or move any database, or give up the node, and
the node's files cannot know that. A *sign* that the files are old only makes the rule stricter: the node then does not
count as its own majority, and serves no stale reads.

*Proof* that they are old outlasts the confirmation: what only this node has stays closed (`only_copies.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from pynori.cluster.model import sharding, strong
from pynori.cluster.recovery.local_node import LocalNode
from pynori.cluster.recovery.only_copies import KEYS, OnlyCopies
from pynori.cluster.recovery.only_voter import OnlyVoterCheck
from pynori.errors import PynoriError
from pynori.letters import to_lower
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.tasks import Tasks

_RETRY_S: Final = 0.1
_STARTING_S: Final = 60.0  # For so long after this node, the others may be starting too.
_CONNECTING_S: Final = 2.0  # for a node that has just begun to listen
_NOT_CONFIRMED: Final = "this node has not reached a majority of its cluster since it started"
_MAY_BE_OLD: Final = "this node's files may be an old copy, and it has not caught up with its cluster yet"
_ADVICE: Final = "Start a majority of the cluster. To go on without, run: pynori cluster resume-voting"
_ADVICE_IF_ONLY_VOTER: Final = (
    "Its cluster has had other nodes, and may have gone on without it. If it has not, run: pynori cluster resume-voting"
)
_SET_BACK: Final = "this node has the only copy, and its files are an old copy: it has run on later ones"
_ADVICE_IF_SET_BACK: Final = (
    "Start it on its latest directory. If this is the latest that you have, accept the loss of later writes with: "
    "pynori cluster resume-voting"
)


class Doubt:
    """The doubt of one node about its state."""

    def __init__(self, node: LocalNode, only_voter: OnlyVoterCheck, only_copies: OnlyCopies) -> None:
        self.claim_refusal: Callable[[], str] = lambda: ""  # see `claims.py`
        self._listeners: list[Callable[[], None]] = []
        self._node = node
        self._only_voter = only_voter
        self._only_copies = only_copies
        self._doubted_id = 0  # A node that leaves its cluster takes another raft id, and has a new state.
        self._has_sign = False
        self._began_at = 0.0  # by the clock of the event loop
        self._tasks = Tasks()
        self._is_closed = False
        self._begin_count = 0  # A read barrier confirms nothing if the doubt has begun again meanwhile.
        only_voter.on_change = self.tell_listeners

    def listen(self, listener: Callable[[], None]) -> None:
        """Have `listener` called when `refusal` may have changed."""
        self._listeners.append(listener)

    def tell_listeners(self) -> None:
        for listener in self._listeners:
            listener()

    @property
    def is_pending(self) -> bool:
        """Whether this node waits to get the present state from a majority of its cluster."""
        return self._doubted_id == self._node.driver.node_id

    @property
    def suspects_files(self) -> bool:
        """Whether it waits, and has a sign that its files are old."""
        return self._has_sign and self.is_pending

    @property
    def needs_operator(self) -> bool:
        """Whether waiting is in vain, since a read barrier would be the word of this node's own, suspect state."""
        if self.claim_refusal() or self._only_voter.refusal:
            return True
        return self.suspects_files and self._node.driver.is_only_voter

    def refusal(self, database_name: str = "") -> str:
        """Return why this node must not serve a database, or "" if it may. Without a name, it is about all else."""
        if refusal := self.claim_refusal():
            return refusal
        if refusal := self._only_voter.refusal:  # Such a node may never rejoin, so nothing would merge its writes.
            return f"{refusal}. If the other nodes are gone for good, run: pynori cluster resume-voting"
        if self.is_pending and not self._is_exempt(database_name):
            return f"{_MAY_BE_OLD if self._has_sign else _NOT_CONFIRMED}. {self._advice}"
        if self._only_copies.closed and to_lower(database_name) in self._only_copies.closed:
            return f"{_SET_BACK}. {_ADVICE_IF_SET_BACK}"
        return ""

    def _is_exempt(self, name: str) -> bool:
        """Return whether a database may be open before the node is confirmed.

        One with several voters commits only through its log, which waits for a read barrier by itself.
        """
        tables = self._node.tables
        record = tables["records"].get(to_lower(name))
        if record is None:
            return False
        if (voters := strong.voters_of(record, tables["cluster"])) is not None:
            return voters.quorum > 1 and not self._has_sign
        return not sharding.is_numbered(record) and strong.setting_of(record) == strong.EVENTUAL

    def problems(self) -> list[Problem]:
        if self.suspects_files:
            text = "this node's files were moved, copied or rolled back, so it serves only multi-master databases"
            return [Problem("old-copy", text, self._advice)]
        if self.is_pending and self._node.driver.is_cut_off and any(map(self.refusal, self._node.tables["records"])):
            return [Problem("unconfirmed", f"{_NOT_CONFIRMED}, so some of its databases are closed", _ADVICE)]
        return [self._describe_closed(key) for key in sorted(self._only_copies.closed)]

    def _describe_closed(self, key: str) -> Problem:
        if key == KEYS:
            return Problem("old-copy", f"the key-value shards are closed, because {_SET_BACK}", _ADVICE_IF_SET_BACK)
        name = self._node.tables["records"][key]["DatabaseName"]
        return Problem("old-copy", f"it is closed, because {_SET_BACK}", _ADVICE_IF_SET_BACK, database=name)

    @property
    def _advice(self) -> str:
        if (failure := self._node.driver.failure) is not None:
            return f"It cannot store the cluster's state: {failure}"
        return _ADVICE_IF_ONLY_VOTER if self.needs_operator else _ADVICE

    def begin(self, *, has_sign: bool) -> None:
        """Stop serving, because the node has started, or because there is a sign that its files are old."""
        self._has_sign = has_sign or self.suspects_files
        self._doubted_id = self._node.driver.node_id
        self._began_at = asyncio.get_running_loop().time()
        self._begin_count += 1
        if not self._is_closed:
            self._tasks.start("confirmation of this node", self._keep_asking(self._begin_count))
        self.tell_listeners()

    async def _keep_asking(self, begin_count: int) -> None:
        while self.is_pending and begin_count == self._begin_count:
            await self.ask_cluster()
            if self.is_pending:
                await asyncio.sleep(_RETRY_S)
        self.tell_listeners()  # The node may have left its cluster.

    async def ask_cluster(self) -> None:
        """Try to end the doubt by one read barrier. That fails at once if there has long been no leader."""
        if not self.is_pending or self.needs_operator:
            return
        begin_count = self._begin_count
        with suppress(PynoriError):
            await self._node.driver.read_barrier()
            if begin_count == self._begin_count:
                self.end()

    async def wait(self) -> None:
        """Do what `ask_cluster` does. Soon after the start, also wait for nodes to connect and to elect a leader."""
        now = asyncio.get_running_loop().time
        asked_at = now()
        await self.ask_cluster()
        while self.is_pending and not self.needs_operator and asked_at - self._began_at < _STARTING_S:
            if now() - asked_at > (self._node.driver.operation_s if self._reaches_majority() else _CONNECTING_S):
                return
            await asyncio.sleep(_RETRY_S)

    def _reaches_majority(self) -> bool:
        driver = self._node.driver
        voters = driver.membership.voters
        reached = [voter for voter in voters if voter == driver.node_id or driver.transport.calls_from(voter)]
        return 2 * len(reached) > len(voters)

    def end(self) -> bool:
        """Serve again, and return whether this node was waiting."""
        was_pending = self.is_pending
        self._doubted_id = 0
        if was_pending:
            self.tell_listeners()
        return was_pending

    async def close(self) -> None:
        self._is_closed = True
        await self._tasks.cancel()
