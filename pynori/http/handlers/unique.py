"""The route that reports the documents which may break a unique rule."""

from __future__ import annotations

from functools import partial
from typing import Final

from pynori.errors import ShardMoved
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server
from pynori.server.sharding.isolation import instance_of
from pynori.sharding.shards import Shards, together
from pynori.sharding.strong.calls import PUBLISH, call_any_member

ENFORCE_CALL: Final = "enforce rule"
FINISH_CALL: Final = "finish batches"


async def suspects(request: Request) -> Response:
    """Return `Ids` among which are all duplicates under a unique `rule`, or null if only a scan can tell.

    With shards it is null, and comes when no write can add a duplicate any more.
    """
    opened = request.open_database()
    rule_name = request.required("rule")
    if (instance := opened.shard.instance) is None:
        return json_response({"Ids": await opened.unique.suspected_duplicates(rule_name)})
    await instance.shards.network.catch_up()  # The rule may have been declared through another node.
    await request.server.databases.catch_up(opened.name)
    await instance.shards.retrying(partial(_wait_for_shards, opened, instance.shards, rule_name))
    return json_response({"Ids": None})


async def _wait_for_shards(opened: OpenDatabase, shards: Shards, rule_name: str) -> None:
    """Return when all shards enforce a rule, and have stored every write that may have missed it."""
    rule = next((rule for rule in opened.unique.rules if rule.name == rule_name), None)
    if rule is None:
        return
    all_shards = shards.map.all_shards()
    await together(call_any_member(shards, shard, PUBLISH) for shard in all_shards if shard.has_log)
    # After this, the parts that were prepared without the rule are written.
    await shards.call_each(all_shards, ENFORCE_CALL, rule.for_writer()["Id"])
    # A batch that has looked for owners before that has missed them. It is decided after one round, and has been
    # written in all of its shards after another.
    await shards.call_each(all_shards, FINISH_CALL)
    await shards.call_each(all_shards, FINISH_CALL)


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
