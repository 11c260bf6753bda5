"""Decides whether a node may serve. Databases, shards and keys all ask here.

**Invariant:** a node that has peers acknowledges nothing until, in this run, a read barrier of its cluster or an
operator has confirmed it. The exception is a database that has chosen multi-master, which merges its writes later.

The rule needs no evidence. While a node is down, its cluster may delete or move any database, or give up the node, and
the node's files cannot know that. A *sign* that the files are old only makes the rule stricter: the node then does not
count as its own majority, and serves no stale reads.

The confirmation also compares the files with the last run that the cluster has recorded. If they may be older, what
only this node has stays closed (`only_copies.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from pynori.cluster.commands import instance_files
from pynori.cluster.model import sharding, strong
from pynori.cluster.recovery.local_node import LocalNode
from pynori.cluster.recovery.only_copies import KEYS, OnlyCopies
from pynori.cluster.recovery.only_voter import OnlyVoterCheck
from pynori.cluster.recovery.runs import Runs
from pynori.errors import PynoriError
from pynori.letters import to_lower
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.tasks import Tasks

_RETRY_S: Final = 0.1
_STARTING_S: Final = 60.0  # For so long after this node, the others may be starting too.
_CONNECTING_S: Final = 2.0  # for a node that has just begun to listen
_NOT_CONFIRMED: Final = "this node has not reached a majority of its cluster since it started"
_NOT_RECORDED: Final = "this node cannot record its start"
_MAY_BE_OLD: Final = "this node's files may be an old copy, and it has not caught up with its cluster yet"
_ADVICE: Final = "Start a majority of the cluster. To go on without, run: pynori cluster resume-voting"
_ADVICE_IF_ONLY_VOTER: Final = (
    "Its cluster has had other nodes, and may have gone on without it. If it has not, run: pynori cluster resume-voting"
)
_ADVICE_IF_SET_BACK: Final = (
    "Start it on its latest directory. If this is the latest that you have, give up any later writes with: "
    "pynori cluster resume-voting"
)


class Doubt:
    """The doubt of one node about its state."""

    def __init__(self, node: LocalNode, only_voter: OnlyVoterCheck, only_copies: OnlyCopies, runs: Runs) -> None:
        self.claim_refusal: Callable[[], str] = lambda: ""  # see `claims.py`
        self._listeners: list[Callable[[], None]] = []
        self._node = node
        self._only_voter = only_voter
        self._only_copies = only_copies
        self._runs = runs
        self._doubted_id = 0  # A node that leaves its cluster takes another raft id, and has a new state.
        self._has_sign = False
        self._began_at = 0.0  # by the clock of the event loop
        self._tasks = Tasks()
        self._is_closed = False
        self._round = 0  # A read barrier confirms nothing if the doubt has begun again or has ended meanwhile.
        self._examining = asyncio.Lock()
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
            if self._runs.failure:
                return f"{_NOT_RECORDED}: {self._runs.failure}"
            return f"{_MAY_BE_OLD if self._has_sign else _NOT_CONFIRMED}. {self._advice}"
        if self._only_copies.closed and to_lower(database_name) in self._only_copies.closed:
            return f"{self._set_back_text}. {_ADVICE_IF_SET_BACK}"
        return ""

    @property
    def closes_keys(self) -> bool:
        """Whether the key-value shards must not even vote. One with a single replica would serve the other nodes."""
        return KEYS in self._only_copies.closed or (self.is_pending and self._only_copies.has_keys())

    @property
    def _set_back_text(self) -> str:
        return f"this node has the only copy, and {self._only_copies.objection}"

    def _is_exempt(self, name: str) -> bool:
        """Return whether a database may be open before the node is confirmed.

        One with several voters commits only through its log, which waits for a read barrier by itself. A new
        instance waits, since it might take over a folder that is about to be marked as left over.
        """
        tables = self._node.tables
        record = tables["records"].get(to_lower(name))
        if record is None or self._node.node_tag in instance_files.unmade(tables["creating"].get(to_lower(name))):
            return False
        if (voters := strong.voters_of(record, tables["cluster"])) is not None:
            return voters.quorum > 1 and not self._has_sign
        return not sharding.is_numbered(record) and strong.setting_of(record) == strong.EVENTUAL

    def problems(self) -> list[Problem]:
        if self.is_pending and self._runs.failure:
            advice = "Free some disk space, or repair the folder's permissions. The node keeps trying."
            return [Problem("unconfirmed", f"{_NOT_RECORDED}: {self._runs.failure}", advice)]
        if self.suspects_files:
            text = "this node's files were moved, copied or rolled back, so it serves only multi-master databases"
            return [Problem("old-copy", text, self._advice)]
        if self.is_pending and self._node.driver.is_cut_off and any(map(self.refusal, self._node.tables["records"])):
            return [Problem("unconfirmed", f"{_NOT_CONFIRMED}, so some of its databases are closed", _ADVICE)]
        return [self._describe_closed(key) for key in sorted(self._only_copies.closed)]

    def _describe_closed(self, key: str) -> Problem:
        cause = self._set_back_text
        if key == KEYS:
            return Problem("old-copy", f"the key-value shards are closed, because {cause}", _ADVICE_IF_SET_BACK)
        name = self._node.tables["records"][key]["DatabaseName"]
        return Problem("old-copy", f"it is closed, because {cause}", _ADVICE_IF_SET_BACK, database=name)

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
        self._begin_asking()
        self.tell_listeners()

    def _begin_asking(self) -> None:
        self._round += 1
        if not self._is_closed:
            self._tasks.start("confirmation of this node", self._keep_asking(self._round, self._node.driver.node_id))

    async def _keep_asking(self, round_number: int, node_id: int) -> None:
        while round_number == self._round and node_id == self._node.driver.node_id:
            await self._ask(round_number)
            if round_number == self._round:
                await asyncio.sleep(_RETRY_S)
        self.tell_listeners()  # The node may have left its cluster.

    async def ask_cluster(self) -> None:
        """Try once to end the doubt. That fails at once if there has long been no leader."""
        if self.is_pending:
            await self._ask(self._round)

    async def _ask(self, round_number: int) -> None:
        if self.needs_operator:
            return
        with suppress(PynoriError):
            await self._node.driver.read_barrier()
            async with self._examining:
                is_done = round_number == self._round and await self._only_copies.examine(has_sign=self.suspects_files)
                if is_done and round_number == self._round:
                    self._round += 1
                    self._end()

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

    def end_for_operator(self) -> bool:
        """Serve the files as they are, and return whether anything was waiting. Raises StorageFailed.

        The cluster records the run as soon as it can. If it then knows of a later one, the only copies close.
        """
        if not (self.is_pending or self._only_copies.is_set_back):
            return False
        self._only_copies.accept_files()
        self._begin_asking()
        self._end()
        return True

    def _end(self) -> None:
        self._doubted_id = 0
        if not self._only_copies.is_set_back:
            self._runs.note_serving()
        self.tell_listeners()

    async def close(self) -> None:
        self._is_closed = True
        await self._tasks.cancel()
