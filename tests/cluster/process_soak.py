"""Real nodes under kills, freezes, cuts, old copies and wrong clocks; `ci/soak cluster [MINUTES]`.

Each round starts five nodes with a group of three instances, lets clients write documents and change compare-exchange
values at random nodes, and lets a nemesis do its worst for a while. Then everything is healed and started, and when it
is quiet: the history of the values must be linearizable, all instances must hold equal versions, and every write of a
document that was acknowledged must be covered by a version that is there. `process_stories` adds
races, leases and connection resets. All nodes must be healthy again. Wrong clocks need libfaketime.
"""

from __future__ import annotations

import argparse
import random
import shutil
import sys
import threading
import time
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from pynori_core.documents import compare_vectors

from tests.cluster.history import NEVER, Operation, violations
from tests.cluster.process_stories import DB, HOLDERS, TIMEOUT_S, Stories, Told
from tests.soak_seeds import first_seed, move_on
from tests.walk.network import Network, why_not
from tests.walk.stage import Refused, Stage

NODES = (1, 2, 3, 4, 5)
CLIENTS = 6
KEYS = 4
IDS = 12
FAKETIME = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)


def faked_time(file: Path) -> dict[str, str]:
    """The environment of a process whose time of day is off by what a file says."""
    return {
        "LD_PRELOAD": str(FAKETIME), "FAKETIME_TIMESTAMP_FILE": str(file), "FAKETIME_CACHE_DURATION": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1", "NO_FAKE_STAT": "1", "FAKETIME_FORCE_MONOTONIC_FIX": "0",
    }  # fmt: skip


@dataclass
class Round:
    """What the clients of one round have done."""

    history: list[Operation] = field(default_factory=list)
    writes: list[Told] = field(default_factory=list)  # that were acknowledged, with their change vectors
    forgotten: list[tuple[int, float, float]] = field(default_factory=list)  # a node was set back to a time, at a time
    counts: Counter[str] = field(default_factory=Counter)
    faulty: list[tuple[float, float]] = field(default_factory=list)  # begin and end of faults
    stop: threading.Event = field(default_factory=threading.Event)

    def is_forgotten(self, node: int, begin: float, end: float) -> bool:
        """Whether the disk that had a write of that time may have been set back before another one had it."""
        return any(node == whose and since <= end and begin <= until for whose, since, until in self.forgotten)


class Client(threading.Thread):
    """Changes values and documents at nodes chosen by chance, one call after the other."""

    def __init__(self, number: int, seed: int, stage: Stage, work: Round) -> None:
        super().__init__(name=f"client {number}")
        self._number = number
        self._chance = random.Random(seed * 1_000 + number)
        self._stage = stage
        self._work = work
        self._known: dict[str, int] = {}  # index by key, as this client saw it last
        self._written = 0

    def run(self) -> None:
        while not self._work.stop.is_set():
            act = self._chance.choice((self._read, self._write, self._write, self._document))
            act()
            time.sleep(self._chance.random() * 0.01)

    def _ask(self, node: int, method: str, path: str, body: Any = None) -> Any:
        return self._stage.ask(node, method, path, body, timeout_s=TIMEOUT_S)

    def _read(self) -> None:
        key, node, begin = f"k{self._chance.randrange(KEYS)}", self._chance.choice(HOLDERS), time.monotonic()
        try:
            found = self._ask(node, "GET", f"/databases/{DB}/cmpxchg?key={key}")["Results"]
        except (Refused, OSError, ValueError):
            self._work.counts["read failed"] += 1
            return
        index = found[0]["Index"] if found and found[0] else 0
        value = found[0]["Value"]["Object"] if index else None
        self._known[key] = index
        self._note(Operation(self._number, "read", key, begin, time.monotonic(), value, index=index))

    def _write(self) -> None:
        key, node, begin = f"k{self._chance.randrange(KEYS)}", self._chance.choice(HOLDERS), time.monotonic()
        expected = self._known.get(key, 0)
        self._written += 1
        value = f"{self._number}/{self._written}"
        try:
            answer = self._ask(node, "PUT", f"/databases/{DB}/cmpxchg?key={key}&index={expected}", {"Object": value})
        except Refused as refused:
            if refused.status == 503:
                self._work.counts["write refused"] += 1
                return  # nothing of it shows up later
            answer = None
        except (OSError, ValueError):
            answer = None
        if answer is None:
            self._note(Operation(self._number, "write", key, begin, NEVER, value, expected))
            self._known.pop(key, None)
            return
        self._known[key] = answer["Index"]
        self._note(Operation(self._number, "write", key, begin, time.monotonic(), value, expected, answer["Index"],
                             answer["Successful"]))  # fmt: skip

    def _document(self) -> None:
        id, node = f"docs/{self._chance.randrange(IDS)}", self._chance.choice(HOLDERS)
        self._written += 1
        begin = time.monotonic()
        try:
            if self._chance.random() < 0.1:
                self._ask(node, "DELETE", f"/databases/{DB}/docs?id={id}")
                return
            stored = self._ask(node, "PUT", f"/databases/{DB}/docs?id={id}", {"n": f"{self._number}/{self._written}"})
        except (Refused, OSError, ValueError):
            self._work.counts["document failed"] += 1
            return
        self._work.writes.append(Told(id, node, begin, time.monotonic(), stored["ChangeVector"]))

    def _note(self, operation: Operation) -> None:
        self._work.history.append(operation)


class Nemesis:
    """Strikes with one fault after the other, and mends each."""

    def __init__(self, stage: Stage, chance: random.Random, work: Round) -> None:
        self._stage = stage
        self._chance = chance
        self._work = work
        self._forgetful = chance.choice(HOLDERS)  # two nodes that forget may take with them what a majority had
        self._untimely = chance.choice(HOLDERS)
        self._clock = stage.directory(self._untimely).with_name("clock")
        self._kinds = {"kill": self._kill, "freeze": self._freeze, "old copy": self._set_back}
        if stage.network is not None:
            self._kinds |= {"split": self._split, "deafen": self._deafen}
        if FAKETIME is not None:
            self._kinds["wrong clock"] = self._wrong_clock
            self._set_clock("+0")
            stage.environments[self._untimely] = faked_time(self._clock)

    def torment(self, seconds: float) -> None:
        until, kinds = time.monotonic() + seconds, []
        while (begin := time.monotonic()) < until:
            kinds = kinds or self._chance.sample(sorted(self._kinds), len(self._kinds))
            self._work.counts[kind := kinds.pop()] += 1
            victims = self._chance.sample(NODES, self._chance.choice((1, 1, 2)))
            self._kinds[kind](victims, 0.5 + self._chance.random() * 2.5)
            self._work.faulty.append((begin, time.monotonic()))
            time.sleep(self._chance.random())

    def _kill(self, victims: list[int], pause_s: float) -> None:
        self._stage.kill(*victims)
        time.sleep(pause_s)
        self._stage.start(*victims)

    def _freeze(self, victims: list[int], pause_s: float) -> None:
        for node in victims:
            self._stage.freeze(node)
        time.sleep(pause_s)
        for node in victims:
            self._stage.thaw(node)

    def _split(self, victims: list[int], pause_s: float) -> None:
        assert self._stage.network is not None
        self._stage.network.split(victims, [node for node in NODES if node not in victims])
        time.sleep(pause_s)
        self._stage.network.heal()

    def _deafen(self, victims: list[int], pause_s: float) -> None:
        assert self._stage.network is not None
        self._stage.network.deafen(victims[0], *(node for node in NODES if node not in victims))
        time.sleep(pause_s)
        self._stage.network.heal()

    def _set_back(self, victims: list[int], pause_s: float) -> None:
        """The copy takes the place of the folder, or is written over its files. The node may come up cut off."""
        stage, node, begin = self._stage, self._forgetful, time.monotonic()
        folder = stage.directory(node)
        stage.freeze(node)
        copy = shutil.copytree(folder, folder.with_name("copy"))
        stage.thaw(node)
        time.sleep(pause_s)
        stage.kill(node)
        if self._chance.random() < 0.5:
            shutil.rmtree(folder)
        for added in [each for each in folder.rglob("*") if not (copy / each.relative_to(folder)).exists()]:
            if added.is_file():
                added.unlink()
        shutil.copytree(copy, folder, dirs_exist_ok=True)
        shutil.rmtree(copy)
        self._work.forgotten.append((node, begin, time.monotonic()))
        if stage.network is not None and self._chance.random() < 0.5:
            stage.network.split([node], [each for each in NODES if each != node])
        stage.start(node)
        time.sleep(pause_s)
        if stage.network is not None:
            stage.network.heal()

    def _wrong_clock(self, victims: list[int], pause_s: float) -> None:
        self._set_clock(self._chance.choice(("+365d", "+365d", "-365d", "+60")))
        time.sleep(2 + pause_s)
        self._set_clock("+0")

    def _set_clock(self, offset: str) -> None:
        (written := self._clock.with_suffix(".new")).write_text(offset)
        written.rename(self._clock)


def perform(seed: int, seconds: float) -> tuple[list[str], Round]:
    """One round; what is wrong, and what was done."""
    chance = random.Random(seed)
    network = None if why_not() else Network(len(NODES))
    stage = Stage(f"soak-{seed}", quiet=True, network=network)
    work = Round()
    nemesis, stories = Nemesis(stage, chance, work), Stories(seed, stage, work.stop)
    try:
        stage.start(*NODES)
        stage.create(1, "First")
        stage.join(1, *NODES[1:])
        stage.create(1, DB, len(HOLDERS), ["A", "B", "C"])
        stage.wait("the group works", lambda: all(
            stage.ask(node, "GET", f"/databases/{DB}/stats") for node in HOLDERS))  # fmt: skip
        stage.ask(1, "POST", f"/databases/{DB}/admin/expiration/config", {"DeleteFrequencyInSec": 1})
        clients = [stories, *(Client(number, seed, stage, work) for number in range(CLIENTS))]
        for client in clients:
            client.start()
        try:
            nemesis.torment(seconds)
        finally:
            work.stop.set()
            for client in clients:
                client.join()
        found = [*violations(work.history), *unhealthy(stage), *unlike(stage), *lost(stage, work)]
        stage.command(1, "database", "verify", DB)
        found += stories.problems(work.is_forgotten)
        work.counts.update(race=len(stories.edits), lease=len(stories.leases), reset=len(stories.payments))
    finally:
        stage.end()
        if network is not None:
            network.close()
    return found + stage.failures, work


def state_of(stage: Stage, node: int) -> dict[str, list[tuple[str, Any]]]:
    """All versions of the documents that a node has: (vector, content) by id."""
    versions: dict[str, list[tuple[str, Any]]] = {}
    for number in range(IDS):
        id = f"docs/{number}"
        try:
            document = stage.get(node, DB, id)
        except Refused as refused:
            if refused.status != 409:
                raise
            found = stage.ask(node, "GET", f"/databases/{DB}/replication/conflicts?docId={id}")["Results"]
            versions[id] = sorted((each["ChangeVector"], (each["Doc"] or {}).get("n")) for each in found)
        else:
            versions[id] = [] if document is None else [(document["@metadata"]["@change-vector"], document["n"])]
    return versions


def unhealthy(stage: Stage) -> list[str]:
    """Every node must come to call itself healthy."""
    until = time.monotonic() + 60
    while True:
        try:
            states = {node: stage.ask(node, "GET", "/health") for node in NODES}
            found = [f"node {node} stays {each}" for node, each in states.items() if each["status"] != "healthy"]
        except (Refused, OSError) as error:
            found = [f"a node stays unhealthy: {error!r}"]
        if not found or time.monotonic() > until:
            return found
        time.sleep(0.2)


def unlike(stage: Stage) -> list[str]:
    """Instances must come to hold the same."""
    until = time.monotonic() + 30
    while True:
        try:
            states = [state_of(stage, node) for node in HOLDERS]
            if states[0] == states[1] == states[2]:
                return []
        except (Refused, OSError) as error:
            states = [repr(error)]  # type: ignore[list-item]
        if time.monotonic() > until:
            return [f"instances differ after 30 s of quiet: {states}"]
        time.sleep(0.2)


def lost(stage: Stage, work: Round) -> list[str]:
    """Every acknowledged write is covered by a version that is there, or by a deletion."""
    versions = state_of(stage, HOLDERS[0])
    found = []
    for id, vector in ((it.id, it.value) for it in work.writes if not work.is_forgotten(it.node, it.begin, it.end)):
        covering = [each for each, _ in versions[id]]
        if not covering:
            continue  # deleted; a deletion that did not know of the write would have been a conflict
        if not any(compare_vectors(each, vector) in ("newer", "equal") for each in covering):
            found.append(f"{id}: the acknowledged write {vector} is in none of {covering}")
    return found


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("minutes", type=float, nargs="?", default=10.0)
    arguments.add_argument("--seed", type=int, default=first_seed("cluster"))
    arguments.add_argument("--round-seconds", type=float, default=20.0)
    given = arguments.parse_args()
    reason = why_not()
    if reason:
        print(f"without cuts of the network, for {reason}")
    if FAKETIME is None:
        print("without wrong clocks, for libfaketime is not installed")
    until, seed = time.monotonic() + given.minutes * 60, given.seed
    operations, overlapped, unknown, found = 0, 0, 0, []
    counts: Counter[str] = Counter()
    while time.monotonic() < until:
        wrong, work = perform(seed, given.round_seconds)
        operations += len(work.history) + len(work.writes)
        unknown += sum(each.end == NEVER for each in work.history)
        overlapped += sum(
            any(begin < each.end and each.begin < end for begin, end in work.faulty) for each in work.history
        )
        counts += work.counts
        found += [f"seed {seed}: {each}" for each in wrong]
        print(f"seed {seed}: {len(work.history)} operations, {len(work.writes)} documents, {dict(work.counts)}, "
              f"{len(wrong)} wrong", flush=True)  # fmt: skip
        for each in wrong[:5]:
            print(f"    {each[:600]}")
        seed += 1
    faults = ", ".join(f"{count} {kind}" for kind, count in sorted(counts.items()))
    move_on("cluster", given.seed, seed)
    print(f"seeds {given.seed} to {seed - 1}: {operations} operations, {overlapped} during a fault, {unknown} without "
          f"an answer; {faults}; {len(found)} wrong")  # fmt: skip
    sys.exit(1 if found else 0)


if __name__ == "__main__":
    main()
