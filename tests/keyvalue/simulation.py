"""A cluster of hosts in one thread, on simulated time, with a network and disks that a seed drives."""

import heapq
import random
from collections.abc import Callable
from itertools import count

from pynori.keyvalue.host import Host
from pynori.keyvalue.memory_disk import MemoryDisk
from pynori.keyvalue.types import HostOptions, Placement
from pynori.runtime.system.rand import SeededRand


class Timer:
    is_cancelled = False

    def cancel(self) -> None:
        self.is_cancelled = True


class Process:
    """One run of a node: its event loop and its end of the network."""

    def __init__(self, simulation: Simulation, node_id: int) -> None:
        self.simulation, self.node_id = simulation, node_id
        self.offset = simulation.random.uniform(0, 1e6)
        self.is_dead = False
        self.held: list[tuple[Timer, Callable[[], object]]] | None = None  # while it is frozen

    def time(self) -> float:
        return self.simulation.now + self.offset

    def call_soon(self, callback: Callable[[], object]) -> Timer:
        return self.call_later(0, callback)

    def call_later(self, delay_s: float, callback: Callable[[], object]) -> Timer:
        timer = Timer()
        self.simulation.later(delay_s, lambda: self.run(timer, callback))
        return timer

    def run(self, timer: Timer, callback: Callable[[], object]) -> None:
        if self.held is not None:
            self.held.append((timer, callback))
        elif not self.is_dead and not timer.is_cancelled:
            callback()

    def send(self, node_id: int, frame: bytes) -> None:
        self.simulation.carry(self.node_id, node_id, frame)


def spread(nodes: list[int], shards: int, factor: int) -> list[tuple[int, ...]]:
    size = min(factor, len(nodes))
    return [tuple(nodes[(shard + each) % len(nodes)] for each in range(size)) for shard in range(shards)]


class Simulation:
    """Nodes are numbered from 1. Set `cut`, `loss`, `disorder` and `wall_offsets_ms` at any time."""

    def __init__(self, seed: int, nodes: int = 3, shards: int = 8, factor: int = 3, options=None, machine=None) -> None:
        self.random, self.options, self.machine = random.Random(seed), options or HostOptions(), machine
        self.now = 0.0
        self.cut: set[tuple[int, int]] = set()  # (from, to)
        self.loss = 0.0  # the share of frames that are lost
        self.disorder = 0.0  # the share of frames that come a second time, later
        self.latency_s, self.sync_s = (0.0002, 0.001), (0.0005, 0.003)
        self.wall_offsets_ms: dict[int, int | None] = {}  # None: the node doubts its clock
        self.clocks_compared_at = 0.0  # until then no node knows whether to trust its clock
        self.frames: dict[int, int] = {}  # sent, by node
        self.hosts: dict[int, Host] = {}
        self.disks: dict[int, MemoryDisk] = {}
        self.processes: dict[int, Process] = {}
        self._events: list[tuple[float, int, Callable[[], object]]] = []
        self._numbers = count()
        self._arrivals: dict[tuple[int, int], float] = {}
        ids = list(range(1, nodes + 1))
        founders = spread(ids, shards, factor)
        self.placement = Placement(founders, founders, frozenset(ids))
        for node_id in ids:
            self.start(node_id)

    def later(self, delay_s: float, callback: Callable[[], object]) -> None:
        heapq.heappush(self._events, (self.now + delay_s, next(self._numbers), callback))

    def run(self, seconds: float, until: Callable[[], object] = lambda: False) -> bool:
        """Returns whether `until` has come true."""
        end = self.now + seconds
        while self._events and self._events[0][0] <= end:
            if until():
                return True
            self.now, _, callback = heapq.heappop(self._events)
            callback()
        self.now = self.now if until() else end
        return bool(until())

    def call(self, method: Callable[..., object], *arguments, **options):
        """The outcome of a call whose callback follows these arguments."""
        outcomes = []
        method(*arguments, outcomes.append, **options)
        assert self.run(70, lambda: outcomes)
        return outcomes[0]

    def carry(self, source: int, target: int, frame: bytes) -> None:
        self.frames[source] = self.frames.get(source, 0) + 1
        if (source, target) in self.cut or self.random.random() < self.loss:
            return
        at = max(self.now + self.random.uniform(*self.latency_s), self._arrivals.get((source, target), 0) + 1e-9)
        self._arrivals[source, target] = at
        self.later(at - self.now, lambda: self._arrive(source, target, frame))
        if self.random.random() < self.disorder:
            self.later(self.random.uniform(0, 2), lambda: self._arrive(source, target, frame))

    def _arrive(self, source: int, target: int, frame: bytes) -> None:
        if (host := self.hosts.get(target)) is not None:
            self.processes[target].run(Timer(), lambda: host.receive(source, frame))

    def wall_ms(self, node_id: int) -> int | None:
        if self.now < self.clocks_compared_at:
            return None
        offset = self.wall_offsets_ms.get(node_id, 0)
        return 0 if offset is None else 1_800_000_000_000 + int(self.now * 1_000) + offset

    def start(self, node_id: int, disk: MemoryDisk | None = None) -> Host:
        """Start a node on its disk, on another one, or on a new one if it has none."""
        process = self.processes[node_id] = Process(self, node_id)
        disk = disk or self.disks.get(node_id) or MemoryDisk(process, lambda: self.random.uniform(*self.sync_s))
        disk.loop, self.disks[node_id] = process, disk
        host = self.hosts[node_id] = Host(
            node_id, self.placement, disk, process, process, SeededRand(self.random.getrandbits(64)),
            lambda: self.wall_ms(node_id), self.options, self.machine and self.machine(),
        )  # fmt: skip
        return host

    def kill(self, node_id: int, is_noticed: bool = True) -> None:
        """is_noticed: its connections are closed, as after the end of a process and not of a machine."""
        self.assert_invariants()
        self.processes[node_id].is_dead, self.processes[node_id].held = True, None
        del self.hosts[node_id]
        self.disks[node_id] = self.disks[node_id].crash(self.random.choice((0, 0, 1, 2, 1_000)))
        for other, host in self.hosts.items() if is_noticed else ():
            self.processes[other].call_later(0.001, lambda host=host: host.link_lost(node_id))

    def assert_invariants(self) -> None:
        """Fail if a running host has halted a shard for a broken rule of Raft, which a restart would hide."""
        failures = [failure for host in self.hosts.values() for failure in host.summary().failures.values()]
        assert not [failure for failure in failures if "has broken the rule" in failure]

    def freeze(self, node_id: int) -> None:
        if self.processes[node_id].held is None:
            self.processes[node_id].held = []

    def thaw(self, node_id: int) -> None:
        process = self.processes[node_id]
        held, process.held = process.held or [], None
        for timer, callback in held:
            self.later(0, lambda timer=timer, callback=callback: process.run(timer, callback))

    def place(self, replicas: list[tuple[int, ...]], nodes: frozenset[int] | None = None) -> None:
        """Nodes that are new must be started afterwards."""
        nodes = self.placement.nodes.union(*replicas) if nodes is None else nodes
        self.placement = Placement(self.placement.founders, replicas, nodes)
        for node_id, host in self.hosts.items():
            self.processes[node_id].call_soon(lambda host=host: host.place(self.placement))

    def leader(self, shard: int) -> int:
        """The node that leads in the highest term; 0: none."""
        groups = {node_id: host.engine.groups[shard] for node_id, host in self.hosts.items()}
        leading = [(group.term, node_id) for node_id, group in groups.items() if group and group.is_leader]
        return max(leading, default=(0, 0))[1]
