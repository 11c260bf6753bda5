"""Stops PostgreSQL, the nodes of a cluster and the link between them while rows change; then compares row by row.

python -m tests.cdc.soak [MINUTES] [--seed N]
"""

import contextlib
import random
import select
import socket
import sys
import threading
import time

from tests.cdc import model
from tests.cdc.sinks import Target
from tests.soak_seeds import asked, first_seed, move_on
from tests.sql.servers import PostgreSql
from tests.walk.stage import Stage

DB, NODES, KEYS = "Soak", (1, 2, 3), 1_000


class Link(threading.Thread):
    """Forwards connections to a local port. While it is cut it drops them."""

    def __init__(self, port):
        super().__init__(daemon=True)
        self.target, self.is_cut = ("127.0.0.1", port), False
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        self.start()

    def run(self):
        while True:
            threading.Thread(target=self.forward, args=self.listener.accept()[:1], daemon=True).start()

    def forward(self, client):
        with contextlib.suppress(OSError), client, socket.create_connection(self.target) as server:
            while not self.is_cut:
                for ready in select.select([client, server], [], [], 0.2)[0]:
                    if not (data := ready.recv(65_536)):
                        return
                    (server if ready is client else client).sendall(data)


def compare(stage, targets):
    expected = model.expected(targets[0].sql)
    for node, target in zip(NODES, targets, strict=True):
        if not stage.wait(f"node {node} has all rows", lambda target=target: model.stored(target) == expected, 120):
            found = model.stored(target)
            stage.step(f"{[id for id in found | expected if found.get(id) != expected.get(id)]} {target.statistics()}")
        stage.wait("no conflicts", lambda target=target: not target.ask("GET", "~/stats")["CountOfConflicts"])


def soak(stage, rand, seconds):
    source = PostgreSql().new_database()
    link, targets = Link(source.server.port), [Target(stage.url(node), DB, source) for node in NODES]

    def work(seconds):
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            source.execute("; ".join(model.statement(rand, KEYS, 1e-5) for _ in range(rand.choice([1, 1, 3, 10]))))
            time.sleep(0.02)

    stage.start(*NODES)
    stage.create(1, "First")
    stage.join(1, 2, 3)
    stage.create(1, DB, 3)
    source.execute(model.SCHEMA)
    work(2)
    targets[0].connect(source.url_at(link.port))
    targets[0].define(*model.TABLES, MentorNode="A")
    end = time.monotonic() + seconds
    kinds = []
    while time.monotonic() < end:
        kinds = kinds or rand.sample(["shutdown", "crash", "link", "kill", "kill", "freeze"], 6)
        kind, pause = kinds.pop(), rand.uniform(1, 12)
        node = rand.choice([1, *NODES])
        stage.step(f"{kind} (node {node}, {pause:.0f} s)")
        if kind in ("shutdown", "crash"):
            source.server.stop(crash=kind == "crash")
            source.server.start()
        elif kind == "link":
            link.is_cut = True
            work(pause / 3)
            link.is_cut = False
        else:
            stop, resume = (stage.kill, stage.start) if kind == "kill" else (stage.freeze, stage.thaw)
            stop(node)
            work(pause)
            resume(node)
        work(rand.uniform(0.5, 4))
        if not kinds:  # before later changes repair a wrong document
            compare(stage, targets)
    compare(stage, targets)
    stage.see("failed rows", {}, targets[0].failures())
    targets[0].ask("DELETE", f"~/admin/tasks?id={targets[0].task_id}&type=CdcSink")
    stage.wait("the slot is dropped", lambda: not targets[0].slots())


def main():
    options = asked(__doc__)
    if options.seed is None:
        options.seed = first_seed("cdc")
        move_on("cdc", options.seed, options.seed + 1)
    print(f"seed {options.seed}", flush=True)
    stage = Stage("cdc")
    try:
        soak(stage, random.Random(options.seed), options.minutes * 60)
    finally:
        stage.end()
    sys.exit("\n".join(stage.failures) or 0)


if __name__ == "__main__":
    main()
