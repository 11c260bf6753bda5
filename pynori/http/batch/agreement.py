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
from functools import partial
from typing import Any

from pynori_core.documents import select_commands

from pynori import limits
from pynori.cluster.model.compare_exchange import Basis
from pynori.documents.locks import Holder, Lock
from pynori.documents.trial import try_batch
from pynori.errors import ConcurrencyError, OutcomeNotKnown, PynoriError, RaftConcurrency
from pynori.http.batch.proposal import Proposal
from pynori.http.batch.session_checks import Check, Session, check_session
from pynori.runtime.scheduling import gil
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts.checked_versions import Writes
from pynori.server.server import Server

Propose = Callable[[Sequence[Basis]], Awaitable[int]]  # gives the raft index of the transaction


class Agreement:
    """The steps of one transaction, at the instance that has received it."""

    def __init__(self, server: Server, opened: OpenDatabase, is_long: bool) -> None:
        """Set `is_long` for a large transaction, so that work on all of its commands runs in a thread."""
        self._server = server
        self._opened = opened
        self._is_long = is_long
        self._hold_id = ""

    @property
    def is_replicated(self) -> bool:
        return len(self._server.state.records.instances(self._opened.name)) > 1

    async def commit_session(self, proposal: Proposal, is_guarded: bool, is_held: bool, propose: Propose) -> int:
        """Commit the transaction of a cluster-wide session, and return its raft index. `end_hold` must follow.

        With `is_held`, it is first checked under a full hold, which unique rules and `compare_versions` need.

        Raises: ClusterTransactionConcurrency if another transaction has written a document since the session's load.
        """

        async def check_and_propose(hold_id: str) -> int:
            bases = [await self._hold(hold_id, proposal)] if is_held else []
            writes = await gil.run(self._is_long, partial(_writes_of, proposal.documents)) if self.is_replicated else {}
            session = Session(writes, proposal.unguarded if is_guarded else {}, is_guarded)
            if session.writes or session.unguarded:
                check = await check_session(self._opened, hold_id if writes and not is_held else "", session)
                bases.append(self._basis(check, list(session.unguarded), has_precedence=True))
            return await propose(bases)

        return await self.repeat_until_current(check_and_propose)

    async def repeat_until_current(self, attempt: Callable[[str], Awaitable[int]]) -> int:
        """Call `attempt` with an id for its hold, again while the cluster finds a basis outdated."""
        for _ in range(limits.UPDATE_TRIES_MAX):
            # With an id of its own, the timer of an earlier attempt cannot end this one's hold.
            self._hold_id = self._server.rand.random_bytes(16).hex()
            try:
                return await attempt(self._hold_id)
            except OutcomeNotKnown:
                raise  # the hold ends by itself
            except PynoriError as error:
                await self.end_hold(0)
                if not isinstance(error, RaftConcurrency):
                    raise
        raise ConcurrencyError(f"other cluster-wide writes came first in each of {limits.UPDATE_TRIES_MAX} attempts")

    async def end_hold(self, index: int) -> None:
        """Release the hold. `index` is the transaction's raft index, or 0 if it was not committed."""
        with suppress(PynoriError):  # A hold also ends by itself.
            await self._opened.holds.end(self._hold_id, index)

    async def _hold(self, id: str, proposal: Proposal) -> Basis:
        """Hold and check the documents. A new unique value needs a hold of all, since any could take it meanwhile."""
        holds = self._opened.holds
        check = partial(self._check_held, proposal)
        since, takes_unique_value = await holds.take(id, Lock(proposal.trial, holder=Holder.CLUSTER_TRANSACTION), check)
        if takes_unique_value and self._opened.unique.has_one_writer:
            holds.release(id)
            since, _ = await holds.take(id, Lock.of_all(Holder.CLUSTER_TRANSACTION), check)
        return self._basis(Check(since), [write["id"] for write in proposal.documents])

    async def _check_held(self, proposal: Proposal) -> bool:
        """Raise the error that refuses a transaction, or return whether it gives a document a new unique value.

        A trial costs more than the write, so it is left out if the writer can have no reason to refuse the batch.
        """
        database = self._opened.database
        batch = proposal.trial
        keeps_collections = False
        if proposal.compare_versions is not None:
            keeps_collections = await gil.run(self._is_long, proposal.compare_versions)
        if keeps_collections and not database.admission.growth_refused and not database.has_ruled_put(batch):
            return False
        copy = await gil.run(self._is_long, partial(select_commands, batch, list(range(len(batch)))))
        return await try_batch(database, copy)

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
