"""Counts the messages that a node sends in simulated clusters of several sizes.

    python -m tests.system.keyvalue.scale

All 1,024 shards are in use. Each node gets the same load, so its messages must not grow with the cluster.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
from itertools import count
from typing import NamedTuple

from pynori_core.rpc import shard_of

from pynori.drill.key_clients import Request
from tests.system.keyvalue.world import Plan, World, made

PUTS_PER_S = 10  # at each node
MEASURE_S = 3.0


class Rates(NamedTuple):
    """Messages that a node sends in a second, on average."""

    idle_frames: float  # of the shards
    loaded_frames: float
    probes: float  # of SWIM


def measure(nodes: int, shards: int) -> Rates:
    """Simulate a cluster with every shard in use, and return its message rates when idle and under load."""
    with made(nodes, Plan(nodes, nodes, shards)) as world, contextlib.closing(world):
        world.watch.look = lambda node: None  # it compares whole states, which takes long with so many shards
        world.set_up()
        keys: dict[int, bytes] = {}
        for number in count():
            keys.setdefault(shard_of(b"%d" % number, shards), b"%d" % number)
            if len(keys) == shards:
                break
        puts = [world._send(Request("put", key, b""), world.nodes[shard % nodes]) for shard, key in keys.items()]
        assert all(world._finish("every shard is in use", list(map(world.start, puts))))
        world._go_on(world.time.now + MEASURE_S)
        idle_frames, probes = _rates(world)

        async def load(position: int) -> None:
            while True:
                world.start(
                    world._send(Request("put", keys[world._chance.randrange(shards)], b""), world.nodes[position])
                )
                await asyncio.sleep(world._chance.expovariate(PUTS_PER_S))

        for position in range(nodes):
            world.start(load(position))
        return Rates(idle_frames, _rates(world)[0], probes)


def _rates(world: World) -> list[float]:
    """Advance the simulation by MEASURE_S, and return the frames and the gossip messages per node and second."""

    def sent() -> tuple[int, int]:
        frames = sum(node.host.counters()["frames_sent"] for node in world.nodes)
        return frames, sum(node.server.state.gossip.sent for node in world.nodes)

    before = sent()
    world._go_on(world.time.now + MEASURE_S)
    return [(later - earlier) / MEASURE_S / len(world.nodes) for later, earlier in zip(sent(), before, strict=True)]


def is_flat(small: Rates, large: Rates) -> bool:
    """Return whether the rates stay nearly the same in the larger cluster.

    Some growth is allowed, because there more calls are forwarded, up to all of them, and fewer share a frame.
    """
    return (
        large.idle_frames < 1 and large.loaded_frames < 1.6 * small.loaded_frames and large.probes < 1.3 * small.probes
    )


def main() -> int:
    rates_by_size = []
    print(f"| nodes | frames a second, idle | with {PUTS_PER_S} puts a second at each node | probes |\n|{' --- |' * 4}")
    for nodes in (10, 50):
        rates_by_size.append(measure(nodes, 1_024))
        print(f"| {nodes} |", *(f"{rate:.1f} |" for rate in rates_by_size[-1]), flush=True)
    return int(not is_flat(*rates_by_size))


if __name__ == "__main__":
    sys.exit(main())
