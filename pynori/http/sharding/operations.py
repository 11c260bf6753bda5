"""Runs an operation on every shard, and presents all of them to the client as one operation.

Reverting revisions, enforcing their configuration and validating schemas work this way. The orchestrator starts a
*part* on each shard. Any one shard then runs a further operation that polls the parts and adds up their progress and
results. If one part fails, the others are cancelled.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

import msgspec

from pynori import limits
from pynori.errors import NotSupportedInSharding, OperationFailed, PynoriError, ShardUnavailable, Unavailable
from pynori.http.core.response import Response, encode_json, json_response
from pynori.http.handlers.revision_administration import options_of
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.http.sharding.rules import summed
from pynori.http.sharding.writes import OPERATION_CALL
from pynori.server.base.operations import Operation
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server
from pynori.sharding.shards import Instance, Network, together

JOIN_CALL: Final = "join operations"
POLL_INTERVAL_S: Final = 0.05

Started = tuple[Instance, int]  # an operation's instance and id


async def revert(orchestrator: Orchestrator) -> Response:
    return await _start(orchestrator, "DatabaseRevert", _with_shared_rate(orchestrator))


async def enforce(orchestrator: Orchestrator) -> Response:
    return await _start(orchestrator, "EnforceRevisionConfiguration", _with_shared_rate(orchestrator))


async def validate(orchestrator: Orchestrator) -> Response:
    order = orchestrator.request.json_object()
    if order.get("StartEtag") or order.get("MaxDocumentsToValidate"):
        raise NotSupportedInSharding(
            "each shard has its own etags, so 'StartEtag' and 'MaxDocumentsToValidate' need 'shardNumber'"
        )
    wanted = order.get("MaxErrorMessages")
    errors_max = wanted if isinstance(wanted, int) else limits.SCHEMA_REPORT_ERRORS
    return await _start(orchestrator, "ValidateSchema", order, min(errors_max, limits.SCHEMA_REPORT_ERRORS_MAX))


def _with_shared_rate(orchestrator: Orchestrator) -> dict[str, Any]:
    """Return the request's options, with `MaxOpsPerSecond` divided among the shards."""
    options = options_of(orchestrator.request)
    if rate := options.get("MaxOpsPerSecond"):
        return {**options, "MaxOpsPerSecond": max(1, rate // len(orchestrator.map.shards))}
    return options


async def _start(orchestrator: Orchestrator, kind: str, options: dict[str, Any], errors_max: int = 0) -> Response:
    """Start a part on each shard and the operation that follows them. On an error, cancel the started parts."""
    request, shards = orchestrator.request, orchestrator.shards
    await orchestrator.from_each(method="GET", path="/healthcheck", query="", body=b"")  # none starts if one is down
    parts: list[Started] = []
    try:
        for shard in orchestrator.map.all_shards():
            started = await orchestrator.json(shard, query="", body=encode_json(options))
            parts.append((Instance.of(shard, started["OperationNodeTag"]), started["OperationId"]))
        arguments = (kind, parts, request.number("operationid", 0), request.caller.id, errors_max)
        id, node = await shards.call(orchestrator.any_shard(), JOIN_CALL, *arguments, writes=True)
    except PynoriError:
        await _kill(shards.network, parts)
        raise
    return json_response({"OperationId": id, "OperationNodeTag": node})


def register(server: Server) -> None:
    server.sharding.calls.register(JOIN_CALL, partial(_serve_join, server))


def _serve_join(
    server: Server, opened: OpenDatabase, kind: str, sent_parts: Any, id: int, owner: str, errors_max: int
) -> tuple[int, str]:
    """Start the operation that follows the parts, on this shard. Return its id and this node's tag."""
    operation = opened.operations.start(id or opened.operations.next_id(), kind, kind, owner)
    parts = msgspec.convert(sent_parts, list[Started])
    server.tasks.start(f"{kind} of {opened.name}", _follow(server.sharding.network, operation, parts, errors_max))
    return operation.id, server.node_tag


async def _follow(network: Network, operation: Operation, parts: Sequence[Started], errors_max: int) -> None:
    """Poll the parts until all have a result, and keep the progress and the outcome of `operation` up to date."""
    results: dict[Started, Any] = {}
    try:
        while running := [part for part in parts if part not in results]:
            await asyncio.sleep(POLL_INTERVAL_S)
            operation.check_killed()
            states = await together(_state(network, part) for part in running)
            results |= {part: state["Result"] for part, state in zip(running, states, strict=True) if state["Result"]}
            progresses = [state["Progress"] for state in states if state["Progress"] and not state["Result"]]
            if progresses:
                operation.progress = _combine_results([*progresses, *results.values()], errors_max)
        operation.complete(_combine_results(list(results.values()), errors_max))
    except PynoriError as error:
        await _kill(network, parts)
        operation.fail(error)


async def _state(network: Network, part: Started) -> Any:
    """Return the state of a part that is running or complete. Raise an error if it has failed or is gone."""
    instance, id = part
    try:
        reply = await network.send(instance, OPERATION_CALL, (id, False))
    except Unavailable as error:
        raise ShardUnavailable(
            f"the operation has ended on '{instance.name}' (node {instance.node}: {error})"
        ) from None
    if reply is None:
        raise OperationFailed(
            f"the operation has ended on '{instance.name}', because node {instance.node} has restarted"
        )
    state = msgspec.json.decode(reply[1])
    if state["Status"] not in ("InProgress", "Completed"):
        raise OperationFailed(f"the operation has failed on '{instance.name}': {state['Result']['Message']}")
    return state


async def _kill(network: Network, parts: Sequence[Started]) -> None:
    for instance, id in parts:
        with suppress(PynoriError):
            await network.send(instance, OPERATION_CALL, (id, True))


def _combine_results(results: Sequence[Any], errors_max: int) -> dict[str, Any]:
    """Add up the results or the progress of the parts, and keep at most `errors_max` of their errors."""
    joined: dict[str, Any] = summed(results)
    del joined["$type"]
    if "Errors" in joined:
        joined |= {"Errors": dict(list(joined["Errors"].items())[:errors_max]), "LastEtag": 0}
    return joined
