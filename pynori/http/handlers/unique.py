"""What the Python client needs in order to keep values unique in a sharded database.

It reserves them there by consensus (`client/reservations.py`). Each of its batches has *marks*, which say under which
rules it has done so.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any, Final

import msgspec

from pynori import limits
from pynori.documents.unique_rules import PossibleOwners
from pynori.documents.wire import UNIQUE_KEY
from pynori.errors import (
    DatabaseNotRelevant,
    IndexDoesNotExist,
    InvalidArgument,
    PreconditionFailed,
    PynoriError,
)
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.handlers.queries import pipelines_of
from pynori.queries.pipeline.planned import plan_query
from pynori.queries.serializable import read_response, request_in
from pynori.runtime.net.calls import Items
from pynori.runtime.scheduling import gil
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server
from pynori.sharding.shards import Instance

OWNERS_CALL: Final = "unique owners"


class _OwnersRequest(msgspec.Struct, rename="pascal"):
    rule: str
    values: list[list[msgspec.Raw]]  # each with one item for every field of the rule


def get(request: Request) -> Response:
    """Return the unique rules of the database, and whether clients have to reserve their values."""
    return json_response(request.open_database().unique.state())


async def suspects(request: Request) -> Response:
    """Return `Ids` among which are all duplicates under a unique `rule`, or null if only a scan can tell."""
    return json_response({"Ids": await request.open_database().unique.suspected_duplicates(request.required("rule"))})


def check_marks(request: Request) -> None:
    """Refuse a batch of the Python client if it has not reserved its values under a rule that needs that."""
    if not request.query_text or UNIQUE_KEY not in request.query:
        return
    opened = request.open_database()
    marks = request.text(UNIQUE_KEY).split("-")
    if not opened.unique.marks or not opened.unique.needs_reservations:
        return
    if not set(marks).issuperset(opened.unique.marks):
        raise PreconditionFailed("the batch was not checked against all unique rules. Retry the write.")


async def owners(request: Request) -> Response:
    """Return the documents that may have one of some `Values` of a unique `Rule` on any instance of a shard.

    `SilentNodes` lists the nodes with an instance that has given no result.
    """
    opened = request.open_database()
    is_long = len(request.body) > limits.LOOP_BODY_SIZE_BYTES_MAX
    query = await gil.run(is_long, partial(_query_of, opened, request.body))
    instances = _instances_of(opened)
    responses = await asyncio.gather(*(_ask(request.server, instance, query) for instance in instances))
    silent_nodes = {instance.node for instance, results in zip(instances, responses, strict=True) if results is None}
    documents = [document for results in responses for document in results or ()]
    return json_response({"Results": documents, "SilentNodes": sorted(silent_nodes)})


def _query_of(opened: OpenDatabase, body: bytes) -> bytes:
    try:
        wanted = msgspec.json.decode(body, type=_OwnersRequest)
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise InvalidArgument(f"the body must have a 'Rule' and its 'Values': {error}") from None
    rule = next((rule for rule in opened.unique.rules if rule.name == wanted.rule), None)
    if rule is None:
        raise IndexDoesNotExist(f"there is no unique rule '{wanted.rule[:200]}'")
    if any(len(value) != len(rule.paths) for value in wanted.values):
        raise InvalidArgument(f"each of the 'Values' must be a list of {len(rule.paths)}, with an item for each field")
    return msgspec.json.encode({**rule.owners_query(wanted.values), "WaitForNonStaleResults": True})


def _instances_of(opened: OpenDatabase) -> list[Instance]:
    if opened.shard.instance is None:
        raise PreconditionFailed(f"database '{opened.name}' is not sharded, so its writer enforces its unique rules")
    shards = opened.shard.instance.shards.map.shards
    return [Instance.of(shard, node) for shard in shards for node in shard.topology.instances]


async def _ask(server: Server, instance: Instance, query: bytes) -> list[msgspec.Raw] | None:
    """Return the results of a query on one instance, or None if it gives no complete ones."""
    network = server.sharding.network
    if not network.is_reachable(instance.node):
        return None
    try:
        response = await network.send(instance, OWNERS_CALL, (query,))
    except PynoriError:
        return None
    is_long = len(response) > limits.LOOP_BODY_SIZE_BYTES_MAX
    found = await gil.run(is_long, partial(msgspec.json.decode, response, type=PossibleOwners))
    return None if found.is_stale else found.results


def register_calls(server: Server) -> None:
    async def find_owners(name: str, group_id: str, input: Items | None, query: bytes) -> Any:
        opened = server.databases.find_for_siblings(name)
        if opened.group_id != group_id:
            raise DatabaseNotRelevant(f"'{name}' on this node belongs to another database of that name")
        await opened.database.finish_writes()
        request = await gil.run(len(query) > limits.LOOP_BODY_SIZE_BYTES_MAX, partial(request_in, query))
        planned = await plan_query(pipelines_of(server, opened), request)
        response, _ = await server.query_threads.answer(planned, partial(read_response, planned))
        return response

    server.sharding.calls.register_for_node(OWNERS_CALL, find_owners)
