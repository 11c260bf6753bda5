"""Commits a cluster-wide transaction whose validity depends on the documents that the instances have stored.

The cluster's state does not contain the documents, so the instance that has received it checks them first. It reports
a `Basis`: the ids, and the raft index as of which it has checked them. The cluster refuses the transaction if a later
transaction has written one of those documents, and the instance then checks again.

A *hold* is an instance's lock on the checked documents, which lasts until the transaction is applied or given up.
`server/parts/holds.py` states the invariant. Strong databases and shards need none of this.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

import msgspec
from pynori_core.documents import select_commands

from pynori import limits
from pynori.cluster.model.compare_exchange import Basis
from pynori.documents.database import Batch
from pynori.errors import ConcurrencyError, OutcomeNotKnown, PynoriError, RaftConcurrency
from pynori.http.batch.proposal import Proposal
from pynori.http.batch.session_checks import Session, check_session
from pynori.runtime.scheduling import gil
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts.checked_versions import Writes
from pynori.server.parts.holds import Check
from pynori.server.server import Server

Propose = Callable[[Sequence[Basis]], Awaitable[int]]  # gives the raft index of the transaction


@dataclass(frozen=True, slots=True)
class Trial:
    """The commands that the instance checks."""

    batch: Batch
    writes: Writes


class Agreement:
    """The steps of one transaction, at the instance that has received it."""

    def __init__(self, server: Server, opened: OpenDatabase, is_long: bool) -> None:
        """Set `is_long` for a large transaction, so that work on all of its commands runs in a thread."""
        self._server = server
        self._opened = opened
        self._is_long = is_long
        self._hold_id = ""

    async def commit_checked(self, ids: list[str], make_trial: Callable[[], Trial], propose: Propose) -> int:
        """Commit a transaction that the writer accepts, and return its raft index.

        `ids` has the id of each command. The caller applies the transaction, and then calls `end_hold`.
        """

        async def hold() -> list[Basis]:
            trial = await gil.run(self._is_long, make_trial)
            return [self._basis(await self._hold(self._server.state.raft_index, trial), ids)]

        return await self._propose_until_current(hold, propose)

    async def _propose_until_current(self, hold: Callable[[], Awaitable[list[Basis]]], propose: Propose) -> int:
        """Hold the documents and propose the transaction, again while the cluster finds a basis outdated."""
        for _ in range(limits.UPDATE_TRIES_MAX):
            # With an id of its own, the timer of an earlier attempt cannot end this one's hold.
            self._hold_id = self._server.rand.random_bytes(16).hex()
            bases = await hold()
            try:
                return await propose(bases)
            except OutcomeNotKnown:
                raise  # the hold ends by itself
            except PynoriError as error:
                await self.end_hold(0)
                if not isinstance(error, RaftConcurrency):
                    raise
        raise ConcurrencyError(f"other cluster-wide writes came first in each of {limits.UPDATE_TRIES_MAX} attempts")

    async def _hold(self, index: int, trial: Trial) -> Check:
        """Hold all documents for a transaction with a new unique value, since any of them could take that meanwhile."""
        holds = self._opened.holds
        unique = self._opened.unique
        if not (unique.has_one_writer and unique.apply_to(trial.batch)):
            return await holds.take(self._hold_id, index, trial.batch, trial.writes)
        copy = await gil.run(self._is_long, partial(select_commands, trial.batch, list(range(len(trial.batch)))))
        check = await holds.take(self._hold_id, index, copy, trial.writes)
        if not holds.takes_unique_value(self._hold_id):
            return check
        holds.release(self._hold_id)
        return await holds.take(self._hold_id, index, trial.batch, trial.writes, locks_all=True)

    async def end_hold(self, index: int) -> None:
        """Release the hold. `index` is the transaction's raft index, or 0 if it was not committed."""
        with suppress(PynoriError):  # A hold also ends by itself.
            await self._opened.holds.end(self._hold_id, index)

    @property
    def is_replicated(self) -> bool:
        return len(self._server.state.records.instances(self._opened.name)) > 1

    async def commit_session(self, proposal: Proposal, is_guarded: bool, is_held: bool, propose: Propose) -> int:
        """Commit the transaction of a cluster-wide session, and return its raft index. `end_hold` must follow.

        With `is_held`, the writer first tries it under a full hold, which unique rules and `compare_versions` need.

        Raises: ClusterTransactionConcurrency if another transaction has written a document since the session's load.
        """

        def make_trial() -> Trial:
            return Trial(select_commands(proposal.trial, list(range(len(proposal.documents)))), {})

        async def check_and_propose(holds: Sequence[Basis]) -> int:
            if proposal.compare_versions is not None:
                await gil.run(self._is_long, proposal.compare_versions)
            bases = [msgspec.structs.replace(basis, versions=None) for basis in holds]
            writes = await gil.run(self._is_long, partial(_writes_of, proposal.documents)) if self.is_replicated else {}
            session = Session(writes, proposal.unguarded if is_guarded else {}, is_guarded)
            if session.writes or session.unguarded:
                hold_id = self._hold_id if writes and not is_held else ""
                check = await check_session(self._opened, hold_id, session)
                bases.append(self._basis(check, list(session.unguarded), has_precedence=True))
            return await propose(bases)

        async def hold_nothing() -> list[Basis]:
            return []

        if is_held:
            ids = [write["id"] for write in proposal.documents]
            return await self.commit_checked(ids, make_trial, check_and_propose)
        return await self._propose_until_current(hold_nothing, check_and_propose)

    def _basis(self, check: Check, ids: list[str], has_precedence: bool = False) -> Basis:
        opened = self._opened
        node_tag = self._server.state.node_tag
        return Basis(opened.name, opened.group_id, node_tag, check.since, ids, check.versions, has_precedence)


def _writes_of(documents: Sequence[dict[str, Any]]) -> Writes:
    writes: Writes = {}
    for document in documents:
        deletes = writes.setdefault(document["id"], [])
        if document["document"] is None:
            deletes.append(None)
    return writes
