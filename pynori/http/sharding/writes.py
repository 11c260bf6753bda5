"""The routes of a sharded database that write documents, and those about values, identities and operations.

Any shard can take a write, because it sends the commands for other shards on (`sharding/instance.py`). A request
goes to the shard of its first document only because that is the quickest way.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

import msgspec
from pynori_core.documents import id_bucket
from pynori_core.http import id_in_batch, id_in_query

from pynori.cluster.model import topology
from pynori.cluster.model.sharding import Shard, ShardMap
from pynori.documents.numbers import ID_PREFIX
from pynori.documents.receipts import RequestId
from pynori.documents.wire import QUERY_KEY, UNKNOWN
from pynori.errors import InvalidArgument, NotSupportedInSharding, PynoriError
from pynori.http.batch.command_list import parse
from pynori.http.batch.commands import PatchMany
from pynori.http.core.request import Request
from pynori.http.core.response import Answer, Reply, Response, encode_json, json_response, settle
from pynori.http.handlers import operations, request_ids
from pynori.http.handlers.transactions import precedence_in
from pynori.http.sharding.forwarding import run_here, shard_request
from pynori.http.sharding.orchestrator import Orchestrator, Rule
from pynori.http.sharding.rules import ANY_SHARD, HERE, Rules, by_id, own, refused
from pynori.limits import LOOP_BODY_SIZE_BYTES_MAX
from pynori.runtime.scheduling import gil
from pynori.server.base.operations import Operations
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts.strong.instance import issuer_of
from pynori.server.server import Server
from pynori.server.sharding import precedence
from pynori.server.sharding.calls import Needs
from pynori.server.sharding.isolation import Isolation, instance_of
from pynori.sharding.parts import random_bucket
from pynori.sharding.shards import Instance

FIRST_ID: Final = re.compile(rb'"(?:Id|DocumentId)"\s*:\s*("(?:[^"\\]|\\.){0,1024}")')
FIRST_ID_REACH_BYTES: Final = 64 * 1024
BEHAVIOR: Final = "shardedbatchbehavior"
SINGLE_BUCKET: Final = "TransactionalSingleBucketOnly"
BEHAVIORS: Final = ("Default", SINGLE_BUCKET, "NonTransactionalMultiBucket")
OPERATION_CALL: Final = "operation"
_NODE_OPERATION_CALL: Final = "operation of node"  # The node needs no instance of the database any more.


def shard_for_write(orchestrator: Orchestrator, id: str) -> Shard:
    """Return the shard for the write of an id. An id that the server has to complete goes to a random bucket."""
    if id.endswith("$/") and "$" in id[1:-2]:
        return orchestrator.map.shard_of(id[:-2])
    if id and id[-1] not in "/|":
        return orchestrator.map.shard_of(id)
    shard = orchestrator.map.owner(random_bucket(orchestrator.request.server.rand))
    is_up = any(map(orchestrator.shards.network.is_reachable, shard.members))
    return shard if is_up else orchestrator.any_shard()


def put(orchestrator: Orchestrator) -> Reply:
    return orchestrator.forward(shard_for_write(orchestrator, orchestrator.request.text("id")))


def to_first_document(orchestrator: Orchestrator) -> Reply:
    return orchestrator.forward(shard_for_write(orchestrator, first_id(orchestrator.request)))


def first_id(request: Request) -> str:
    """Return what looks like the first id in the body of a request."""
    if (match := FIRST_ID.search(request.body, 0, FIRST_ID_REACH_BYTES)) is not None:
        with suppress(msgspec.DecodeError, UnicodeDecodeError):
            return str(msgspec.json.decode(match[1]))
    return ""


def _shard_of_batch(request: Request, shard_map: ShardMap) -> Shard | None:
    """Return the shard that coordinates a plain batch whose first id is whole. `batch` serves the others."""
    id = id_in_batch(request) if request.stream is None else None
    return shard_map.shard_of(id) if id and id[-1] not in "/|" else None


def batch(orchestrator: Orchestrator) -> Reply:
    request = orchestrator.request
    return _checked_batch(orchestrator) if request.query_text and BEHAVIOR in request.query else _batch(orchestrator)


async def _checked_batch(orchestrator: Orchestrator) -> Answer:
    request = orchestrator.request
    await gil.run(len(request.body) > LOOP_BODY_SIZE_BYTES_MAX, partial(_check_behavior, request))
    return await settle(_batch(orchestrator))


def _batch(orchestrator: Orchestrator) -> Reply:
    request = orchestrator.request
    if request.query_text and QUERY_KEY in request.query:
        return _with_request_id(orchestrator)
    if request.query_text and request.raft_request_id():
        # Every repetition must meet the receipt, so the choice cannot be random.
        return orchestrator.forward(orchestrator.map.shard_of(first_id(request)))
    if request.stream is not None:
        return orchestrator.forward(orchestrator.any_shard())
    return to_first_document(orchestrator)


def _with_request_id(orchestrator: Orchestrator) -> Reply:
    """Give a batch to the instance that has issued its request id, if that is here, and else to its first shard."""
    request = orchestrator.request
    if (issuer := _strong_issuer(orchestrator)) is not None:
        return orchestrator.forward(issuer)
    opened = _instance_of_request_id(request)
    if opened is None:
        return orchestrator.forward(orchestrator.map.shard_of(first_id(request)))
    instance = instance_of(opened)
    if opened.strong is not None or not instance.shard.is_current:  # It is retired, and can coordinate nothing.
        return _only_repeat(opened, request)
    instance.admit()
    return run_here(opened, shard_request(request))


async def _only_repeat(opened: OpenDatabase, request: Request) -> Answer:
    """Serve a batch on an instance that has been replaced, without writing it.

    The request id is voided first. The handler then repeats the stored response, or says that the id has expired.
    """
    id = RequestId.parse(request.text(QUERY_KEY))
    if opened.strong is None:
        await request_ids.void(opened.database, id)
    else:
        await request_ids.void_name(opened.database, id.name)
    return await settle(run_here(opened, shard_request(request)))


def _check_behavior(request: Request) -> None:
    """Refuse a batch over several buckets if the client has asked for that. All other batches are atomic."""
    behavior = request.text(BEHAVIOR)
    if behavior not in BEHAVIORS:
        raise InvalidArgument(f"'shardedBatchBehavior' must be one of {', '.join(BEHAVIORS)}, got '{behavior[:40]}'")
    if behavior != SINGLE_BUCKET or request.stream is not None:
        return
    commands = parse(request.body).commands
    ids = [command.id for command in commands if command.id]
    ids += [patched.id for command in commands if isinstance(command, PatchMany) for patched in command.ids]
    if len({id_bucket(id.removesuffix("$/")) for id in ids}) > 1:
        refusal = NotSupportedInSharding(f"the batch has documents of several buckets, which {SINGLE_BUCKET} forbids")
        refusal.wire_name = "Raven.Client.Exceptions.Sharding.ShardedBatchBehaviorViolationException"
        raise refusal


def _instance_of_request_id(request: Request) -> OpenDatabase | None:
    """Return the instance on this node that a request id names. Only it has the receipt, even if it is retired."""
    id = RequestId.parse(request.text(QUERY_KEY))
    instances = request.server.sharding.local_instances(request.database_name)
    return next((opened for opened in instances if _has_issued(opened, id)), None)


def _has_issued(opened: OpenDatabase, id: RequestId) -> bool:
    return id.is_for(opened.database.id) if opened.strong is None else id.instance == opened.strong.issuer


def _strong_issuer(orchestrator: Orchestrator) -> Shard | None:
    """Return the shard whose log has issued a request id, unless it has been replaced."""
    request = orchestrator.request
    issuer = RequestId.parse(request.text(QUERY_KEY)).instance
    records = request.server.state.records
    logged = (shard for shard in orchestrator.map.shards if shard.has_log)
    return next((shard for shard in logged if issuer_of(records.shared(shard.name)) == issuer), None)


def outcome(orchestrator: Orchestrator) -> Reply:
    if (opened := _instance_of_request_id(orchestrator.request)) is not None:
        return run_here(opened, shard_request(orchestrator.request))
    if (issuer := _strong_issuer(orchestrator)) is not None:
        return orchestrator.forward(issuer)
    return _outcome_on_other_nodes(orchestrator)


async def _outcome_on_other_nodes(orchestrator: Orchestrator) -> Response:
    """Ask all shards, because a request id does not say to which of them its instance belongs."""
    calls = (orchestrator.json(shard) for shard in orchestrator.map.shards)
    results = await asyncio.gather(*calls, return_exceptions=True)
    known = (result for result in results if isinstance(result, dict) and result["Outcome"] != UNKNOWN)
    return json_response(next(known, {"Outcome": UNKNOWN}))


async def give_precedence(orchestrator: Orchestrator) -> Response:
    server = orchestrator.request.server
    wanted = precedence_in(orchestrator.request)
    return json_response({"Id": await precedence.take(orchestrator.shards, server.rand, wanted)})


async def end_precedence(orchestrator: Orchestrator) -> Response:
    await precedence.end(orchestrator.shards, orchestrator.request.required("id"))
    return Response(204)


def hilo(orchestrator: Orchestrator) -> Reply:
    return orchestrator.forward(orchestrator.map.shard_of(ID_PREFIX + orchestrator.request.text("tag")))


# ---------------------------------------------------------------- operations


async def operation(orchestrator: Orchestrator) -> Answer:
    """Read or cancel an operation on the node that runs it. That may be one whose shard has since been replaced."""
    request = orchestrator.request
    id = operations.operation_id(request)
    kills = request.method == "POST"
    if (here := request.server.sharding.operations_with(request.database_name, id)) is not None:
        operations.own_id(request, here)
        return _operation_response(serve_operation_of(here, id, kills))
    network = orchestrator.shards.network
    holders = [node for group in reversed(orchestrator.map.groups) for node in group.topology.complete_copies]
    for node in dict.fromkeys([*holders, *topology.nodes(request.server.state.topology)]):
        if node == network.node_tag or not network.is_reachable(node):
            continue
        instance = Instance(node, request.database_name, "")
        try:
            owner_and_state = await network.send(instance, _NODE_OPERATION_CALL, (id, False))
        except PynoriError:
            continue
        if owner_and_state is not None:
            if not request.caller.may_follow(request.database_name, owner_and_state[0]):
                request.refuse(f"operation {id} was not started with this certificate")
            return _operation_response(
                await network.send(instance, _NODE_OPERATION_CALL, (id, True)) if kills else owner_and_state
            )
    return await orchestrator.send(orchestrator.any_shard())  # which says that there is none


def serve_operation_of(found: Operations | None, id: int, kills: bool) -> tuple[str | None, bytes] | None:
    """Return the owner of an operation and, unless it is to be cancelled, its state as JSON."""
    if found is None:
        return None
    if kills:
        found.kill(id)
    return found.owner(id), b"" if kills else encode_json(found.state(id))


def _operation_response(owner_and_state: Sequence[Any] | None) -> Response:
    """Return the response for a result of `serve_operation_of`: the state, or 204 after a cancellation."""
    assert owner_and_state is not None
    return Response(200, owner_and_state[1]) if owner_and_state[1] else Response(204)


def register(server: Server) -> None:
    def serve_operation(opened: OpenDatabase, id: int, kills: bool) -> tuple[str | None, bytes] | None:
        return serve_operation_of(server.sharding.operations_with(opened.name, id), id, kills)

    def serve_at_node(name: str, group_id: str, input: object, id: int, kills: bool) -> tuple[str | None, bytes] | None:
        return serve_operation_of(server.sharding.operations_with(name, id), id, kills)

    server.sharding.calls.register(OPERATION_CALL, serve_operation, Needs.OPEN)
    server.sharding.calls.register_for_node(_NODE_OPERATION_CALL, serve_at_node)
    precedence.register(server.sharding.calls)
    Isolation(server.state, server.rand).register(server.sharding.calls)


_TO_FIRST_DOCUMENT = own(to_first_document, "any shard")
_HILO = own(hilo, "by id")
_OPERATION = Rule(operation, "the shard that runs it", is_gated=False)

RULES: Rules = {
    "DELETE /attachments": by_id("id"),
    "PUT /attachments": by_id("id"),
    "DELETE /attachments/bulk": _TO_FIRST_DOCUMENT,
    "POST /bulk_docs": Rule(batch, "any shard", forwarded_id=id_in_batch, sole_shard=_shard_of_batch),
    "POST /bulk_docs/edit": refused("takes no edits, because no writer sees all its documents"),
    "POST /bulk_docs/stage": refused("stages a batch only in a request to one of its shards"),
    "POST /bulk_docs/upsert": refused("takes no upserts, because no writer sees all its documents"),
    "POST /bulk_docs/outcome": Rule(outcome, "the shard of the request id", is_gated=False),
    "DELETE /bulk_docs/precedence": own(end_precedence, "each shard"),
    "POST /bulk_docs/precedence": own(give_precedence, "each shard"),
    "DELETE /cmpxchg": ANY_SHARD,
    "GET /cmpxchg": ANY_SHARD,
    "PUT /cmpxchg": ANY_SHARD,
    "GET /debug/identities": ANY_SHARD,
    "DELETE /docs": by_id("id"),
    "PATCH /docs": by_id("id"),
    "PUT /docs": Rule(put, "by id", forwarded_id=id_in_query),
    "GET /hilo/next": _HILO,
    "GET /hilo/numbers": ANY_SHARD,
    "PUT /hilo/return": _HILO,
    "POST /identity/next": ANY_SHARD,
    "POST /identity/seed": ANY_SHARD,
    "PATCH /json-patch": by_id("id"),
    "POST /multi_get": HERE,
    "POST /operations/kill": _OPERATION,
    "GET /operations/next-operation-id": ANY_SHARD,
    "GET /operations/state": _OPERATION,
    "POST /timeseries": by_id("docid"),
    "GET /unique/suspects": ANY_SHARD,
}
