"""Real nodes of the key-value service under faults while clients work; `ci/soak keys [MINUTES] [--seed N]`.

Each round starts four nodes. While clients put, delete and get over gRPC, nodes are killed, frozen, cut off in one
direction or both and set back to old copies of their files; a clock jumps, if libfaketime is installed; a fifth node
joins and leaves, and snapshots are taken. In the end the history must be linearizable, every shard at its place,
and the files of every node sound.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import shutil
import sys
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from functools import partial
from pathlib import Path

from tests.cluster.process_soak import FAKETIME, faked_time
from tests.kv_service.clients import Clients, Request
from tests.kv_service.history import violations
from tests.kv_service.nodes import KeyValueStage
from tests.kv_service.snapshot_contents import contents_of
from tests.soak_seeds import asked, first_seed, move_on
from tests.walk.stage import Refused

NODES, SPARE, FORGETFUL, UNTIMELY = (1, 2, 3, 4), 5, 2, 3
ROUND_S = 45.0


@contextlib.contextmanager
def working(stage: KeyValueStage, nodes: Collection[int], seed: int, pause_s: float = 0.01) -> Iterator[Clients]:
    """Six clients that call these nodes during the block."""
    chance = random.Random(seed)
    clients = Clients(lambda request: stage.send(chance.choice(list(nodes)), request, 1.5), time.monotonic, chance, 12)
    running = [asyncio.run_coroutine_threadsafe(clients.work(pause_s), stage.loop) for _ in range(6)]
    try:
        yield clients
    finally:
        clients.is_stopping = True
        for each in running:
            each.result()


class Nemesis:
    """One fault after the other. Each method begins one, and mends it."""

    def __init__(self, stage: KeyValueStage, clients: Clients, chance: random.Random) -> None:
        self._stage = stage
        self._clients = clients
        self._chance = chance
        self._copy = stage.directory(FORGETFUL).with_name("copy")
        self._coming: list[Callable[[int], None]] = []

    def strike(self) -> None:
        """Every kind has its turn."""
        if not self._coming:
            self._coming = [self.kill, self.freeze, self.partition, self.one_way, self.rebalance, self.snapshot]
            self._coming += [self.old_copy, self.old_copy, *([self.clock_jump] if FAKETIME else [])]
            self._chance.shuffle(self._coming)
        fault = self._coming.pop()
        self._clients.counts[f"fault: {fault.__name__}"] += 1
        fault(self._chance.choice(NODES))
        time.sleep(self._chance.random())

    def _last(self) -> None:
        time.sleep(0.5 + 2.5 * self._chance.random())

    def kill(self, node: int) -> None:
        victims = {node, self._chance.choice((node, node, *NODES))}
        self._stage.kill(*victims)
        self._last()
        self._stage.start(*victims)

    def freeze(self, node: int) -> None:
        self._stage.freeze(node)
        self._last()
        self._stage.thaw(node)

    def partition(self, node: int) -> None:
        self._stage.isolate(node)
        self._last()
        self._stage.cuts.clear()

    def one_way(self, node: int) -> None:
        is_deaf = self._chance.random() < 0.5
        self._stage.cuts |= {(other, node) if is_deaf else (node, other) for other in self._stage.running}
        self._last()
        self._stage.cuts.clear()

    def clock_jump(self, node: int) -> None:
        set_clock(self._stage, self._chance.choice(("+1y", "-1d", "+90", "+0")))

    def old_copy(self, node: int) -> None:
        """Only one node forgets: two may take with them what a majority had."""
        stage, files = self._stage, self._stage.directory(FORGETFUL)
        stage.kill(FORGETFUL)
        if self._copy.exists():
            shutil.rmtree(files)
            self._copy.rename(files)
        else:
            shutil.copytree(files, self._copy)
        stage.start(FORGETFUL)

    def rebalance(self, node: int) -> None:
        """The spare node joins, or begins to leave. Its shards move during the faults that follow."""
        stage = self._stage
        with contextlib.suppress(Refused, OSError):
            tags = [each["Tag"] for each in stage.shards(node)["Nodes"] if each["Name"] == f"node{SPARE}"]
            if tags:
                stage.ask(node, "DELETE", f"/admin/cluster/node?nodeTag={tags[0]}", timeout_s=0.3)
            elif SPARE not in stage.running or stage.tag(SPARE) == "?":
                stage.kill(*{SPARE}.intersection(stage.running))
                stage.start(SPARE)

    def snapshot(self, node: int) -> None:
        stage, begin = self._stage, time.monotonic()
        body = {"LocalSettings": {"FolderPath": str(stage.backups)}}
        with contextlib.suppress(Refused):
            path = f"/operations/state?id={stage.ask(node, 'POST', '/admin/shards/snapshot', body)['OperationId']}"
            while (state := stage.ask(node, "GET", path))["Status"] == "InProgress":
                time.sleep(0.05)
            if state["Status"] == "Completed":
                self._clients.note_snapshot(begin, contents_of(Path(state["Result"]["File"])))


def set_clock(stage: KeyValueStage, offset: str) -> None:
    """Of one node, which must be started after the first call."""
    file = stage.backups.with_name("clock")
    file.with_suffix(".new").write_text(offset)
    file.with_suffix(".new").rename(file)
    stage.environments[UNTIMELY] = faked_time(file)


def perform(seed: int, seconds: float = ROUND_S) -> tuple[list[str], Counter[str]]:
    """One round; what is wrong, and what was done."""
    stage = KeyValueStage(f"keys-{seed}", quiet=True, has_relays=True)
    stage.words[0] = ("--total-shards", "16", "--rebalance-shards-per-second", "2")
    if FAKETIME is not None:
        set_clock(stage, "+0")
    try:
        stage.form(*NODES)
        with working(stage, NODES, seed) as clients:
            nemesis, until = Nemesis(stage, clients, random.Random(seed)), time.monotonic() + seconds
            while time.monotonic() < until:
                nemesis.strike()
        if FAKETIME is not None:
            set_clock(stage, "+0")
        for node in NODES:
            stage.wait(f"node {node} is healthy", lambda node=node: stage.health(node)["status"] == "healthy", 60)
        stage.wait("every shard is at its place", lambda: not stage.shards(1)["ShardsToMove"], 60)
        for node in NODES:
            send = partial(stage.send, node, timeout_s=20)
            replies = [stage.run(clients.perform(Request("get", key), send)) for key in clients.keys]
            stage.see(f"node {node} serves every key", True, all(replies))
        stage.see("what is not linearizable", [], violations(clients.history))
    finally:
        stage.end()
    return stage.failures, clients.counts


def main() -> int:
    given = asked(__doc__)
    until, failed, counts = time.monotonic() + given.minutes * 60, 0, Counter[str]()
    first = seed = first_seed("keys") if given.seed is None else given.seed
    while seed == first or (given.seed is None and time.monotonic() < until):
        wrong, done = perform(seed)
        print(f"seed {seed}: {done.total()} events, {len(wrong)} wrong", *(each[:900] for each in wrong), sep="\n    ")
        seed, failed, counts = seed + 1, failed + bool(wrong), counts + done
    move_on("keys", first, seed)
    print(f"seeds {first} to {seed - 1}, {failed} failed:", ", ".join(f"{n} {k}" for k, n in sorted(counts.items())))
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
