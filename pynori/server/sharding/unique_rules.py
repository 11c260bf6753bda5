"""Waits until a new unique rule binds every write to a sharded database, so that a scan finds all duplicates."""

from __future__ import annotations

from functools import partial
from typing import Final

from pynori.server.databases.databases import Databases
from pynori.server.databases.open_database import OpenDatabase
from pynori.sharding.shards import Shards, together
from pynori.sharding.strong.calls import PUBLISH, call_any_member

ENFORCE_CALL: Final = "enforce rule"
FINISH_CALL: Final = "finish batches"


async def wait_for_shards(databases: Databases, opened: OpenDatabase, shards: Shards, rule_name: str) -> None:
    """Return when all shards enforce a rule, and have stored every write that may have missed it."""
    await shards.network.catch_up()  # The rule may have been declared through another node.
    await databases.catch_up(opened.name)
    await shards.retrying(partial(_wait_once, opened, shards, rule_name))


async def _wait_once(opened: OpenDatabase, shards: Shards, rule_name: str) -> None:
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
