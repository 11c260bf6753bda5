"""The names of the calls between strong shards, and a way to make those that may be repeated."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from pynori import limits
from pynori.cluster.model.sharding import Shard
from pynori.errors import PynoriError, ShardUnavailable
from pynori.sharding.shards import Instance, Shards

PREPARE: Final = "strong prepare"
APPLY: Final = "strong apply"
DROP: Final = "strong drop"
SETTLE: Final = "strong settle"
IS_RUNNING: Final = "strong is running"
PUBLISH: Final = "publish record"  # after which all members of a shard follow the present state of the cluster
PATIENCE_S: Final = 1.0  # for one member's response, before the next is asked as well


async def call_any_member(shards: Shards, shard: Shard, name: str, *arguments: Any) -> Any:
    """Return the first result of a call that may run any number of times. Raises ShardUnavailable.

    None counts only when no other call is running, since that one may have done the work and have its results.
    """
    present = shards.map.group(shard.name) or shard
    nodes = list(dict.fromkeys([*shards.nodes_of(present), *present.topology.instances]))
    running: list[asyncio.Future[Any]] = []
    reason = "no member responds"
    has_succeeded = False
    try:
        while nodes or running:
            if nodes:
                instance = Instance.of(shard, nodes.pop(0))
                running.append(asyncio.ensure_future(shards.network.send(instance, name, arguments)))
            wait_s = PATIENCE_S if nodes else limits.SHARD_MOVE_WAIT_MS_MAX / 1_000
            ended, _ = await asyncio.wait(running, timeout=wait_s, return_when=asyncio.FIRST_COMPLETED)
            if not ended and not nodes:
                break
            for call in [call for call in running if call in ended]:
                running.remove(call)
                if isinstance(error := call.exception(), PynoriError):
                    reason = error.message
                elif call.result() is not None:
                    return call.result()
                else:
                    has_succeeded = True
                    nodes.clear()
    finally:
        for call in running:
            _discard(call)
    if has_succeeded:
        return None
    raise ShardUnavailable(f"{shard.title} is unavailable ({reason})")


def _discard(call: asyncio.Future[Any]) -> None:
    if not call.cancel() and not call.cancelled():
        call.exception()  # Otherwise asyncio would log it.
