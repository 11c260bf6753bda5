"""The saves of cluster-wide sessions in a database that has been strong, whose documents therefore lack guards.

The instances check the versions that the session has loaded. They run the batch as a *trial* that is rolled back, and
lock its documents. The cluster then agrees on it (`batch/agreement.py`).

An error means that nothing is stored, except for OutcomeNotKnown and TimeoutExpired.
"""

from __future__ import annotations

from collections.abc import Awaitable, Sequence
from functools import partial
from typing import Any

from pynori.cluster.model.compare_exchange import Basis
from pynori.cluster.model.records import values_id
from pynori.cluster.model.sharding import plain_name
from pynori.documents.database import Batch
from pynori.documents.patch import CheckCommand
from pynori.errors import (
    DeletedDuringWrite,
    PynoriError,
    with_our_errors,
)
from pynori.http.batch.agreement import Agreement, Trial
from pynori.http.batch.commands import AnyCommand, CheckReads, Delete, Put
from pynori.http.core.request import Request
from pynori.http.core.response import Response
from pynori.http.handlers import cluster_batches
from pynori.http.handlers.cluster_batches import DOCUMENT_COMMANDS, is_long_request
from pynori.runtime.scheduling import gil
from pynori.server.parts.checked_versions import Writes
from pynori.server.parts.cluster_transactions import Outcome


async def post(request: Request, given: Sequence[AnyCommand], more_checks: Sequence[CheckCommand]) -> Response:
    """Check a batch that writes documents, and have the cluster agree on it."""
    await request.server.state.driver.read_barrier()
    is_long = is_long_request(request)
    checks, commands = await gil.run(is_long, partial(_separate, given))
    index, applied = await _Save(request, [*checks, *more_checks], commands).commit()
    return await gil.run(is_long, partial(cluster_batches.answer, commands, index, applied))


def _separate(given: Sequence[AnyCommand]) -> tuple[list[CheckCommand], list[AnyCommand]]:
    checks = [check for command in given if isinstance(command, CheckReads) for check in command.steps()]
    return checks, [command for command in given if not isinstance(command, CheckReads)]


class _Save:
    """One request."""

    def __init__(self, request: Request, checks: list[CheckCommand], commands: list[AnyCommand]) -> None:
        self._request = request
        self._opened = request.open_database()
        # This identifies the database, also across reshardings.
        self._values_id = values_id(request.server.state.records.shared(self._opened.name))
        self._transactions = request.server.state.transactions
        self._is_long = is_long_request(request)
        self._agreement = Agreement(request.server, self._opened, self._is_long)
        self._checks = checks
        self._commands = commands
        self._writes: list[Put | Delete] = []
        self._documents: list[dict[str, Any]] = []  # what the cluster gets of each of those
        self._index = 0  # of the transaction, once it is known to be committed

    async def commit(self) -> Outcome:
        """Commit the batch, and return its results when the instances that have checked it have applied it."""
        proposal = await cluster_batches.admit(self._request, self._commands)
        self._documents = proposal.documents
        ids = await gil.run(self._is_long, self._prepare)
        return await self._apply(self._agree(ids, proposal.values))

    def _prepare(self) -> list[str]:
        """Return the ids of the checks and then of the writes. The bases take the place of the documents' guards."""
        self._writes = [command for command in self._commands if isinstance(command, DOCUMENT_COMMANDS)]
        for command, document in zip(self._writes, self._documents, strict=True):
            command.id = document["id"]
            document["guard"] = None
        return [check.id for check in self._checks] + [document["id"] for document in self._documents]

    @with_our_errors
    def _make_trial(self, positions: Sequence[int]) -> Trial:
        """Build what an instance tries out. `positions` index the checks followed by the writes."""
        batch = Batch()
        writes: Writes = {}
        for position in positions:
            if position < len(self._checks):
                batch.check(self._checks[position].id, self._checks[position].change_vector)
                continue
            command = self._writes[position - len(self._checks)]
            command.add(batch)
            deletes = writes.setdefault(str(command.id), [])
            if isinstance(command, Delete):
                deletes.append(command.only_collection or None)
        return Trial(batch, writes)

    async def _agree(self, ids: list[str], values: list[dict[str, Any]]) -> int:
        request_id = self._request.raft_request_id()

        async def propose(bases: Sequence[Basis]) -> int:
            name = self._request.database_name
            return await self._transactions.propose_on(bases, name, values, self._documents, request_id)

        try:
            self._index = await self._agreement.commit_checked(ids, self._make_trial, propose)
        except PynoriError:
            self._index = self._transactions.index_of(request_id)  # a proxy may have repeated the request
            if not self._index:
                raise
        return self._index

    async def _apply(self, agreement: Awaitable[int]) -> Outcome:
        try:
            outcome = await cluster_batches.apply_here(self._opened, agreement, self._documents, is_checked=True)
        except PynoriError:
            if self._index:
                self._check_not_deleted()
            raise
        await self._agreement.end_holds(self._index)
        self._check_not_deleted()
        return outcome

    def _check_not_deleted(self) -> None:
        """Raise OutcomeNotKnown if the database is gone, since a deletion drops unapplied transactions."""
        state = self._request.server.state
        name = plain_name(self._opened.name)
        if (shard_map := state.sharded.get(name)) is not None:
            name = shard_map.record_name
        if not state.records.has(name) or values_id(state.records.shared(name)) != self._values_id:
            raise DeletedDuringWrite(
                "the write may or may not be in any files that were kept: its database was deleted meanwhile"
            )
