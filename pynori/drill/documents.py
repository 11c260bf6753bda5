"""A drill's clients that write documents and compare-exchange values at random nodes, and check that none is lost."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from pynori_core.documents import compare_vectors

from pynori.client.http import RequestFailed
from pynori.drill.exchange_history import NEVER, Operation, violations
from pynori.drill.nodes import FAILURES, MULTI_MASTER, Nodes
from pynori.drill.stories import DATABASE, Stories
from pynori.drill.workload import TIMEOUT_S, Check, Observation, Round, Workload

CLIENTS, KEYS, IDS = 4, 4, 12
PATH = f"/databases/{DATABASE}"


class Documents(Workload):
    def __init__(self, nodes: Nodes) -> None:
        super().__init__(nodes)
        self._clients: list[_Client] = []
        self._stories: Stories | None = None
        nodes.create(DATABASE, MULTI_MASTER)
        nodes.ask(1, "POST", f"{PATH}/admin/expiration/config", {"DeleteFrequencyInSec": 1})

    def clients(self, round: Round) -> list[Callable[[], None]]:
        self._clients = [_Client(number, self.nodes, round) for number in range(CLIENTS)]
        self._stories = Stories(self.nodes, round)
        return [self._stories.run, *(client.run for client in self._clients)]

    def checks(self, round: Round) -> Iterator[Check]:
        history = [operation for client in self._clients for operation in client.history]
        yield Check("compare-exchange operations are linearizable", len(history), violations(history))
        unequal = self.nodes.settle(partial(self._unequal, round))
        yield Check("replicas are equal, item by item", len(self.nodes.holders), unequal)
        writes = [write for client in self._clients for write in client.writes if not round.is_forgotten(write)]
        versions = self._versions(1, round)
        # A document without a version was deleted. That loses no write: a deletion that had not seen the write would
        # have caused a conflict.
        lost = [
            f"{write} is in none of {covering}"
            for write in writes
            if (covering := [vector for vector, _ in versions[write.id]])
            and not any(compare_vectors(vector, write.value) in ("newer", "equal") for vector in covering)
        ]
        yield Check("no acknowledged write is lost", len(writes), lost)
        assert self._stories is not None
        yield from self._stories.checks()

    def _unequal(self, round: Round) -> list[str]:
        """Return the differences between the replicas; the list is empty if they are equal."""
        states = [self._versions(node, round) for node in self.nodes.holders]
        if any(state != states[0] for state in states):
            return [f"the instances differ: {states}"]
        verification = self.nodes.ask(1, "POST", f"/admin/databases/verify?name={DATABASE}", timeout_s=120)
        return [str(difference) for difference in (*verification["Differences"], *verification["NotCompared"].items())]

    def _versions(self, node: int, round: Round) -> dict[str, list[tuple[str, Any]]]:
        """Return, by id, the change vector and value of each version that a node has. A conflict has several."""
        versions: dict[str, list[tuple[str, Any]]] = {}
        for id in (f"docs/{round.number}/{number}" for number in range(IDS)):
            try:
                (document,) = self.nodes.ask(node, "GET", f"{PATH}/docs?id={id}")["Results"]
                versions[id] = [(document["@metadata"]["@change-vector"], document["n"])]
            except RequestFailed as failure:
                if failure.status not in (404, 409):
                    raise
                conflicts = self.nodes.ask(node, "GET", f"{PATH}/replication/conflicts?docId={id}")["Results"]
                versions[id] = sorted(
                    (conflict["ChangeVector"], (conflict["Doc"] or {}).get("n")) for conflict in conflicts
                )
        return versions


class _Client:
    """A client that sends one random request at a time, and records the outcomes."""

    def __init__(self, number: int, nodes: Nodes, round: Round) -> None:
        self.history: list[Operation] = []
        self.writes: list[Observation] = []  # the acknowledged puts; each value is a change vector
        self._number = number
        self._round = round
        self._random = round.random_for(f"documents/{number}")
        self._holders = nodes.holders
        self._ask = partial(nodes.ask, timeout_s=TIMEOUT_S)
        self._known: dict[str, int] = {}  # index by key, as this client saw it last
        self._written = 0

    def run(self) -> None:
        while not self._round.stop.wait(self._random.random() * 0.03):
            self._written += 1
            act = self._random.choice((self._read, self._write, self._write, self._document))
            with contextlib.suppress(*FAILURES):
                act(self._random.choice(self._holders), f"{self._number}/{self._written}")

    def _key(self) -> str:
        return f"k{self._round.number}/{self._random.randrange(KEYS)}"

    def _read(self, node: int, unused: str) -> None:
        key, begin = self._key(), time.monotonic()
        try:
            results = self._ask(node, "GET", f"{PATH}/cmpxchg?key={key}")["Results"]
        except RequestFailed as failure:
            if failure.status != 404:
                raise
            results = []
        index = self._known[key] = results[0]["Index"] if results and results[0] else 0
        value = results[0]["Value"]["Object"] if index else None
        self.history.append(Operation(self._number, "read", key, begin, time.monotonic(), value, index=index))

    def _write(self, node: int, value: str) -> None:
        """Try a compare-exchange from the index that this client saw last, and record the outcome."""
        key, begin = self._key(), time.monotonic()
        expected = self._known.pop(key, 0)
        try:
            result = self._ask(node, "PUT", f"{PATH}/cmpxchg?key={key}&index={expected}", {"Object": value})
        except FAILURES as failure:
            had_no_effect = isinstance(failure, RequestFailed) and failure.status == 503  # A 503 promises that.
            if not had_no_effect:
                self.history.append(Operation(self._number, "write", key, begin, NEVER, value, expected))
            return
        self._known[key] = index = result["Index"]
        self.history.append(
            Operation(self._number, "write", key, begin, time.monotonic(), value, expected, index, result["Successful"])
        )

    def _document(self, node: int, value: str) -> None:
        id, begin = f"docs/{self._round.number}/{self._random.randrange(IDS)}", time.monotonic()
        if self._random.random() < 0.1:
            self._ask(node, "DELETE", f"{PATH}/docs?id={id}")
        else:
            vector = self._ask(node, "PUT", f"{PATH}/docs?id={id}", {"n": value})["ChangeVector"]
            self.writes.append(Observation(id, node, begin, time.monotonic(), vector))
