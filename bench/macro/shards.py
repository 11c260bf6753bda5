"""The shards of the key-value service without gRPC: three processes with real files and sockets.

    python bench/macro/shards.py [--seconds 5] [--callers 64] [--shards 1024] [--only puts,gets]

The callers run inside the nodes, a third in each, with random keys over all shards, so two thirds of the calls are
forwarded. CPU time is that of all three processes together, with their threads. `key_value.py` measures the whole
service beside etcd.
"""

import argparse
import asyncio
import multiprocessing
import os
import random
import resource
import statistics
import tempfile
import time
from collections.abc import Callable
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

import uvloop

from pynori.runtime.net.channel import Channel
from pynori.runtime.rand import SystemRand
from pynori.shards.disk import LsmDisk
from pynori.shards.host import Host
from pynori.shards.types import Placement

NODES = (1, 2, 3)
KEYS = 100_000
VALUE = random.Random(0).randbytes(50) * 2


class Node:
    """One process. The kind of its frames is its id."""

    def __init__(self, node_id: int, folder: Path, shards: int) -> None:
        self.id, self.loop = node_id, asyncio.get_running_loop()
        self.channels: dict[int, Channel] = {}
        replicas = [tuple(NODES[(shard + each) % 3] for each in range(3)) for shard in range(shards)]
        self.disk = LsmDisk.open(folder / str(node_id))
        placement = Placement(replicas, replicas, frozenset(NODES))
        self.host = Host(node_id, placement, self.disk, self, self.loop, SystemRand(), lambda: int(time.time() * 1e3))

    def send(self, node_id: int, frame: bytes) -> None:
        if (channel := self.channels.get(node_id)) is not None:
            channel.send_packed(self.id, 0, frame)

    async def listen(self) -> int:
        server = await self.loop.create_server(lambda: Channel(self.host.receive, lambda reason: None), "127.0.0.1", 0)
        return int(server.sockets[0].getsockname()[1])

    async def connect(self, ports: dict[int, int]) -> None:
        for other in ports.keys() - {self.id}:
            channel = Channel(lambda kind, frame: None, lambda reason, other=other: self.host.link_lost(other))
            await self.loop.create_connection(lambda channel=channel: channel, "127.0.0.1", ports[other])
            self.channels[other] = channel
            self.host.link_made(other)

    async def load(self, kind: str, callers: int, seconds: float) -> dict[str, Any]:
        """Each caller makes its next call when it has the result of the last."""
        keys, durations, errors, pick = self.host.keys, [], [], random.Random(self.id).getrandbits
        calls: dict[str, Callable[[Any], None]] = {
            "puts": lambda done: keys.put(b"key-%d" % (pick(30) % KEYS), VALUE, done),
            "puts of one key": lambda done: keys.put(b"hot", VALUE, done),
            "idempotent puts": lambda done: keys.put(
                b"key-%d" % (pick(30) % KEYS), VALUE, done, 0, 0, None, b"%x" % pick(100)
            ),
            "gets": lambda done: keys.get(b"key-%d" % (pick(30) % KEYS), done),
            "scans": lambda done: keys.scan(b"key-%d" % (1 + pick(3)), done),
        }
        call, clock = calls[kind], time.perf_counter

        async def caller() -> None:
            ended, began = self.loop.create_future(), clock()

            def done(outcome: object) -> None:
                nonlocal began
                now = clock()
                durations.append(now - began)
                began = now
                if isinstance(outcome, Exception):
                    errors.append(outcome)
                call(done) if now < end else ended.set_result(None)

            call(done)
            await ended

        before, cpu_s, end = self.host.counters(), time.process_time(), clock() + seconds
        await asyncio.gather(asyncio.sleep(seconds), *(caller() for _ in range(callers)))
        counters = {name: value - before[name] for name, value in self.host.counters().items()}
        return {"cpu_s": time.process_time() - cpu_s, "durations": durations, "errors": repr(errors[:1]), **counters}

    async def memory(self) -> float:
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024


def serve(node_id: int, folder: Path, shards: int, pipe: Connection) -> None:
    async def run() -> None:
        node, orders = Node(node_id, folder, shards), asyncio.Queue[tuple[Any, ...]]()
        node.loop.add_reader(pipe.fileno(), lambda: orders.put_nowait(pipe.recv()))
        os.set_blocking(pipe.fileno(), True)
        while True:
            name, *arguments = await orders.get()
            pipe.send(await getattr(node, name)(*arguments))

    uvloop.run(run())


class Cluster:
    def __init__(self, folder: Path, shards: int) -> None:
        context = multiprocessing.get_context("spawn")
        self.pipes: dict[int, Connection] = {}
        self.processes = {}
        for node_id in NODES:
            self.pipes[node_id], theirs = context.Pipe()
            self.processes[node_id] = context.Process(target=serve, args=(node_id, folder, shards, theirs), daemon=True)
            self.processes[node_id].start()
        self.ask("connect", dict(zip(NODES, self.ask("listen"), strict=True)))

    def ask(self, *order: object) -> list[Any]:
        for pipe in self.pipes.values():
            pipe.send(order)
        return [pipe.recv() for pipe in self.pipes.values()]

    def kill(self, node_id: int) -> None:
        self.processes[node_id].kill()
        self.processes[node_id].join()
        del self.pipes[node_id]

    def load(self, title: str, kind: str, callers: int, seconds: float) -> None:
        for position, pipe in enumerate(self.pipes.values()):
            pipe.send(("load", kind, len(range(position, callers, len(self.pipes))), seconds))
        reports = [pipe.recv() for pipe in self.pipes.values()]
        durations = sorted(each for report in reports for each in report["durations"])
        cpu_s, count = sum(each["cpu_s"] for each in reports), len(durations)
        if not count:
            print(f"{title:24} {100 * cpu_s / seconds / len(reports):.2f} % of a core on each node")
            return
        frames, rounds = (sum(each[name] for each in reports) / count for name in ("frames_sent", "rounds"))
        print(
            f"{title:24} {count / seconds:8,.0f}/s {cpu_s / count * 1e6:8.1f} us CPU   median"
            f" {statistics.median(durations) * 1e3:.2f} ms, p99 {durations[count * 99 // 100] * 1e3:.1f} ms, longest"
            f" {durations[-1] * 1e3:.0f} ms   {frames:.2f} frames, {rounds:.2f} syncs",
            *{each["errors"] for each in reports} - {"[]"}, flush=True,
        )  # fmt: skip


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=5)
    parser.add_argument("--callers", type=int, default=64)
    parser.add_argument("--shards", type=int, default=1024)
    parser.add_argument("--only", default="", help="titles of rows, separated by commas")
    given = parser.parse_args()
    rows = [(kind, kind, given.callers) for kind in ("puts", "gets", "idempotent puts", "puts of one key")]
    rows += [("one put", "puts", 1), ("one get", "gets", 1), ("pages of a scan", "scans", 1), ("idle", "gets", 0)]
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(Path(folder), given.shards)
        cluster.load("first puts", "puts", given.callers, 2)
        for title, kind, callers in rows:
            if not given.only or title in given.only.split(","):
                cluster.load(title, kind, callers, given.seconds)
        if not given.only or "failures" in given.only:
            for node_id in NODES:
                cluster.kill(node_id)
            began = time.perf_counter()
            cluster = Cluster(Path(folder), given.shards)
            print(f"{'start after a kill':24} {time.perf_counter() - began:.2f} s, {max(cluster.ask('memory')):.0f} MB")
            cluster.load("puts after the start", "puts", given.callers, 2)
            cluster.kill(3)
            cluster.load("puts after a kill", "puts", given.callers, 2)
        for node_id in list(cluster.pipes):
            cluster.kill(node_id)


if __name__ == "__main__":
    main()
