"""Cluster-wide transactions: batches of documents and compare-exchange values that are committed through Raft.

`admit` validates the batch and builds its `Proposal`. `agree` has the cluster commit that, which yields its raft index.
`apply_here` waits until the local instance has applied it, and collects the results. A result is a `Seen`, which
describes the stored version, if the document arrived from another instance first or the request is a repetition.

The documents of a strong database or of a shard never come this way (`strong_batches.py`).

`batch/proposal.py` explains the guards that protect the documents.
"""

from __future__ import annotations

from collections.abc import Awaitable, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from typing import Any

from pynori_core.base import EngineError

from pynori.cluster.model.compare_exchange import Basis
from pynori.documents.database import CommandResult
from pynori.documents.view import key
from pynori.errors import (
    ClusterTransactionConcurrency,
    ConsistencyChanged,
    DeletedDuringWrite,
    DuplicateValue,
    OutcomeNotKnown,
    PynoriError,
    RequestTimeout,
    TimeoutExpired,
)
from pynori.http.batch.agreement import Agreement
from pynori.http.batch.commands import AnyCommand, Delete, Put, PutValue, ValueCommand
from pynori.http.batch.proposal import Proposal
from pynori.http.core.request import Request
from pynori.http.core.response import Response
from pynori.http.handlers.identities import resolve_all_repeatably
from pynori.limits import GIL_STEP_ITEMS, STATE_LOOP_SIZE_BYTES_MAX
from pynori.runtime.scheduling import gil
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts.cluster_transactions import Outcome, Seen

DOCUMENT_COMMANDS = (Put, Delete)


async def post(request: Request, commands: Sequence[AnyCommand]) -> Response:
    """Propose the batch, and answer when this node's instance of the database has applied it."""
    return await commit(request, commands, await admit(request, commands))


async def commit(request: Request, commands: Sequence[AnyCommand], proposal: Proposal) -> Response:
    """As `post`, for a batch that has been admitted."""
    opened, is_long = request.open_database(), is_long_request(request)
    if proposal.documents and opened.is_strong:
        raise ConsistencyChanged(f"the database '{opened.name}' is being converted. Try again.")
    agreement = Agreement(request.server, opened, is_long)
    try:
        index, applied = await apply_here(opened, agree(request, proposal, agreement), proposal.documents)
    except TimeoutExpired as error:
        _check_not_deleted(request, opened)
        if not request.raft_request_id():
            raise
        raise RequestTimeout(error.message) from error  # The client repeats it at the next node.
    await agreement.end_hold(index)
    if proposal.documents:
        _check_not_deleted(request, opened)
    return await gil.run(is_long, partial(answer, commands, index, applied))


def _check_not_deleted(request: Request, opened: OpenDatabase) -> None:
    """Raise DeletedDuringWrite if the database is gone, since a deletion drops the transactions not yet applied."""
    records = request.server.state.records
    if not records.has(opened.name) or records.group_id(opened.name) != opened.group_id:
        raise DeletedDuringWrite(
            "the write may or may not be in any files that were kept: its database was deleted meanwhile"
        )


def is_long_request(request: Request) -> bool:
    return len(request.body) > STATE_LOOP_SIZE_BYTES_MAX


async def admit(request: Request, commands: Sequence[AnyCommand]) -> Proposal:
    """Validate a batch and return its proposal. All refusals must happen now, because a committed batch is final."""
    opened = request.open_database()
    adds, names, beside = await gil.run(is_long_request(request), partial(survey, commands))
    if adds and (opened.shard.instance is None or any(isinstance(command, PutValue) for command in commands)):
        opened.database.admission.check_size()
    proposal = await make_proposal(request, commands, names, beside)
    await opened.database.admission.validate(proposal.trial)
    return proposal


async def make_proposal(
    request: Request, commands: Sequence[AnyCommand], names: dict[int, str], beside: set[bytes]
) -> Proposal:
    """Number the identities of a batch, and collect its commands. `names` and `beside` are those of `survey`."""
    server, opened = request.server, request.open_database()
    transactions_id = server.state.records.topology(opened.name).transactions_id
    restored_guard = partial(server.state.compare_exchange.restored_guard, opened.name)
    separator = request.id_separator(opened.database)
    proposal = Proposal(opened.database, transactions_id, server.rand, restored_guard, separator)
    if names:
        for place, id in (await resolve_all_repeatably(request, opened.database, names, beside)).items():
            commands[place].id = id
    await gil.run(is_long_request(request), partial(propose_all, commands, proposal))
    return proposal


async def agree(request: Request, proposal: Proposal, agreement: Agreement) -> int:
    """Have the cluster agree on a transaction, and return its raft index.

    A document is checked by its guard if it has one, and otherwise by an instance (`server/parts/loaded_versions.py`).
    """
    try:
        return await _agree_under_guards(request, proposal, agreement)
    except ClusterTransactionConcurrency as refusal:
        if proposal.drop_missing_guards(refusal.violations):
            with suppress(ClusterTransactionConcurrency):  # The first refusal names the guards that the client saw.
                return await _agree_under_guards(request, proposal, agreement)
        raise


async def _agree_under_guards(request: Request, proposal: Proposal, agreement: Agreement) -> int:
    state, request_id = request.server.state, request.raft_request_id()
    transaction = (request.database_name, proposal.values, proposal.documents)
    is_guarded = not request.flag("disableatomicdocumentwrites")
    is_held = proposal.compare_versions is not None or request.open_database().database.has_ruled_put(proposal.trial)
    needs_check = is_held or (is_guarded and proposal.unguarded) or (proposal.documents and agreement.is_replicated)
    if not needs_check:
        return await state.transactions.propose(*transaction, is_guarded, request_id)

    async def propose(bases: Sequence[Basis]) -> int:
        return await state.transactions.propose_on(bases, *transaction, request_id, is_guarded)

    try:
        return await agreement.commit_session(proposal, is_guarded, is_held, propose)
    except OutcomeNotKnown as error:
        if not request_id:
            raise
        raise RequestTimeout(str(error)) from error  # the client repeats it at the next node
    except ClusterTransactionConcurrency, DuplicateValue:
        if index := state.transactions.index_of(request_id):  # it is repeated, and its first attempt is committed
            return index
        raise


async def apply_here(opened: OpenDatabase, agreement: Awaitable[int], documents: list[dict[str, Any]]) -> Outcome:
    """Wait for the raft index of a transaction, and return it with the results of the commands for documents.

    Raises: the errors of `agreement`; TimeoutExpired for any failure after the commit.
    """
    if not documents:
        return await agreement, []
    is_committed = False

    async def note_commit() -> int:
        nonlocal is_committed
        index = await agreement
        is_committed = True
        return index

    try:
        index, applied = await opened.transactions.run(note_commit())
        if not applied:  # it is asked for again, and was applied before
            seen = partial(opened.transactions.seen, index, documents)
            applied = await gil.run(len(documents) > GIL_STEP_ITEMS, seen)
    except (PynoriError, EngineError) as error:
        if not is_committed:
            raise
        raise _report_commit(error) from error
    return index, applied


def _report_commit(error: Exception) -> TimeoutExpired:
    """Return the error for a failure after the commit. Most others would tell the client that nothing is stored."""
    return TimeoutExpired(f"the transaction is committed, but it is not applied yet: {error}")


def survey(commands: Sequence[AnyCommand]) -> tuple[bool, dict[int, str], set[bytes]]:
    """Return whether the commands store anything, the ids that need a number by position, and the keys of all ids.

    The keys serve to choose free numbers, so they are left out if no id needs one.
    """
    adds = False
    names: dict[int, str] = {}
    keys: set[bytes] = set()
    for place, command in enumerate(commands):
        if isinstance(command, Put):
            adds = True
            if command.needs_identity:
                names[place] = str(command.id)
        elif isinstance(command, PutValue):
            adds = True
    if names:
        keys = {key(command.id) for command in commands if isinstance(command, DOCUMENT_COMMANDS) and command.id}
    return adds, names, keys


def propose_all(commands: Sequence[AnyCommand], proposal: Proposal) -> None:
    for command in commands:
        command.propose(proposal)


def answer(commands: Sequence[AnyCommand], index: int, applied: Sequence[CommandResult | Seen]) -> Response:
    """Build the response. `applied` has the results of the commands for documents."""
    writes = [command for command in commands if isinstance(command, DOCUMENT_COMMANDS)]
    documents = map(document_answer, writes, applied, strict=True)
    values = (command.answer(index) for command in commands if isinstance(command, ValueCommand))
    results = gil.encoded(chain(documents, values))
    return Response(201, b"".join((b'{"Results":', results, b',"TransactionIndex":%d}' % index)))


def document_answer(command: Put | Delete, result: CommandResult | Seen) -> dict[str, Any]:
    if not isinstance(result, Seen):
        return command.answer(result)
    if result.is_delete:
        return {"Id": result.id, "Type": "DELETE", "Deleted": result.has_deleted, "ChangeVector": result.change_vector}
    return {"Type": "PUT", "@id": result.id, "@change-vector": result.change_vector}
