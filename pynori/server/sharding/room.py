"""Finds the nodes that cannot take a new instance of a shard now."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from typing import Final

from pynori.errors import PynoriError
from pynori.orchestrator.shards import Instance, Network, together

CALL: Final = "has room"
RESPONSE_S_MAX: Final = 2.0


async def unfit_nodes(network: Network, nodes: Collection[str]) -> list[str]:
    """Return those of some nodes whose disks are full, or that do not respond."""

    async def is_fit(node: str) -> bool:
        try:
            async with asyncio.timeout(RESPONSE_S_MAX):
                return network.is_reachable(node) and bool(await network.send(Instance(node, "", ""), CALL, ()))
        except (TimeoutError, PynoriError):
            return False

    return [node for node, fits in zip(nodes, await together(map(is_fit, nodes)), strict=True) if not fits]
