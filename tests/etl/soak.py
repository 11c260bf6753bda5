"""Soak test of ETL tasks that load from a three-node cluster into PostgreSQL, another database and RabbitMQ.

While documents change, the soak stops nodes, PostgreSQL and the network, migrates tables that have foreign keys,
lets a queue fill up, and restores old copies of a source's folder and of PostgreSQL. From time to time it waits
until the targets equal the source row by row and every acknowledged event has reached the queue. At the end, `pynori
etl verify` must succeed too.

python -m tests.etl.soak [MINUTES] [--seed N]
"""

from __future__ import annotations

import contextlib
import json
import random
import shutil
import socket
import sys
import threading
import time

from tests.etl.rabbitmq import RabbitMq
from tests.soak_seeds import asked, first_seed, move_on
from tests.sql.servers import PostgreSql
from tests.system.scenarios.scenario import Refused, Scenario

DB, COPY, NODES, DOCUMENTS = "Soak", "Copy", (1, 2, 3), 300
TO_SQL = """
loadToorders({ n: this.n, customer: this.customer });
for (const line of this.lines) loadTolines({ n: this.n, line });
"""
TO_DOCUMENTS = "loadToOrders({ n: this.n }); for (const line of this.lines) loadToLines({ n: this.n, line })"
VERIFIED = ("Customers", "Sql", "Raven")  # the names of tasks, parents first
SCHEMA = """
CREATE TABLE customers (id text PRIMARY KEY, n int);
CREATE TABLE orders (id text PRIMARY KEY, n int, customer text REFERENCES customers ON DELETE CASCADE);
CREATE TABLE lines (id text REFERENCES orders ON DELETE CASCADE, n int, line int)
"""
MIGRATIONS = (
    "ALTER TABLE orders ALTER n TYPE bigint",
    "ALTER TABLE orders ALTER n TYPE int",
    "ALTER TABLE lines ADD IF NOT EXISTS added timestamptz DEFAULT clock_timestamp()",
    "ALTER TABLE lines DROP IF EXISTS added",
    "CREATE UNIQUE INDEX IF NOT EXISTS positions ON lines (id, line)",
    "DROP INDEX IF EXISTS positions",
    "VACUUM FULL customers",
)
QUEUE = {"x-queue-type": "quorum", "x-max-length": 5, "x-overflow": "reject-publish"}


class Wire:
    """A TCP proxy for a local port. Clearing `flows` holds the traffic back, and `break_all` ends the connections."""

    def __init__(self, port: int) -> None:
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port, self._to = self.listener.getsockname()[1], port
        self.flows = threading.Event()
        self.flows.set()
        self._sockets: set[socket.socket] = set()
        threading.Thread(target=self._accept, daemon=True).start()

    def break_all(self) -> None:
        for connection in list(self._sockets):
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        while True:
            near = self.listener.accept()[0]
            try:
                far = socket.create_connection(("127.0.0.1", self._to))
            except OSError:
                near.close()
                continue
            for pair in ((near, far), (far, near)):
                threading.Thread(target=self._pump, args=pair, daemon=True).start()

    def _pump(self, source: socket.socket, sink: socket.socket) -> None:
        self._sockets.add(source)
        with source, contextlib.suppress(OSError):
            while data := source.recv(65_536):
                self.flows.wait()
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
        self._sockets.discard(source)


class Soak:
    """One run of the soak.

    Nodes 1 to 3 form the source cluster, and node 4 is a separate server with the target database.
    """

    def __init__(self, scenario: Scenario, rand: random.Random) -> None:
        self.scenario, self.rand, self.number = scenario, rand, 0
        self.postgresql = PostgreSql(fsync="on")
        scenario.closers.callback(self.postgresql.remove)
        self.sql = self.postgresql.new_database()
        self.wire = Wire(self.postgresql.port)
        self.rabbit = scenario.closers.enter_context(contextlib.closing(RabbitMq()))
        self.customers: list[str] = []
        self.posted: set[int] = set()  # the numbers of the events that the database has acknowledged
        self.received: set[int] = set()
        self.is_consuming = True

    def run(self, seconds: float) -> None:
        """Run random disturbances for `seconds`, and then compare and verify all targets."""
        scenario = self.scenario
        self.set_up()
        end = time.monotonic() + seconds
        steps = []
        while time.monotonic() < end:
            others = [self.migrate, self.fill_queue, self.restore_source, self.restore_target]
            steps = steps or self.rand.sample([*others, *[self.fault] * 6], 10)
            steps.pop()()
            self.write(self.rand.uniform(0, 2))
            if self.rand.random() < 0.2:  # Compare now and then, because later changes would hide a lost one.
                self.compare()
        self.compare()
        for task in scenario.ask(1, "GET", f"/databases/{DB}/etl/stats")["Results"]:
            scenario.expect(
                f"failed documents of {task['TaskName']}", [], task["Stats"][0]["Statistics"]["FailedDocuments"]
            )
        writer = threading.Thread(target=self.write, args=[5])
        writer.start()
        for name in VERIFIED:  # The verification must not report changes in flight as differences.
            self.verify(name)
        writer.join()
        self.compare()
        for name in VERIFIED:
            self.verify(name)

    def set_up(self) -> None:
        """Start the nodes, create the tables and the queue, and define the four ETL tasks."""
        scenario = self.scenario
        scenario.start(*NODES, 4)
        scenario.create(1, "First")
        scenario.join(1, 2, 3)
        scenario.create(1, DB, 3)
        scenario.create(4, COPY)
        scenario.ask(1, "POST", f"/admin/replication/conflicts/solver?name={DB}", {"ResolveToLatest": True})
        self.sql.execute(SCHEMA)
        with self.rabbit.connect() as connection:
            connection.channel().queue_declare("events", durable=True, arguments=QUEUE)
        to_sql = {"Type": "Sql", "ConnectionString": self.sql.url_at(self.wire.port)}
        tables = [{"TableName": name, "DocumentIdColumn": "id"} for name in ("customers", "orders", "lines")]
        self.define("Customers", to_sql, "Customers", "loadTocustomers({ n: this.n })", SqlTables=tables[:1])
        self.define("Sql", to_sql, "Orders", TO_SQL, SqlTables=tables[1:])
        to_copy = {"Type": "Raven", "Database": COPY, "TopologyDiscoveryUrls": [scenario.url(4)]}
        self.define("Raven", to_copy, "Orders", TO_DOCUMENTS)
        to_queue = {"Type": "Queue", "RabbitMqConnectionSettings": {"ConnectionString": self.rabbit.url}}
        outbox = {"BrokerType": "RabbitMq", "Queues": [{"Name": "", "DeleteProcessedDocuments": True}]}
        script = "loadTo('', { n: this.n }, 'events')"
        self.define("Outbox", to_queue | {"BrokerType": "RabbitMq"}, "Events", script, **outbox)
        self.write(1)

    def define(self, name: str, string: dict, collection: str, script: str, **fields: object) -> None:
        """Create the connection string `string` and an ETL task that uses it, both under `name`."""
        self.scenario.ask(1, "PUT", f"/databases/{DB}/admin/connection-strings", string | {"Name": name})
        transforms = [{"Name": "s", "Collections": [collection], "Script": script}]
        task = {"EtlType": string["Type"], "Name": name, "ConnectionStringName": name, "Transforms": transforms}
        self.scenario.ask(1, "PUT", f"/databases/{DB}/admin/etl", task | fields)

    def migrate(self) -> None:
        """Run three random schema changes in PostgreSQL while documents change."""
        for statement in self.rand.sample(MIGRATIONS, 3):
            self.scenario.step(statement)
            self.sql.execute(statement)
            self.write(0.5)

    def fill_queue(self) -> None:
        """Post more events than the queue can hold while nobody consumes them."""
        self.scenario.step("nobody reads the queue")
        self.is_consuming = False
        for _ in range(20):  # The pause after each event puts it into an ETL batch of its own.
            self.number += 1
            with contextlib.suppress(Refused, OSError):
                self.post(self.rand.choice(NODES))
            self.write(0.2)
        self.is_consuming = True

    def restore_source(self) -> None:
        """Replace one node's database folder with an older copy, once the other nodes have all that the copy lacks."""
        scenario, node = self.scenario, self.rand.choice(NODES)
        scenario.step(f"the folder of node {node} is put back")
        folder, copy = scenario.directory(node) / "Databases" / DB, scenario.directory(node).with_name("copy")
        scenario.kill(node)
        shutil.copytree(folder, copy)
        scenario.start(node)
        self.write(2)
        self.compare()
        scenario.kill(node)
        shutil.rmtree(folder)
        copy.rename(folder)
        scenario.start(node)

    def restore_target(self) -> None:
        """Restore PostgreSQL from an older image. The tasks cannot notice that, so a verification has to repair it."""
        self.scenario.step("PostgreSQL is put back from an image")
        self.compare()
        image = self.postgresql.take_image()
        self.write(2)
        self.compare()
        self.postgresql.put_back(image)
        # Exit code 7 means that the verification found differences.
        self.verify("Sql", code=7)
        for name in VERIFIED[:2]:
            self.verify(name, "--repair", "--unknown=delete")
        self.compare()

    def verify(self, name: str, *words: str, code: int = 0) -> None:
        """Run `pynori etl verify` for a task on a random node, and expect the exit code `code`."""
        node = self.rand.choice(NODES)
        self.scenario.command(node, "etl", "verify", f"{self.scenario.url(node)}/{DB}", name, *words, code=code)

    def consume(self) -> None:
        """Take all messages from the queue, and record the numbers of their events."""
        self.received.update(json.loads(body)["n"] for _, body in self.rabbit.take("events"))

    def fault(self) -> None:
        """Inject a fault of a node, a fault of PostgreSQL or its network, or both. Keep writing, and then end them."""
        scenario, wire, node, seconds = self.scenario, self.wire, self.rand.choice((*NODES, 4)), self.rand.uniform(1, 9)
        # Each fault is a pair of functions: the first begins it, and the second ends it.
        faults = {
            "kill": (lambda: scenario.kill(node), lambda: scenario.start(node)),
            "freeze": (lambda: scenario.freeze(node), lambda: scenario.thaw(node)),
            "crash PostgreSQL": (lambda: self.postgresql.stop(crash=True), self.postgresql.start),
            "stall the network": (wire.flows.clear, wire.flows.set),
            "break the network": (wire.flows.clear, lambda: (wire.break_all(), wire.flows.set())),
        }
        kinds = {self.rand.choice(["kill", "freeze"]), self.rand.choice(list(faults)[2:])}
        kinds = sorted(kinds, reverse=True) if self.rand.random() < 0.4 else [self.rand.choice(sorted(kinds))]
        scenario.step(f"{' and '.join(kinds)} (node {node}) for {seconds:.0f} s")
        for kind in kinds:
            faults[kind][0]()
            self.write(seconds / len(kinds), without=node)
        for kind in kinds:
            faults[kind][1]()

    def write(self, seconds: float, without: int = 0) -> None:
        """Make random changes for `seconds`. They go to any node except `without`, so that conflicts arise."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.number += 1
            node = self.rand.choice([candidate for candidate in NODES if candidate != without])
            id, lines = f"orders/{self.rand.randrange(DOCUMENTS)}", list(range(self.rand.randrange(4)))
            with contextlib.suppress(Refused, OSError):
                dice = self.rand.random()
                # Change a customer, or add one, which may reach PostgreSQL after its first order does.
                if dice < 0.1 or not self.customers:
                    is_new = dice < 0.03 or not self.customers
                    customer = f"customers/{self.number}" if is_new else self.rand.choice(self.customers)
                    self.put(node, customer, "Customers")
                    self.customers += [customer] * is_new
                    self.put(node, id, "Orders", lines=lines, customer=customer)
                elif dice < 0.2:
                    self.post(node)
                elif dice < 0.3:
                    self.scenario.delete(node, DB, id)
                else:
                    self.put(node, id, "Orders", lines=lines, customer=self.rand.choice(self.customers))
            if self.is_consuming and self.number % 10 == 0:
                self.consume()
            time.sleep(0.02)

    def post(self, node: int) -> None:
        """Store an event for the queue, and record that the database has acknowledged it."""
        self.put(node, f"events/{self.number}", "Events")
        self.posted.add(self.number)

    def put(self, node: int, id: str, collection: str, **fields: object) -> None:
        self.scenario.put(node, DB, id, {"n": self.number, **fields, "@metadata": {"@collection": collection}})

    def compare(self) -> None:
        """Wait until the nodes agree, both targets have the expected rows, and every event has arrived."""
        scenario, counts = self.scenario, f"/databases/{DB}/stats"
        scenario.wait(
            "no conflicts", lambda: not any(scenario.ask(n, "GET", counts)["CountOfConflicts"] for n in NODES)
        )
        scenario.wait("the nodes agree", lambda: self.expected(1) == self.expected(2) == self.expected(3), 90)
        for name, rows in (("PostgreSQL", self.in_sql), ("the other database", self.in_copy)):
            if not scenario.wait(f"{name} has the same rows", lambda rows=rows: rows() == self.expected(1), 120):
                scenario.expect("rows that differ", set(), set(rows()) ^ set(self.expected(1)))
        scenario.wait("each event has arrived", lambda: self.consume() or self.posted <= self.received, 120)

    def documents(self, node: int, database: str) -> list[tuple[str, dict]]:
        """Return the id and the content of each document whose id begins with `orders/`."""
        results = self.scenario.ask(node, "GET", f"/databases/{database}/docs?startsWith=orders/&pageSize=100000")[
            "Results"
        ]
        return [(document["@metadata"]["@id"], document) for document in results]

    def expected(self, node: int) -> list[tuple[str, int, int]]:
        """Return the rows (id, n, line) that a node's orders should produce.

        The line -1 stands for the order itself.
        """
        return sorted(
            (id, order["n"], line) for id, order in self.documents(node, DB) for line in (-1, *order["lines"])
        )

    def in_sql(self) -> list[tuple[str, int, int]]:
        """Return the rows in PostgreSQL, in the form of `expected`."""
        return sorted(self.sql.execute("SELECT id, n, -1 FROM orders UNION ALL SELECT id, n, line FROM lines"))

    def in_copy(self) -> list[tuple[str, int, int]]:
        """Return the documents of the target database, in the form of `expected`."""
        documents = self.documents(4, COPY)
        return sorted(
            (id.partition("/lines/")[0], document["n"], document.get("line", -1)) for id, document in documents
        )


def main() -> None:
    options = asked(__doc__)
    if options.seed is None:
        options.seed = first_seed("etl")
        move_on("etl", options.seed, options.seed + 1)
    print(f"seed {options.seed}", flush=True)
    scenario = Scenario("etl")
    try:
        Soak(scenario, random.Random(options.seed)).run(options.minutes * 60)
    finally:
        scenario.end()
    sys.exit("\n".join(scenario.failures) or 0)


if __name__ == "__main__":
    main()
