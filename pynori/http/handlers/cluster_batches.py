"""Cluster-wide transactions: batches of documents and compare-exchange values that are committed through Raft.

`admit` validates the batch and builds its `Proposal`. `agree` has the cluster commit that, which yields its raft index.
`apply_here` waits until the local instance, or each affected shard, has applied it, and collects the results. A result
is a `Seen`, which describes the stored version, if the document arrived from another instance first or the request is a
repetition.

`batch/proposal.py` explains the guards that protect the documents.
"""

from __future__ import annotations

from collections.abc import Awaitable, Sequence
from contextlib import suppress
from dataclasses import astuple
from functools import partial
from itertools import chain, starmap
from typing import Any

from pynori_core.base import EngineError

from pynori.cluster.model.compare_exchange import Basis
from pynori.cluster.model.sharding import Shard
from pynori.documents.database import CommandResult
from pynori.documents.view import key
from pynori.errors import (
    ClusterTransactionConcurrency,
    DiskFull,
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
from pynori.server.server import Server
from pynori.sharding.shards import Shards, together

DOCUMENT_COMMANDS = (Put, Delete)
RESULTS_CALL = "transaction results"
ROOM_CALL = "check room"


async def post(request: Request, commands: Sequence[AnyCommand]) -> Response:
    """Propose the batch, and answer when this node's instance of the database has applied it."""
    opened, is_long = request.open_database(), is_long_request(request)
    proposal = await admit(request, commands)
    agreement = Agreement(request.server, opened, is_long)
    if opened.shard.instance is None:
        try:
            index, applied = await apply_here(opened, agree(request, proposal, agreement), proposal.documents)
        except TimeoutExpired as error:
            if not request.raft_request_id():
                raise
            raise RequestTimeout(error.message) from error  # The client repeats it at the next node.
        await agreement.end_holds(index)
    else:
        index = await agree(request, proposal, agreement)
        applied = await _finish_on_shards(opened, agreement, index, proposal.documents)
    return await gil.run(is_long, partial(answer, commands, index, applied))


async def _finish_on_shards(
    opened: OpenDatabase, agreement: Agreement, index: int, documents: list[dict[str, Any]]
) -> list[CommandResult | Seen]:
    """Fetch the results of a committed transaction and end its holds, both at once.

    Neither may wait for another shard. A shard keeps results only briefly, and a batch that waits for the hold on one
    shard may keep another from applying its part.
    """

    async def end_holds() -> list[CommandResult | Seen]:
        await agreement.end_holds(index)
        return []

    results, _ = await together([_results_of_sharded(opened, index, documents, is_checked=False), end_holds()])
    return results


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
    if proposal.documents and opened.shard.instance is not None:
        await check_room(opened.shard.instance.shards, proposal.documents)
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
    has_rules = request.open_database().unique.apply_to(proposal.trial)
    needs_check = has_rules or (is_guarded and proposal.unguarded) or (proposal.documents and agreement.is_replicated)
    if not needs_check:
        return await state.transactions.propose(*transaction, is_guarded, request_id)

    async def propose(bases: Sequence[Basis]) -> int:
        return await state.transactions.propose_on(bases, *transaction, request_id, is_guarded)

    try:
        return await agreement.commit_session(proposal, is_guarded, has_rules, propose)
    except OutcomeNotKnown as error:
        if not request_id:
            raise
        raise RequestTimeout(str(error)) from error  # the client repeats it at the next node
    except (ClusterTransactionConcurrency, DuplicateValue):
        if index := state.transactions.index_of(request_id):  # it is repeated, and its first attempt is committed
            return index
        raise


async def apply_here(
    opened: OpenDatabase,
    agreement: Awaitable[int],
    documents: list[dict[str, Any]],
    is_checked: bool = False,
) -> Outcome:
    """Wait for the raft index of a transaction, and return it with the results of the commands for documents.

    The results of a transaction that `is_checked` never describe a later version.

    Raises: the errors of `agreement`; TimeoutExpired for any failure after the commit.
    """
    if not documents:
        return await agreement, []
    if opened.shard.instance is not None:
        index = await agreement
        return index, await _results_of_sharded(opened, index, documents, is_checked)
    is_committed = False

    async def commit() -> int:
        nonlocal is_committed
        index = await agreement
        is_committed = True
        return index

    try:
        index, applied = await opened.transactions.run(commit())
        if not applied:  # it is asked for again, and was applied before
            applied = await _earlier_results(opened, index, documents, is_checked)
    except (PynoriError, EngineError) as error:
        if not is_committed:
            raise
        raise _report_commit(error) from error
    return index, applied


def _report_commit(error: Exception) -> TimeoutExpired:
    """Return the error for a failure after the commit. Most others would tell the client that nothing is stored."""
    return TimeoutExpired(f"the transaction is committed, but it is not applied yet: {error}")


async def _results_of_sharded(
    opened: OpenDatabase, index: int, documents: list[dict[str, Any]], is_checked: bool
) -> list[CommandResult | Seen]:
    if opened.shard.instance is not None:
        return await results_on_shards(opened.shard.instance.shards, index, documents, is_checked)
    try:  # Its conversion was cancelled meanwhile.
        return await results_here(opened, index, documents, is_checked)
    except (PynoriError, EngineError) as error:
        raise _report_commit(error) from error


async def check_room(shards: Shards, documents: list[dict[str, Any]]) -> None:
    """Raise DiskFull if a shard must not or cannot apply its part of a transaction, which the others would."""

    async def ask_all() -> None:
        shard_map = shards.map
        grows: dict[int, bool] = {}  # by the number of the shard
        for document in documents:
            number = shard_map.shard_of(document["id"]).number
            grows[number] = grows.get(number, False) or document["document"] is not None
        await together(shards.call(shard_map.numbered(number), ROOM_CALL, grows[number]) for number in grows)

    await shards.retrying(ask_all)


def serve_room(opened: OpenDatabase, grows: bool) -> None:
    if (reason := opened.database.admission.growth_refused) is not None:
        raise DiskFull(reason)
    if grows:
        opened.database.admission.check_size()


async def _earlier_results(
    opened: OpenDatabase, index: int, documents: list[dict[str, Any]], is_checked: bool
) -> list[CommandResult | Seen]:
    """Return results for a transaction whose own were not kept."""
    is_long = len(documents) > GIL_STEP_ITEMS
    if is_checked:
        return await gil.run(is_long, partial(opened.transactions.recall_checked, index, documents))
    return await gil.run(is_long, partial(opened.transactions.seen, index, documents))


async def results_here(
    opened: OpenDatabase, index: int, documents: list[dict[str, Any]], is_checked: bool
) -> list[CommandResult | Seen]:
    """Return the results of an agreed transaction for some documents of one instance."""
    results = await opened.transactions.results_at(index)
    if len(results) != len(documents):  # the request is repeated, or another shard has held these buckets
        return await _earlier_results(opened, index, documents, is_checked)
    return results


async def results_on_shards(
    shards: Shards, index: int, documents: list[dict[str, Any]], is_checked: bool
) -> list[CommandResult | Seen]:
    """Return the results of an agreed transaction, once each shard has applied its documents. Raises TimeoutExpired."""
    results: dict[int, CommandResult | Seen] = {}

    async def ask(shard: Shard, positions: list[int]) -> None:
        asked = [(documents[position]["id"], documents[position]["document"] is None) for position in positions]
        for position, result in zip(
            positions, await shards.call(shard, RESULTS_CALL, index, asked, is_checked), strict=True
        ):
            results[position] = CommandResult(result) if isinstance(result, bytes) else Seen(*result)

    async def ask_all() -> None:
        shard_map = shards.map
        parts: dict[int, list[int]] = {}
        for position, document in enumerate(documents):
            if position not in results:
                parts.setdefault(shard_map.shard_of(document["id"]).number, []).append(position)
        await together(ask(shard_map.numbered(number), positions) for number, positions in parts.items())

    try:
        await shards.retrying(ask_all)
    except (PynoriError, EngineError) as error:
        raise TimeoutExpired(f"the transaction is committed, but a shard has not applied it yet: {error}") from error
    return [results[position] for position in range(len(documents))]


def register_calls(server: Server) -> None:
    """Let the node that proposes a transaction ask a shard for its room, and then for its results."""

    async def results_of(
        opened: OpenDatabase, index: int, asked: list[tuple[str, bool]], is_checked: bool
    ) -> list[Any]:
        documents = [{"id": id, "document": None if gone else ""} for id, gone in asked]
        results = await results_here(opened, index, documents, is_checked)
        return [astuple(result) if isinstance(result, Seen) else result.record_bytes for result in results]

    server.sharding.calls.register(RESULTS_CALL, results_of)
    server.sharding.calls.register(ROOM_CALL, serve_room)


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
    documents = starmap(document_answer, zip(writes, applied, strict=True))
    values = (command.answer(index) for command in commands if isinstance(command, ValueCommand))
    results = gil.encoded(chain(documents, values))
    return Response(201, b"".join((b'{"Results":', results, b',"TransactionIndex":%d}' % index)))


def document_answer(command: Put | Delete, result: CommandResult | Seen) -> dict[str, Any]:
    if not isinstance(result, Seen):
        return command.answer(result)
    if result.is_delete:
        return {"Id": result.id, "Type": "DELETE", "Deleted": result.has_deleted, "ChangeVector": result.change_vector}
    return {"Type": "PUT", "@id": result.id, "@change-vector": result.change_vector}
