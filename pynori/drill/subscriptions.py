"""A drill's subscription workers, which are killed now and then while documents change and conflict at all nodes.

Run as a module, this is one worker: `python -m pynori.drill.subscriptions NAME FILE URL...`.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pynori
from pynori.drill.nodes import FAILURES, MULTI_MASTER, Nodes
from pynori.drill.workload import TIMEOUT_S, Check, Round, Workload
from pynori.errors import Unavailable

DATABASE, DOCUMENTS, GONE = "tasks", 100, "gone"
PATH = f"/databases/{DATABASE}"
WORKERS = ("shared", "shared", "single", "single")  # "shared" has concurrent workers, and gets deletions


class Subscriptions(Workload):
    def __init__(self, nodes: Nodes) -> None:
        super().__init__(nodes)
        nodes.create(DATABASE, MULTI_MASTER)
        nodes.ask(1, "POST", f"/admin/replication/conflicts/solver?name={DATABASE}", {"ResolveToLatest": True})
        shared = {"Name": "shared", "Query": "from Tasks", "IncludeDeletions": True}
        for definition in (shared, {"Name": "single", "Query": "from Tasks where n >= 0"}):
            nodes.ask(1, "PUT", f"{PATH}/subscriptions", definition)
        self._workers = [self._start(name) for name in WORKERS]

    def _start(self, name: str) -> subprocess.Popen[bytes]:
        urls = [f"{self.nodes.address(node)}/{DATABASE}" for node in self.nodes.holders]
        with (self.nodes.folder / "workers.log").open("ab") as log:
            return subprocess.Popen([sys.executable, "-m", __name__, name, str(self._file(name)), *urls], stderr=log)

    def _file(self, name: str) -> Path:
        return self.nodes.folder / f"{name}.processed"

    def clients(self, round: Round) -> list[Callable[[], None]]:
        for name in WORKERS:
            self._file(name).write_bytes(b"")
        return [partial(self._write, round), partial(self._kill_workers, round)]

    def _write(self, round: Round) -> None:
        random, number = round.random_for("tasks"), 0
        while not round.stop.wait(0.03):
            number += 1
            node = random.choice(self.nodes.holders)
            path = f"{PATH}/docs?id=tasks/{round.number}/{random.randrange(DOCUMENTS)}"
            task = None if random.random() < 0.1 else {"n": number, "@metadata": {"@collection": "Tasks"}}
            with contextlib.suppress(*FAILURES):
                self.nodes.ask(node, "PUT" if task else "DELETE", path, task, TIMEOUT_S)

    def _kill_workers(self, round: Round) -> None:
        random = round.random_for("workers")
        while not round.stop.wait(random.uniform(5, 20)):
            position = random.randrange(len(WORKERS))
            worker = self._workers[position]
            if worker.poll() is None:
                worker.kill()
                worker.wait()
                self._workers[position] = self._start(WORKERS[position])

    def checks(self, round: Round) -> Iterator[Check]:
        def unequal() -> list[str]:
            conflicts = any(
                self.nodes.ask(node, "GET", f"{PATH}/stats")["CountOfConflicts"] for node in self.nodes.holders
            )
            first, *others = (self._stored(node, round) for node in self.nodes.holders)
            if conflicts or any(other != first for other in others):
                return ["the instances differ, or have conflicts"]
            return []

        yield Check("conflicts are resolved alike on every node", len(self.nodes.holders), self.nodes.settle(unequal))
        last_values = self._stored(1, round)
        ended = [f"a worker has ended with exit code {code}" for worker in self._workers if (code := worker.poll())]
        missed = ended or self.nodes.settle(
            lambda: [complaint for name in set(WORKERS) for complaint in self._missed(name, last_values, round)]
        )
        yield Check("every last version is processed", 2 * len(last_values), missed)

    def _stored(self, node: int, round: Round) -> dict[str, str]:
        """Return the value of each of this round's documents on a node, by id."""
        response = self.nodes.ask(node, "GET", f"{PATH}/docs?startsWith=tasks/{round.number}/&pageSize={DOCUMENTS}")
        return {document["@metadata"]["@id"]: str(document["n"]) for document in response["Results"]}

    def _missed(self, name: str, last: dict[str, str], round: Round) -> list[str]:
        """Describe the last versions, and the deletions, that the workers of a subscription have not processed."""
        lines = map(str.split, self._file(name).read_text().split("\n"))
        processed = {
            (words[0], words[1]) for words in lines if len(words) == 3 and words[0].startswith(f"tasks/{round.number}/")
        }
        # A document that an old copy has forgotten is gone without a deletion.
        deletions = {(id, GONE) for id, _ in processed if id not in last and name == "shared" and not round.forgotten}
        return [
            f"subscription '{name}' has missed {version}" for version in sorted({*last.items(), *deletions} - processed)
        ]

    def close(self) -> None:
        for worker in self._workers:
            worker.kill()
            worker.wait()


def work(name: str, file: Path, urls: list[str]) -> None:
    """Run a worker that appends a line for each item to `file`, before its batch is acknowledged.

    A line is the id, the value and a full stop, so a line that a kill has cut short can be recognised.
    """
    parent = os.getppid()
    while os.getppid() == parent:
        with contextlib.suppress(Unavailable), pynori.open(urls, create=False) as db, file.open("ab", 0) as notes:
            for batch in db.subscribe(name, batch_size=7, strategy="concurrent" if name == "shared" else "wait"):
                lines = [f"\n{item.id} {GONE if item.value is None else item.value['n']} ." for item in batch.items]
                time.sleep(0.01)
                notes.write("".join(lines).encode())
        time.sleep(0.2)


if __name__ == "__main__":
    work(sys.argv[1], Path(sys.argv[2]), sys.argv[3:])
