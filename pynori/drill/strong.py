"""A drill's clients of a strong database, whose common history must be strictly serializable.

The database is created without any setting, and its clients are those of `callers.py`. A second database is
converted back and forth under writes. After each round, the leader is killed and frozen to time the pause of writes.
"""

from __future__ import annotations

import contextlib
import signal
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count, pairwise
from typing import Any

import pynori
from pynori.cluster.model import strong
from pynori.drill.callers import PAUSE_S_MAX, Callers, Libraries
from pynori.drill.nodes import FAILURES, MULTI_MASTER, Nodes
from pynori.drill.strong_clients import DECLARATION
from pynori.drill.workload import TIMEOUT_S, Check, Observation, Round, Workload
from pynori.errors import PynoriError

DATABASE = "strong"
CONVERTED = "converted"
LOAD_IDS_MAX = 1_000


class Strong(Workload):
    _callers: Callers  # of the present round

    def __init__(self, nodes: Nodes, libraries: Libraries) -> None:
        super().__init__(nodes)
        self._libraries = libraries
        nodes.create(DATABASE)
        nodes.create(CONVERTED, MULTI_MASTER)
        nodes.ask(1, "POST", f"/databases/{DATABASE}/admin/catalog", DECLARATION)
        self._notes: list[Observation] = []  # the acknowledged writes to the converted database
        self._conversion_count = 0

    def clients(self, round: Round) -> list[Callable[[], None]]:
        self._callers = Callers(self.nodes, self.nodes.holders, DATABASE, round)
        self._notes = []
        self._conversion_count = 0
        return [
            *self._callers.threads(self._libraries),
            partial(self._store_notes, round),
            partial(self._convert, round),
        ]

    def _open(self) -> pynori.Database:
        return pynori.open([f"{self.nodes.address(node)}/{DATABASE}" for node in self.nodes.holders])

    def _status(self, database: str, node: int = 1) -> Any:
        return self.nodes.ask(node, "GET", f"/admin/databases/consistency?name={database}", None, TIMEOUT_S)

    # ---- the clients

    def _store_notes(self, round: Round) -> None:
        random = round.random_for("strong/notes")
        numbers = count()
        while not round.stop.wait(random.random() * PAUSE_S_MAX):
            id = f"notes/{round.number}-{next(numbers)}"
            node = random.choice(self.nodes.holders)
            begin = time.monotonic()
            with contextlib.suppress(*FAILURES):
                self.nodes.ask(node, "PUT", f"/databases/{CONVERTED}/docs?id={id}", {}, TIMEOUT_S)
                self._notes.append(Observation(id, node, begin, time.monotonic(), None))

    def _convert(self, round: Round) -> None:
        random = round.random_for("strong/operator")
        while not round.stop.wait(random.uniform(1, 4)):
            node = random.choice(self.nodes.members)
            with contextlib.suppress(*FAILURES):
                mode = "eventual" if self._status(CONVERTED, node)["Consistency"] == strong.STRONG else "strong"
                path = f"/admin/databases/consistency?name={CONVERTED}&mode={mode}"
                self.nodes.ask(node, "POST", path, None, TIMEOUT_S)
                self._conversion_count += 1

    # ---- the checks

    def checks(self, round: Round) -> Iterator[Check]:
        nodes = self.nodes
        yield from self._callers.checks()
        yield Check("conversions end", self._conversion_count, nodes.settle(self._unfinished_conversion))
        ids = [note.id for note in self._notes if not round.is_forgotten(note)]
        yield Check("conversions lose no write", len(ids), nodes.settle(partial(self._missing_notes, ids)))

    def wait_for_progress(self, since: float) -> None:
        self._callers.wait_for_progress(since)

    def commit_counts(self) -> Mapping[str, int]:
        return self._callers.commit_counts()

    def _unfinished_conversion(self) -> list[str]:
        status = self._status(CONVERTED)
        return [f"the conversion waits: {status['WaitsFor']}"] if status["IsConverting"] else []

    def _missing_notes(self, ids: list[str]) -> list[str]:
        problems = []
        for node in self.nodes.holders:
            for start in range(0, len(ids), LOAD_IDS_MAX):
                asked = ids[start : start + LOAD_IDS_MAX]
                notes = self.nodes.ask(node, "POST", f"/databases/{CONVERTED}/docs", {"Ids": asked})["Results"]
                problems += [f"node {node} lacks {id}" for id, note in zip(asked, notes, strict=True) if not note]
        return problems

    # ---- failover

    def measure_pauses(self, faults: Sequence[str]) -> Iterator[tuple[str, float]]:
        nodes = self.nodes
        for fault in ("kill", "freeze"):
            if fault in faults and len(nodes.holders) == 3:
                yield from self._measure_failover(fault)
                nodes.require("the nodes recover from a failover", lambda: not nodes.unhealthy())

    def _find_leader(self) -> int:
        """Return the leader, once that is the node which clients prefer."""
        nodes = self.nodes

        def preferred_tag() -> str:
            return str(nodes.ask(1, "GET", f"/admin/databases?name={DATABASE}")["Topology"]["Members"][0])

        nodes.require("the preferred member leads", lambda: self._status(DATABASE)["Leader"] == preferred_tag())
        return {nodes.tag(node): node for node in nodes.holders}[preferred_tag()]

    def _measure_failover(self, fault: str) -> Iterator[tuple[str, float]]:
        """Kill or freeze the leader until each of two clients writes again, and yield their longest pauses."""
        nodes = self.nodes
        leader = self._find_leader()
        follower = next(node for node in nodes.holders if node != leader)
        stop = threading.Event()
        with self._open() as database, ThreadPoolExecutor() as pool:
            writes: dict[str, Callable[[], object]] = {
                "pynori.open": lambda: database.collection("Probes").put({}, id="probes/api"),
                "another node": lambda: nodes.ask(follower, "PUT", f"/databases/{DATABASE}/docs?id=probes/http", {}),
            }
            times: dict[str, list[float]] = {way: [] for way in writes}
            try:
                for way, write in writes.items():
                    pool.submit(_write_until, stop, write, times[way])
                self._wait_for_writes(times)
                with self._without(leader, fault):
                    self._wait_for_writes(times)
            finally:
                stop.set()
        for way, acknowledged in times.items():
            pause_s = max(later - earlier for earlier, later in pairwise(acknowledged))
            yield f"writes through {way} after a {fault} of the leader", pause_s

    def _wait_for_writes(self, times: dict[str, list[float]]) -> None:
        """Wait until each client has begun and finished another write."""
        counts = {way: len(acknowledged) + 2 for way, acknowledged in times.items()}
        self.nodes.require("writes succeed", lambda: all(len(times[way]) >= counts[way] for way in times))

    @contextlib.contextmanager
    def _without(self, node: int, fault: str) -> Iterator[None]:
        if fault == "kill":
            self.nodes.kill(node)
            yield
            self.nodes.start(node)
        else:
            self.nodes.signal([node], signal.SIGSTOP)
            yield
            self.nodes.signal([node], signal.SIGCONT)


def _write_until(stop: threading.Event, write: Callable[[], object], times: list[float]) -> None:
    """Repeat a write, and add the time of each acknowledgement to `times`."""
    while not stop.wait(0.01):
        with contextlib.suppress(PynoriError, *FAILURES):
            write()
            times.append(time.monotonic())
