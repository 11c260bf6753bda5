"""The server processes of a drill. Node n listens on 127.0.0.n, and all of them run the key-value service."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from random import Random
from typing import Any

from pynori.client.http import HttpClient, RequestFailed, ServerNotReachable
from pynori.drill.launcher import LaunchedServer, find_damage
from pynori.drill.relays import Relays
from pynori.errors import OperationFailed
from pynori.runtime.net.address import SERVER, Address
from pynori.runtime.net.sockets import require_free
from pynori.runtime.reporting.problems import Severity
from pynori.runtime.scheduling.loop_thread import LoopThread

MULTI_MASTER = {"Replication.Consistency": "Eventual"}  # the settings of such a database
FAILURES = (RequestFailed, ServerNotReachable)
WAIT_S = 120.0  # for a start, and for a cluster to settle; the machine may be busy
SETTINGS = (
    "--rotate-after", "2", "--rehab-after", "5", "--total-shards", "16", "--rebalance-shards-per-second", "4",
    "--disk-free-warn-percent", "0", "--disk-free-refuse-percent", "0", "--disk-free-refuse-mb", "16",
)  # fmt: skip


class Nodes:
    """`members` form the cluster, and the first three of them, the `holders`, have its databases."""

    def __init__(self, folder: Path, count: int) -> None:
        self.folder = folder
        self.members = tuple(range(1, count + 1))
        self.holders = self.members[:3]
        self.spare = count + 1  # joins and leaves
        self.clone = count + 2  # is started on a copy of a member's files
        self.databases: list[str] = []
        self.environments: dict[int, dict[str, str]] = {}  # further variables of a node
        self.processes: dict[int, subprocess.Popen[str]] = {}
        self.relays = Relays()
        self.thread = LoopThread("drill", asyncio.new_event_loop())
        self._port = self._free_ports()

    def address(self, node: int, offset: int = 0) -> Address:
        """Return an address of a node. `offset` is 0 for HTTP, 1 for gRPC and 2 for the relay."""
        return Address(SERVER.scheme, f"127.0.0.{node}", self._port + offset)

    def directory(self, node: int) -> Path:
        return self.folder / f"node{node}"

    def _free_ports(self) -> int:
        """Return the first of three consecutive ports that are free at every node's address.

        They are below the kernel's ephemeral range, so that no client takes one while its node is down.
        """
        for port in Random().sample(range(10_000, 32_000), 100):
            self._port = port
            try:
                for node in (*self.members, self.spare, self.clone):
                    for offset in range(3):
                        require_free(self.address(node, offset))
            except OSError:
                continue
            return port
        raise OperationFailed("no free ports were found at the addresses 127.0.0.1 and following")

    # ------------------------------------------------------------ processes

    def start(self, *nodes: int) -> None:
        """Start nodes and wait until they respond. Raise OperationFailed if one does not."""
        for node in nodes:
            self.processes[node] = self.spawn(node, node)
        for node in nodes:
            self.require(f"node {node} starts", lambda: self.ask(node, "GET", "/build/version"))  # noqa: B023

    def spawn(self, node: int, named_as: int) -> subprocess.Popen[str]:
        """Start a server with the address and the directory of `node`. The caller sees to its end."""
        inherited = {
            name: value for name, value in os.environ.items() if not name.startswith(("PYNORI_", "RAVEN", "NORIKV_"))
        }
        self.thread.run(self.relays.open(node, self.address(node, 2), self.address(node)))
        environment = inherited | self.environments.get(node, {})
        with (self.folder / f"node{node}.log").open("ab") as log:
            return LaunchedServer(*self._options(node, named_as), env=environment, stdout=log, stderr=log).process

    def _options(self, node: int, named_as: int) -> list[str]:
        def rpc_address(number: int) -> str:
            return f"127.0.0.{number}:{self._port + 1}"

        options = [
            f"--url={self.address(node)}",
            f"--public-url={self.address(node, 2)}",
            f"--rpc-addr={rpc_address(node)}",
            f"--node-id=node{named_as}",
            f"--data-dir={self.directory(node)}",
        ]
        if len(self.members) > 1:
            options += ["--seed-nodes", ",".join(map(rpc_address, self.holders))]
        return [*options, *SETTINGS]

    def kill(self, *nodes: int) -> None:
        self.signal(nodes, signal.SIGKILL)
        for node in nodes:
            self.processes.pop(node).wait()

    def signal(self, nodes: Iterable[int], number: int) -> None:
        for node in nodes:
            self.processes[node].send_signal(number)

    def stop_all(self) -> list[str]:
        """Stop all nodes, and return the problems found. Each must stop on SIGTERM and leave sound files."""
        self.relays.cuts.clear()
        self.signal(self.processes, signal.SIGCONT)
        self.signal(self.processes, signal.SIGTERM)
        problems = []
        for node, process in self.processes.items():
            try:
                if code := process.wait(WAIT_S):
                    problems.append(f"node {node} ended with exit code {code}")
            except subprocess.TimeoutExpired:
                problems.append(f"node {node} does not stop on SIGTERM")
                continue
            damage = find_damage(self.directory(node))
            if damage is not None:
                problems.append(f"the files of node {node} are not sound: {damage}")
        return problems

    def close(self) -> None:
        self.kill(*self.processes)
        self.thread.run(self._close())
        self.thread.close()

    async def _close(self) -> None:
        self.relays.close()
        others = asyncio.all_tasks() - {asyncio.current_task()}
        for task in others:
            task.cancel()
        await asyncio.gather(*others, return_exceptions=True)

    def memory_bytes(self, node: int) -> int:
        """Return a node's anonymous memory.

        The pages of mapped files do not count, since the kernel may reclaim them.
        """
        lines = Path(f"/proc/{self.processes[node].pid}/status").read_text().splitlines()
        return sum(int(line.split()[1]) * 1_024 for line in lines if line.startswith("RssAnon:"))

    # ------------------------------------------------------------ requests

    def ask(self, node: int, method: str, path: str, body: object = None, timeout_s: float = 20.0) -> Any:
        """Send one request to a node on a new connection, and return the decoded response. Raises: FAILURES."""
        with HttpClient(str(self.address(node)), int(timeout_s * 1_000)) as client:
            return client.call(method, path, body)

    def form(self) -> None:
        self.start(*self.members)

        def is_formed() -> bool:
            known = (self.ask(node, "GET", "/admin/shards")["Nodes"] for node in self.members)
            states = [[each["State"] for each in some] for some in known]
            has_all = all(each == ["alive"] * len(self.members) for each in states)
            return has_all and not self.ask(1, "GET", "/cluster/topology")["Topology"]["Promotables"]

        self.require("the nodes form a cluster", is_formed)

    def create(self, database: str, settings: dict[str, str] | None = None) -> None:
        record = {"Topology": self.placement(), "Settings": settings or {}}
        self.ask(1, "PUT", f"/admin/databases?name={database}", record)
        self.databases.append(database)
        self.require_open(self.holders)

    def placement(self) -> dict[str, list[str]]:
        """Return the topology of a new database on the holders. If no other node runs, it leaves all to the cluster."""
        if len(self.processes) == len(self.holders):
            return {}
        return {"Members": [self.tag(node) for node in self.holders]}

    def tag(self, node: int) -> str:
        return str(self.ask(node, "GET", "/cluster/node-info")["NodeTag"])

    def unhealthy(self) -> list[str]:
        """Return a description of each member that does not report itself healthy. The workloads cause conflicts."""
        states = {node: self.ask(node, "GET", "/health") for node in self.members}
        return [
            f"node {node} stays {state['status']}: {state.get('problems')}"
            for node, state in states.items()
            if state["status"] != "healthy" and not _has_only_conflicts(state)
        ]

    def require_open(self, nodes: Sequence[int]) -> None:
        """Wait until these nodes serve all databases. Raises: OperationFailed."""
        paths = [f"/databases/{database}/stats" for database in self.databases]
        self.require("the databases open", lambda: all(self.ask(node, "GET", path) for node in nodes for path in paths))

    def require(self, what: str, holds: Callable[[], object]) -> None:
        """Wait until something is true. Raises: OperationFailed."""
        if problems := self.settle(lambda: [] if holds() else ["it did not happen in time"]):
            raise OperationFailed(f"expected that {what}, but {problems[0]}")

    def settle(self, problems: Callable[[], list[str]]) -> list[str]:
        """Wait until there are no problems. Returns those that are left after WAIT_S, or at once if a node has died."""
        until = time.monotonic() + WAIT_S
        while True:
            if ended := [
                (node, process.returncode) for node, process in self.processes.items() if process.poll() is not None
            ]:
                return [f"node {node} has ended by itself with exit code {code}" for node, code in ended]
            try:
                remaining = problems()
            except FAILURES as error:
                remaining = [f"a request fails: {error}"]
            if not remaining or time.monotonic() > until:
                return remaining
            time.sleep(0.2)


def _has_only_conflicts(health: dict[str, Any]) -> bool:
    keys = {problem["key"] for problem in health["details"] if problem["severity"] != Severity.HINT.value}
    return keys == {"conflicts"}
