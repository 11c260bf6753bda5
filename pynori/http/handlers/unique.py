"""The route that reports the documents which may break a unique rule."""

from __future__ import annotations

from pynori.errors import ShardMoved
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server
from pynori.server.sharding.isolation import instance_of
from pynori.server.sharding.unique_rules import ENFORCE_CALL, FINISH_CALL, wait_for_shards


async def suspects(request: Request) -> Response:
    """Return `Ids` among which are all duplicates under a unique `rule`, or null if only a scan can tell.

    With shards it is null, and comes when no write can add a duplicate any more.
    """
    opened = request.open_database()
    rule_name = request.required("rule")
    if (instance := opened.shard.instance) is None:
        return json_response({"Ids": await opened.unique.suspected_duplicates(rule_name)})
    await wait_for_shards(request.server.databases, opened, instance.shards, rule_name)
    return json_response({"Ids": None})


def register_calls(server: Server) -> None:
    async def enforce(opened: OpenDatabase, rule_id: int) -> None:
        if all(rule.for_writer()["Id"] != rule_id for rule in opened.unique.rules):
            raise ShardMoved(f"'{opened.name}' on node {server.state.node_tag} does not have the unique rule yet")
        await opened.database.finish_writes()
        await finish_batches(opened)

    async def finish_batches(opened: OpenDatabase) -> None:
        await instance_of(opened).wait_for_batches(None)

    server.sharding.calls.register(ENFORCE_CALL, enforce)
    server.sharding.calls.register(FINISH_CALL, finish_batches)
