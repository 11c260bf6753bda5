"""Soak test of a CDC sink, which copies changed PostgreSQL rows into the documents of a three-node cluster.

While random statements change rows, the soak injects one fault after another: it stops PostgreSQL, kills or freezes
a node, cuts the link between them, migrates tables, or restores PostgreSQL from an image. Two tables have a foreign
key that cascades. After each round of faults, the documents of every node must equal those that the model computes
from the rows, and `pynori etl verify` must succeed.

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
from tests.cdc.sinks import Target, child, root
from tests.soak_seeds import asked, first_seed, move_on
from tests.sql.servers import PostgreSql
from tests.system.scenarios.scenario import Scenario

DB, NODES, KEYS = "Soak", (1, 2, 3), 1_000
FAULTS = ["shutdown", "crash", "link", "kill", "kill", "freeze", "migrate", "migrate", "restore"]
SCHEMA = """
create table customers (id int primary key, credit numeric(12, 4));
create table addresses (
    id int primary key, n int, customer int references customers on update cascade on delete cascade)
"""
CUSTOMERS = root("customers", "id credit", EmbeddedTables=[child("addresses", "id n", "customer")])
MIGRATIONS = (
    "alter table lines alter n type int using n + 1",
    "alter table orders alter n type bigint",
    "alter table orders alter n type int using n / 2",
    "alter table customers alter credit type numeric(12, 1)",
    "alter table customers alter credit type numeric(12, 4)",
    "alter table addresses add if not exists added int default 1",
    "alter table addresses drop if exists added",
    "vacuum full notes",
)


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


def customer_statement(rand):
    """Return a random SQL statement that changes the tables with the cascading foreign key."""
    id, other, n = rand.randrange(100), rand.randrange(100), rand.randrange(10**6)
    return rand.choice(
        [
            f"insert into customers values ({id}, {n} / 7.0) on conflict (id) do update set credit = excluded.credit",
            f"insert into addresses select {other}, {n}, id from customers where id = {id} on conflict do nothing",
            f"update customers set id = {other} where id = {id} and {other} not in (select id from customers)",
            f"delete from customers where id = {id} and {n} % 3 = 0",
        ]
    )


def verify(scenario, node):
    """Run `pynori etl verify` on a node for the sink, whose name is "legacy", and expect it to succeed."""
    scenario.command(node, "etl", "verify", f"{scenario.url(node)}/{DB}", "legacy", "--wait=120")


def restore(scenario, target, work):
    """Restore PostgreSQL from an older image, and reset the task.

    The task must stop and ask for the reset, although the WAL grows past its position. `work(seconds)` changes rows
    for that long.
    """

    def asks_for_reset():
        return any("reset" in str(scenario.ask(node, "GET", f"/databases/{DB}/etl/stats")).lower() for node in NODES)

    image = target.source.server.take_image()
    work(2)
    scenario.wait(
        "the task has the rows that will be lost", lambda: model.stored(target) == model.expected(target.sql), 120
    )
    target.source.server.put_back(image)
    work(4)
    scenario.wait("the task asks for a reset", asks_for_reset, 120)
    scenario.command(1, "etl", "reset", f"{scenario.url(1)}/{DB}", "legacy")


def compare(scenario, targets):
    """Wait until every node has the expected documents and no conflicts, and then run the verification."""
    expected = model.expected(targets[0].sql)
    for node, target in zip(NODES, targets, strict=True):
        if not scenario.wait(f"node {node} has all rows", lambda target=target: model.stored(target) == expected, 120):
            stored = model.stored(target)
            scenario.step(
                f"{[id for id in stored | expected if stored.get(id) != expected.get(id)]} {target.statistics()}"
            )
        scenario.wait("no conflicts", lambda target=target: not target.ask("GET", "~/stats")["CountOfConflicts"])
    verify(scenario, NODES[-1])


def soak(scenario, rand, seconds):
    """Set up the cluster and the sink, inject faults for `seconds`, and check the final state."""
    source = PostgreSql().new_database()
    link, targets = Link(source.server.port), [Target(scenario.url(node), DB, source) for node in NODES]

    def work(seconds):
        """Run random statements against PostgreSQL for `seconds`."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            source.execute("; ".join(model.statement(rand, KEYS, 1e-5) for _ in range(rand.choice([1, 1, 3, 10]))))
            source.execute(customer_statement(rand))
            time.sleep(0.02)

    scenario.start(*NODES)
    scenario.create(1, "First")
    scenario.join(1, 2, 3)
    scenario.create(1, DB, 3)
    source.execute(f"{model.SCHEMA}; {SCHEMA}")
    work(2)
    targets[0].connect(source.url_at(link.port))
    targets[0].define(*model.TABLES, CUSTOMERS, MentorNode="A")
    end = time.monotonic() + seconds
    remaining_faults = []
    while time.monotonic() < end:
        remaining_faults = remaining_faults or rand.sample(FAULTS, len(FAULTS))
        kind, pause = remaining_faults.pop(), rand.uniform(1, 12)
        node = rand.choice([1, *NODES])
        scenario.step(f"{kind} (node {node}, {pause:.0f} s)")
        if kind in ("shutdown", "crash"):
            source.server.stop(crash=kind == "crash")
            source.server.start()
        elif kind == "migrate":
            for statement in rand.sample(MIGRATIONS, 2):
                scenario.step(statement)
                source.execute(statement)
                work(pause / 6)
        elif kind == "restore":
            restore(scenario, targets[0], work)
        elif kind == "link":
            link.is_cut = True
            work(pause / 3)
            link.is_cut = False
        else:
            stop, resume = (scenario.kill, scenario.start) if kind == "kill" else (scenario.freeze, scenario.thaw)
            stop(node)
            work(pause)
            resume(node)
        work(rand.uniform(0.5, 4))
        if not remaining_faults:  # Compare after each round, before later changes repair a wrong document.
            compare(scenario, targets)
    compare(scenario, targets)
    writer = threading.Thread(target=work, args=[8])
    writer.start()
    verify(scenario, 1)  # The verification must not report changes in flight as differences.
    writer.join()
    compare(scenario, targets)
    scenario.expect("failed rows", {}, targets[0].failures())
    targets[0].ask("DELETE", f"~/admin/tasks?id={targets[0].task_id}&type=CdcSink")
    scenario.wait("the slot is dropped", lambda: not targets[0].slots())


def main():
    options = asked(__doc__)
    if options.seed is None:
        options.seed = first_seed("cdc")
        move_on("cdc", options.seed, options.seed + 1)
    print(f"seed {options.seed}", flush=True)
    scenario = Scenario("cdc")
    try:
        soak(scenario, random.Random(options.seed), options.minutes * 60)
    finally:
        scenario.end()
    sys.exit("\n".join(scenario.failures) or 0)


if __name__ == "__main__":
    main()
