"""Kills nodes and workers and cuts links while documents change; then each last version must have been processed.

python -m tests.subscriptions.soak [MINUTES] [--seed N]
"""

from __future__ import annotations

import contextlib
import random
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import pynori
from tests.soak_seeds import asked, first_seed, move_on
from tests.walk import network
from tests.walk.stage import ROOT, Refused, Stage

DB, NODES, DOCUMENTS = "Soak", (1, 2, 3), 200
# By subscription: its strategy, its condition, and how many workers it has.
SUBSCRIPTIONS = {"shared": ("concurrent", "", 2), "single": ("wait", "n >= 0", 2)}


def work(name: str, log: Path, urls: list[str]) -> None:
    """Note what each batch has before it is acknowledged."""
    while True:
        with (
            contextlib.suppress(pynori.errors.Unavailable),
            pynori.open(urls, create=False) as db,
            log.open("ab", 0) as file,
        ):
            for batch in db.subscribe(name, batch_size=7, strategy=SUBSCRIPTIONS[name][0]):
                time.sleep(0.01)
                lines = [f"\n{each.id} {'gone' if each.is_deleted else each.value['n']} ." for each in batch.items]
                file.write("".join(lines).encode())
        time.sleep(0.2)


class Soak:
    def __init__(self, stage: Stage, folder: Path, rand: random.Random) -> None:
        self.stage, self.folder, self.rand = stage, folder, rand
        self.urls = [f"{stage.url(node)}/{DB}" for node in NODES]
        self.names = [name for name, (_, _, count) in SUBSCRIPTIONS.items() for _ in range(count)]
        self.workers: list[subprocess.Popen[bytes]] = []
        self.number = 0

    def run(self, seconds: float) -> None:
        stage = self.stage
        stage.start(*NODES)
        stage.create(1, "First")
        stage.join(1, 2, 3)
        stage.create(1, DB, 3)
        stage.ask(1, "POST", f"/admin/replication/conflicts/solver?name={DB}", {"ResolveToLatest": True})
        with pynori.open(self.urls) as db:
            for name, (_, condition, _) in SUBSCRIPTIONS.items():
                db.subscribe(name, "Tasks", condition, deletions=name == "shared")
        self.workers = [self.start_worker(name) for name in self.names]
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.fault()
            self.write(self.rand.uniform(0.5, 3))
        conflicts = f"/databases/{DB}/stats"
        stage.wait("no conflicts", lambda: not any(stage.ask(n, "GET", conflicts)["CountOfConflicts"] for n in NODES))
        stage.wait("the nodes agree", lambda: self.stored(1) == self.stored(2) == self.stored(3), 90)
        last = self.stored(1)
        for name in SUBSCRIPTIONS:
            stage.wait(f"{name} has processed every last version", lambda name=name: not self.missed(name, last), 90)
            stage.see(f"{name} has missed", [], self.missed(name, last))
        stage.see("workers that have ended", [], [each.poll() for each in self.workers if each.poll() is not None])

    def start_worker(self, name: str) -> subprocess.Popen[bytes]:
        command = [
            sys.executable,
            "-m",
            "tests.subscriptions.soak",
            "--work",
            name,
            str(self.folder / name),
            *self.urls,
        ]
        return subprocess.Popen(command, cwd=ROOT)

    def fault(self) -> None:
        stage, node, seconds = self.stage, self.rand.choice(NODES), self.rand.uniform(1, 10)
        kind = self.rand.choice(["worker", "kill", "kill", "freeze", *(["cut", "cut"] if stage.network else [])])
        stage.step(f"{kind} {node} for {seconds:.0f} s")
        if kind == "worker":
            place = self.rand.randrange(len(self.workers))
            self.workers[place].kill()
            self.workers[place].wait()
            self.workers[place] = self.start_worker(self.names[place])
        elif kind == "cut":
            stage.network.split([node], [each for each in NODES if each != node])
            self.write(seconds)
            stage.network.heal()
        else:
            begin, end = (stage.kill, stage.start) if kind == "kill" else (stage.freeze, stage.thaw)
            begin(node)
            self.write(seconds, without=node)
            end(node)

    def write(self, seconds: float, without: int = 0) -> None:
        """On any node, so that conflicts arise."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.number += 1
            node = self.rand.choice([each for each in NODES if each != without])
            path = f"/databases/{DB}/docs?id=tasks/{self.rand.randrange(DOCUMENTS)}"
            with contextlib.suppress(Refused, OSError):
                if self.rand.random() < 0.1:
                    self.stage.ask(node, "DELETE", path)
                else:
                    self.stage.ask(node, "PUT", path, {"n": self.number, "@metadata": {"@collection": "Tasks"}})
            time.sleep(0.02)

    def stored(self, node: int) -> dict[str, str]:
        found = self.stage.ask(node, "GET", f"/databases/{DB}/docs?startsWith=tasks/&pageSize={DOCUMENTS}")["Results"]
        return {each["@metadata"]["@id"]: str(each["n"]) for each in found}

    def missed(self, name: str, last: dict[str, str]) -> list[tuple[str, str]]:
        lines = (self.folder / name).read_text().split("\n")
        done = {(words[0], words[1]) for words in map(str.split, lines) if len(words) == 3}
        gone = {(id, "gone") for id, _ in done if id not in last and name == "shared"}
        return sorted({*last.items(), *gone} - done)


def main() -> None:
    if sys.argv[1:2] == ["--work"]:
        work(sys.argv[2], Path(sys.argv[3]), sys.argv[4:])
    options = asked(__doc__)
    if options.seed is None:
        options.seed = first_seed("subscriptions")
        move_on("subscriptions", options.seed, options.seed + 1)
    print(f"seed {options.seed}", f"no links are cut: {why}" if (why := network.why_not()) else "", flush=True)
    with contextlib.ExitStack() as stack:
        links = None if why else stack.enter_context(contextlib.closing(network.Network(len(NODES))))
        stage = Stage("subscriptions", network=links)
        stack.callback(stage.end)
        soak = Soak(stage, Path(stack.enter_context(tempfile.TemporaryDirectory())), random.Random(options.seed))
        stack.callback(lambda: [(each.kill(), each.wait()) for each in soak.workers])
        soak.run(options.minutes * 60)
    sys.exit("\n".join(stage.failures) or 0)


if __name__ == "__main__":
    main()
