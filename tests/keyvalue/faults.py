"""Hosts under random faults, with a state machine that counts its commands and checks each against all other replicas.

`python -m tests.keyvalue.faults FIRST END` runs more seeds than the tests do.
"""

import sys
from itertools import count

from pynori_core.keyvalue import COMMAND, GROW, READ

from pynori.errors import OutcomeNotKnown, PynoriError
from pynori.keyvalue.node import ENTRY
from pynori.keyvalue.types import HostOptions
from tests.keyvalue.simulation import Simulation

SHARDS = 4
FAULTS = ("kill", "freeze", "cut", "loss", "move", "full", "old copy", "transfer")
SICK_DISKS = ("low", "hang")


class Counter:
    """Each command gets the next number of its shard. `run` holds what all replicas must agree on."""

    def __init__(self, run: Run) -> None:
        self.run, self.due = run, {}

    def attach(self, engine, disk, loop) -> None:
        self.engine, self.disk = engine, disk

    def apply(self, group, index, entry):
        assert self.run.entries.setdefault((group.shard, index), entry) == entry, "replicas apply different entries"
        if entry[ENTRY.size - 1] != COMMAND:
            return None
        number = int(self.query(group, b"", 0, True)) + 1
        assert self.run.numbers.setdefault(entry[ENTRY.size :], number) == number, "a command is applied twice"
        self.disk.batch.put(group.store, b"n", b"%d" % number)
        return b"%d" % number

    def query(self, group, query, now, is_stale):
        self.engine.settle()
        return self.disk.get(group.store, b"n") or b"0"

    def sweep(self, is_closing) -> None:
        pass


class Run:
    def __init__(self, seed: int, faults=FAULTS, nodes: int | None = None) -> None:
        self.entries: dict[tuple[int, int], bytes] = {}
        self.numbers: dict[bytes, int] = {}
        self.nodes, self.factor = nodes or (3, 4, 5, 6)[seed % 4], 5 if seed % 8 == 7 else 3
        options = HostOptions(log_size_bytes=(4_000, 40_000, 2**28)[seed % 3], log_entries_min=16)
        self.cluster = Simulation(seed, self.nodes, SHARDS, self.factor, options, lambda: Counter(self))
        self.random, self.faults = self.cluster.random, faults
        self.highest = [0] * SHARDS  # number that a caller has seen
        self.refused: list[bytes] = []
        self.errors: list[PynoriError] = []
        self.wrong: list[str] = []
        self.successes = 0
        self.is_calling = True
        self.copies: dict[int, object] = {}
        self._names = count()

    def call(self) -> None:
        """One call from any node, and the next one later."""
        if not self.is_calling:
            return
        self.cluster.later(self.random.expovariate(60) if self.random.random() < 0.99 else 2, self.call)
        node_id, shard = self.random.randint(1, self.nodes), self.random.randrange(SHARDS)
        if (host := self.cluster.hosts.get(node_id)) is None:
            return
        kind, name, least = self.random.choice((GROW, READ)), b"%d" % next(self._names), self.highest[shard]

        def done(outcome) -> None:
            if isinstance(outcome, PynoriError):
                self.errors.append(outcome)
                self.refused += [] if isinstance(outcome, OutcomeNotKnown) else [name]
                return
            self.successes += 1
            self.highest[shard] = max(self.highest[shard], outcome)
            if outcome < least + (kind == GROW) or (kind == GROW and self.numbers[name] != outcome):
                self.wrong.append(f"call {name} of shard {shard} got {outcome} after {least}")

        self.cluster.processes[node_id].call_soon(lambda: host.engine.submit(shard, kind, name, done, int, 10))

    def disturb(self, fault: str) -> None:
        cluster, random = self.cluster, self.random
        node_id, duration_s = random.randint(1, self.nodes), random.choice((0.01, 0.3, 1, 3))
        host = cluster.hosts.get(node_id)
        if fault in ("kill", "old copy") and host is not None:
            copy, self.copies[node_id] = self.copies.get(node_id), cluster.disks[node_id].crash()
            cluster.kill(node_id, is_noticed=random.random() < 0.5)
            cluster.later(duration_s, lambda: self.start(node_id, copy if fault == "old copy" else None))
        elif fault == "freeze" and host is not None:
            cluster.freeze(node_id)
            cluster.later(duration_s, lambda: cluster.thaw(node_id))
        elif fault == "cut":
            others = random.sample(range(1, self.nodes + 1), random.randint(1, self.nodes))
            ways = random.choice(((1,), (-1,), (1, -1)))
            links = {(node_id, other)[::way] for other in others for way in ways}
            cluster.cut |= links
            cluster.later(duration_s, lambda: cluster.cut.difference_update(links))
        elif fault == "loss":
            cluster.loss, cluster.disorder = random.choice((0, 0.02, 0.2)), random.choice((0, 0.1))
        elif fault == "move":
            cluster.place([tuple(random.sample(range(1, self.nodes + 1), self.factor)) for _ in range(SHARDS)])
        elif fault == "full":
            disk = cluster.disks[node_id]
            disk.is_full = host is not None
            cluster.later(duration_s, lambda: setattr(disk, "is_full", False))
        elif fault == "low" and host is not None:
            process = cluster.processes[node_id]
            process.call_soon(lambda: host.refuse_writes("only 5 MB are free"))
            process.call_later(duration_s, lambda: host.refuse_writes(""))
        elif fault == "hang" and host is not None:
            disk = cluster.disks[node_id]
            disk.is_hanging = True
            cluster.later(4 * duration_s, lambda: setattr(disk, "is_hanging", False))
        elif fault == "transfer" and host is not None:
            shard = random.randrange(SHARDS)
            target = random.choice(cluster.placement.replicas[shard])
            cluster.processes[node_id].call_soon(lambda: host.transfer(shard, target, lambda outcome: None, 1_000))

    def start(self, node_id: int, copy) -> None:
        """Only one node is rolled back at a time: with more, a majority can lose a write."""
        if copy is None or self.is_any_in_doubt():
            self.cluster.start(node_id)
            return
        self.cluster.start(node_id, copy).guard_until_caught_up()
        self.cluster.disks[node_id].write()
        self.cluster.disks[node_id].make_durable()

    def is_any_in_doubt(self) -> bool:
        return any(b"doubt" in disk.crash().stores.get(0, {}) for disk in self.cluster.disks.values())

    def go(self, seconds: float = 12) -> Run:
        """Call and disturb; then everything must heal, agree, and fall silent."""
        cluster = self.cluster
        self.call()
        while cluster.now < seconds:
            cluster.run(self.random.expovariate(1.5))
            self.disturb(self.random.choice(self.faults))
        cluster.loss = cluster.disorder = 0
        cluster.run(4)
        self.is_calling = False
        cluster.run(40)
        cluster.assert_invariants()
        assert not self.wrong, self.wrong
        assert not self.numbers.keys() & set(self.refused), "a refused write was applied"
        for shard, wanted in enumerate(cluster.placement.replicas):
            number = cluster.call(self._read, self.random.randint(1, self.nodes), shard)
            assert isinstance(number, int) and number >= self.highest[shard], (shard, number)
            cluster.run(1)
            statuses = {
                node_id: each
                for node_id, host in cluster.hosts.items()
                for each in host.status()
                if each.shard == shard
            }
            assert statuses.keys() == set(wanted), (shard, wanted, statuses)
            assert len({(each.applied, each.voters, each.learners) for each in statuses.values()}) == 1, statuses
            assert not any(each.is_in_doubt for each in statuses.values()), statuses
        cluster.run(6)
        frames = dict(cluster.frames)
        cluster.run(5)
        assert cluster.frames == frames, "idle nodes send frames"
        return self

    def _read(self, node_id: int, shard: int, done) -> None:
        self.cluster.hosts[node_id].engine.submit(shard, READ, b"?", done, int, 5)


if __name__ == "__main__":
    for each in range(int(sys.argv[1]), int(sys.argv[2])):
        try:
            Run(each, FAULTS + SICK_DISKS * (each % 2)).go()
        except Exception as error:
            print(f"seed {each}: {error!r}"[:600])
            if int(sys.argv[2]) == int(sys.argv[1]) + 1:
                raise
