"""Stops nodes, PostgreSQL and the network between them while documents change; then compares both sides row by row.

python -m tests.etl.soak [MINUTES] [--seed N]
"""

from __future__ import annotations

import contextlib
import random
import socket
import sys
import threading
import time

from tests.soak_seeds import asked, first_seed, move_on
from tests.sql.servers import PostgreSql
from tests.walk.stage import Refused, Stage

DB, COPY, NODES, DOCUMENTS = "Soak", "Copy", (1, 2, 3), 300
TO_SQL = "loadToorders({ n: this.n }); for (const line of this.lines) loadTolines({ n: this.n, line })"
TO_DOCUMENTS = "loadToOrders({ n: this.n }); for (const line of this.lines) loadToLines({ n: this.n, line })"


class Wire:
    """Forwards a port of loopback. It can hold the traffic back, and break its connections."""

    def __init__(self, port: int) -> None:
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port, self._to = self.listener.getsockname()[1], port
        self.flows = threading.Event()
        self.flows.set()
        self._sockets: set[socket.socket] = set()
        threading.Thread(target=self._accept, daemon=True).start()

    def break_all(self) -> None:
        for each in list(self._sockets):
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)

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
    """Node 4 is a server of its own, with the target database."""

    def __init__(self, stage: Stage, rand: random.Random) -> None:
        self.stage, self.rand, self.number = stage, rand, 0
        self.postgresql = PostgreSql(fsync="on")
        stage.closers.callback(self.postgresql.remove)
        self.sql = self.postgresql.new_database()
        self.wire = Wire(self.postgresql.port)

    def run(self, seconds: float) -> None:
        stage = self.stage
        self.set_up()
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.fault()
            self.write(self.rand.uniform(0, 2))
            if self.rand.random() < 0.2:  # later changes would hide a lost one
                self.compare()
        self.compare()
        for task in stage.ask(1, "GET", f"/databases/{DB}/etl/stats")["Results"]:
            stage.see(f"failed documents of {task['TaskName']}", [], task["Stats"][0]["Statistics"]["FailedDocuments"])

    def set_up(self) -> None:
        stage = self.stage
        stage.start(*NODES, 4)
        stage.create(1, "First")
        stage.join(1, 2, 3)
        stage.create(1, DB, 3)
        stage.create(4, COPY)
        stage.ask(1, "POST", f"/admin/replication/conflicts/solver?name={DB}", {"ResolveToLatest": True})
        self.sql.execute("CREATE TABLE orders (id text, n int); CREATE TABLE lines (id text, n int, line int)")
        tables = [{"TableName": name, "DocumentIdColumn": "id"} for name in ("orders", "lines")]
        for string, script in (
            ({"Type": "Sql", "ConnectionString": self.sql.url_at(self.wire.port)}, TO_SQL),
            ({"Type": "Raven", "Database": COPY, "TopologyDiscoveryUrls": [stage.url(4)]}, TO_DOCUMENTS),
        ):
            name, transforms = string["Type"], [{"Name": "s", "Collections": ["Orders"], "Script": script}]
            stage.ask(1, "PUT", f"/databases/{DB}/admin/connection-strings", string | {"Name": name})
            task = {"EtlType": name, "Name": name, "ConnectionStringName": name, "Transforms": transforms}
            stage.ask(1, "PUT", f"/databases/{DB}/admin/etl", task | {"SqlTables": tables})

    def fault(self) -> None:
        stage, wire, node, seconds = self.stage, self.wire, self.rand.choice((*NODES, 4)), self.rand.uniform(1, 9)
        faults = {
            "kill": (lambda: stage.kill(node), lambda: stage.start(node)),
            "freeze": (lambda: stage.freeze(node), lambda: stage.thaw(node)),
            "crash PostgreSQL": (lambda: self.postgresql.stop(crash=True), self.postgresql.start),
            "stall the network": (wire.flows.clear, wire.flows.set),
            "break the network": (wire.flows.clear, lambda: (wire.break_all(), wire.flows.set())),
        }
        kinds = {self.rand.choice(["kill", "freeze"]), self.rand.choice(list(faults)[2:])}
        kinds = sorted(kinds, reverse=True) if self.rand.random() < 0.4 else [self.rand.choice(sorted(kinds))]
        stage.step(f"{' and '.join(kinds)} (node {node}) for {seconds:.0f} s")
        for kind in kinds:
            faults[kind][0]()
            self.write(seconds / len(kinds), without=node)
        for kind in kinds:
            faults[kind][1]()

    def write(self, seconds: float, without: int = 0) -> None:
        """On any node, so that conflicts arise."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.number += 1
            node = self.rand.choice([each for each in NODES if each != without])
            id, lines = f"orders/{self.rand.randrange(DOCUMENTS)}", list(range(self.rand.randrange(4)))
            with contextlib.suppress(Refused, OSError):
                if self.rand.random() < 0.15:
                    self.stage.delete(node, DB, id)
                else:
                    document = {"n": self.number, "lines": lines, "@metadata": {"@collection": "Orders"}}
                    self.stage.put(node, DB, id, document)
            time.sleep(0.02)

    def compare(self) -> None:
        stage, counts = self.stage, f"/databases/{DB}/stats"
        stage.wait("no conflicts", lambda: not any(stage.ask(n, "GET", counts)["CountOfConflicts"] for n in NODES))
        stage.wait("the nodes agree", lambda: self.expected(1) == self.expected(2) == self.expected(3), 90)
        for name, rows in (("PostgreSQL", self.in_sql), ("the other database", self.in_copy)):
            if not stage.wait(f"{name} has the same rows", lambda rows=rows: rows() == self.expected(1), 120):
                stage.see("rows that differ", set(), set(rows()) ^ set(self.expected(1)))

    def documents(self, node: int, database: str) -> list[tuple[str, dict]]:
        found = self.stage.ask(node, "GET", f"/databases/{database}/docs?startsWith=orders/&pageSize=100000")["Results"]
        return [(each["@metadata"]["@id"], each) for each in found]

    def expected(self, node: int) -> list[tuple[str, int, int]]:
        """The line -1 is the order itself."""
        return sorted((id, each["n"], line) for id, each in self.documents(node, DB) for line in (-1, *each["lines"]))

    def in_sql(self) -> list[tuple[str, int, int]]:
        return sorted(self.sql.execute("SELECT id, n, -1 FROM orders UNION ALL TABLE lines"))

    def in_copy(self) -> list[tuple[str, int, int]]:
        found = self.documents(4, COPY)
        return sorted((id.partition("/lines/")[0], each["n"], each.get("line", -1)) for id, each in found)


def main() -> None:
    options = asked(__doc__)
    if options.seed is None:
        options.seed = first_seed("etl")
        move_on("etl", options.seed, options.seed + 1)
    print(f"seed {options.seed}", flush=True)
    stage = Stage("etl")
    try:
        Soak(stage, random.Random(options.seed)).run(options.minutes * 60)
    finally:
        stage.end()
    sys.exit("\n".join(stage.failures) or 0)


if __name__ == "__main__":
    main()
