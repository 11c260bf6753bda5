"""Batches on which the whole cluster agrees: documents and compare-exchange values, all or nothing."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

from pynori.documents.database import CommandResult
from pynori.documents.view import key
from pynori.http.commands import AnyCommand, Delete, Put, PutValue, ValueCommand
from pynori.http.handlers.identities import resolve_all_repeatably
from pynori.http.proposal import Proposal
from pynori.http.request import Request
from pynori.http.response import Response, encode_json
from pynori.server.cluster_transactions import Seen


async def post(request: Request, commands: Sequence[AnyCommand]) -> Response:
    """Propose the batch, and answer when this node's instance of the database has applied it."""
    found = request.open_database()
    if any(isinstance(command, Put | PutValue) for command in commands):
        found.database.check_size()  # what the cluster has agreed on cannot be refused
    server = request.server
    transactions_id = found.record["Topology"]["ClusterTransactionIdBase64"]
    restored_guard = partial(server.state.compare_exchange.restored_guard, found.name)
    proposal = Proposal(found.database, transactions_id, server.rand, restored_guard)
    beside = {key(command.id) for command in commands if isinstance(command, Put | Delete) and command.id}
    names = {place: str(one.id) for place, one in enumerate(commands) if isinstance(one, Put) and one.needs_identity}
    for place, id in (await resolve_all_repeatably(request, found.database, names, beside)).items():
        commands[place].id = id
    for command in commands:
        command.propose(proposal)
    documents = proposal.documents
    agreement = server.state.transactions.propose(
        request.database_name, proposal.values, documents, not request.flag("disableatomicdocumentwrites"),
        request.raft_request_id(),
    )  # fmt: skip
    if documents:
        index, applied = await found.transactions.run(agreement)
        applied = applied or found.transactions.seen(documents)  # it is asked for again, and was applied before
    else:
        index, applied = await agreement, []
    writes = [command for command in commands if isinstance(command, Put | Delete)]
    results = [document_answer(command, result) for command, result in zip(writes, applied, strict=True)]
    results += [command.answer(index) for command in commands if isinstance(command, ValueCommand)]
    return Response(201, encode_json({"Results": results, "TransactionIndex": index}))


def document_answer(command: Put | Delete, result: CommandResult | Seen) -> dict[str, Any]:
    if not isinstance(result, Seen):
        return command.answer(result)
    if result.is_delete:
        return {"Id": result.id, "Type": "DELETE", "Deleted": True, "ChangeVector": result.change_vector}
    return {"Type": "PUT", "@id": result.id, "@change-vector": result.change_vector}
