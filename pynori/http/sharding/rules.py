"""The common rules by which a route serves a sharded database.

The tables `RULES` in the other modules of this package are built from these.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final, NoReturn

import msgspec
from pynori_core.http import id_in_query

from pynori.errors import InvalidArgument, NotSupportedInSharding, OutcomeNotKnown, PynoriError
from pynori.http.core.response import Answer, Reply, Response, json_response, settle
from pynori.http.core.shapes import size_shape
from pynori.http.sharding.orchestrator import Orchestrator, Rule, ShardedHandler
from pynori.sharding.shards import together
from pynori.sharding.strong.calls import PUBLISH, call_any_member

Rules = dict[str, Rule]  # by the method and what follows the database's name in the path: "GET /docs"
CATCH_UP: Final = "catch up"  # a call that returns when the instance has followed the cluster's state
CATCH_UP_S_MAX: Final = 3.0


def own(handler: ShardedHandler, text: str) -> Rule:
    """Return a rule with a handler of its own. `text` describes it in the manual's list of routes."""
    return Rule(handler, text)


def by_id(key: str) -> Rule:
    """Return a rule that forwards a request to the shard of the document named in the lower-case query key `key`."""

    def handler(orchestrator: Orchestrator) -> Reply:
        return orchestrator.forward(orchestrator.map.shard_of(orchestrator.request.text(key)))

    return Rule(handler, "by id", forwarded_id=id_in_query if key == "id" else None)


def each(merge: Callable[[Sequence[Any]], Any], counts_documents: bool = False) -> Rule:
    """A route that all shards respond to. `merge` joins their decoded bodies. Documents are counted at a cut.

    Shards without a body are left out. If none has one, the first response is the whole database's.
    """

    async def handler(orchestrator: Orchestrator) -> Response:
        responses = await (
            orchestrator.at_cut(orchestrator.from_each) if counts_documents else orchestrator.from_each()
        )
        bodies = [msgspec.json.decode(response.body) for response in responses if response.body]
        return json_response(merge(bodies)) if bodies else responses[0]

    return Rule(handler, "each shard")


def summed(parts: Sequence[Any]) -> Any:
    """Add up JSON values of the same shape. Objects are merged by field, and of other non-numbers the first is kept."""
    first = parts[0]
    if isinstance(first, dict):
        if "SizeInBytes" in first and "HumaneSize" in first:
            return size_shape(sum(part["SizeInBytes"] for part in parts))
        names = dict.fromkeys(name for part in parts for name in part)
        return {name: summed([part[name] for part in parts if name in part]) for name in names}
    return sum(part or 0 for part in parts) if type(first) in (int, float) else first


def refused(reason: str) -> Rule:
    """A route that a sharded database refuses. `reason` continues the sentence "a sharded database"."""

    def handler(orchestrator: Orchestrator) -> NoReturn:
        raise NotSupportedInSharding(f"a sharded database {reason}")

    return Rule(handler, "refused")


def _on_any_shard(orchestrator: Orchestrator) -> Reply:
    return orchestrator.forward(orchestrator.any_shard())


async def change_definition(orchestrator: Orchestrator) -> Answer:
    """Let one shard change the record, and wait until the others have followed, so that the next request finds it."""
    answer = await settle(_on_any_shard(orchestrator))
    await until_followed(orchestrator)
    return answer


async def until_followed(orchestrator: Orchestrator) -> None:
    """Wait up to CATCH_UP_S_MAX until the reachable shards have applied the cluster's latest state.

    Shards with a log must all confirm it, unless the route is one that works in a minority. Raises OutcomeNotKnown.
    """
    shards = orchestrator.shards
    if any(shard.has_log for shard in orchestrator.map.shards) and orchestrator.request.route.strong is not None:
        try:
            await orchestrator.request.server.state.driver.read_barrier()  # Later shards start with the change.
            await together(call_any_member(shards, shard, PUBLISH) for shard in shards.map.shards if shard.has_log)
        except PynoriError as error:
            raise OutcomeNotKnown(f"the change is made, but some shards may not follow it yet: {error}") from error
    with suppress(TimeoutError, PynoriError):
        async with asyncio.timeout(CATCH_UP_S_MAX):
            reachable = [shard for shard in shards.map.shards if any(map(shards.network.is_reachable, shard.members))]
            await asyncio.gather(*(shards.call(shard, CATCH_UP) for shard in reachable), return_exceptions=True)


def _needs_shard_number(orchestrator: Orchestrator) -> NoReturn:
    numbers = ", ".join(str(shard.number) for shard in orchestrator.map.shards)
    raise InvalidArgument(
        f"in a sharded database this request is about one shard. Add 'shardNumber', one of {numbers}."
    )


def _here(orchestrator: Orchestrator) -> Reply:
    return orchestrator.request.route.handler(orchestrator.request)


# Every shard gives the same response: it reads the cluster's state, or it sends its writes to the shards concerned.
ANY_SHARD: Final = Rule(_on_any_shard, "any shard")
DEFINITION: Final = Rule(change_definition, "definition")  # it changes the record, which all shards share
ONE_SHARD: Final = Rule(_needs_shard_number, "needs `shardNumber`")
HERE: Final = Rule(_here, "orchestrator")  # its ordinary handler opens no database
