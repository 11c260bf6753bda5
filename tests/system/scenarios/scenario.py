"""The class `Scenario`: a set of server processes, requests to them, and a record of what was observed.

Node n listens on 127.0.0.n, so every node has an address of its own and all have the same port. An observation that is
not as expected is recorded as a failure, and the script goes on, since what follows often shows the cause.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote

from pynori.drill.launcher import PYNORI, SERVE, LaunchedServer, find_damage
from tests.ports import free_port, reserve
from tests.servers import ROOT
from tests.system.scenarios.network import Network

WAIT_S = 20.0
POLL_S = 0.05
# The grace periods are short, so that the cluster reacts to a failed node within seconds.
SETTINGS = (
    "--rotate-after=2",
    "--rehab-after=5",
    "--replace-after=20",
    "--unsecured-access-allowed=PrivateNetwork",
)


class Refused(Exception):
    """A node has responded with an error status."""

    def __init__(self, status: int, body: dict[str, Any]) -> None:
        super().__init__(f"{status}: {body.get('Message')}")
        self.status = status
        self.body = body


class Scenario:
    """Runs nodes with the numbers 1 to 9, and records observations. The caller must call `end`, and look at `failures`.

    The nodes run in the namespaces of `network`, where they can be cut off from each other, or else on loopback
    addresses. A `quiet` scenario does not print its observations.
    """

    def __init__(self, name: str, quiet: bool = False, network: Network | None = None) -> None:
        self.name = name
        self.network = network
        self.failures: list[str] = []
        self.observations = 0
        self.closers = contextlib.ExitStack()  # closes the clients before the nodes stop
        self.environments: dict[int, dict[str, str]] = {}  # further variables for a node's next start
        self._quiet = quiet
        self._directory = Path(tempfile.mkdtemp(prefix=f"pynori-scenario-{name}-"))
        self.backups = self._directory / "backups"  # a folder that all nodes share
        self._port = free_port()
        self._servers: dict[int, LaunchedServer] = {}
        self._logs = (self._directory / "log").open("a")

    # ---- nodes

    def url(self, node: int) -> str:
        host = f"127.0.0.{node}" if self.network is None else self.network.host(node)
        return f"http://{host}:{self._port}"

    def serve_command(self, node: int) -> list[str]:
        """Return the command that starts a node. Subclasses add options to it."""
        return [*SERVE, "--url", self.url(node), "--data-dir", str(self.directory(node)), *SETTINGS]

    def start(self, *nodes: int) -> None:
        """Start nodes, or restart them on their files, and wait until they listen."""
        for node in nodes:
            command = self.serve_command(node)
            if self.network is not None:
                command = [*self.network.command(node), *command]
            environment = os.environ | self.environments.get(node, {})
            self._servers[node] = LaunchedServer(command=command, cwd=ROOT, env=environment, stderr=self._logs)
        for node in nodes:
            self._servers[node].wait_until_listening()

    def kill(self, *nodes: int) -> None:
        """Kill nodes with SIGKILL, all at the same moment."""
        for node in nodes:
            self._servers[node].process.kill()
        for node in nodes:
            self._servers.pop(node).process.wait(10)
        reserve(self._port)

    def stop(self, node: int) -> None:
        """Stop a node with SIGTERM, and expect the exit code 0."""
        exit_code = self._servers.pop(node).stop()
        self.expect(f"node {node} stops on SIGTERM", 0, exit_code)
        reserve(self._port)

    def freeze(self, node: int) -> None:
        """Suspend a node until `thaw`. Its connections stay open, but it does not respond."""
        self._servers[node].process.send_signal(signal.SIGSTOP)

    def thaw(self, node: int) -> None:
        self._servers[node].process.send_signal(signal.SIGCONT)

    def directory(self, node: int) -> Path:
        return self._directory / f"node{node}"

    def log_text(self) -> str:
        """Return what all nodes have logged so far."""
        return (self._directory / "log").read_text()

    def process_id(self, node: int) -> int:
        return self._servers[node].process.pid

    @property
    def running(self) -> list[int]:
        return sorted(self._servers)

    def end(self) -> None:
        """Stop all nodes, and expect each to exit cleanly and leave sound files. The files are kept after a failure."""
        self.closers.close()
        for node, server in sorted(self._servers.items()):
            self.thaw(node)
            try:
                self.expect(f"node {node} stops on SIGTERM", 0, server.stop(timeout_s=30))
            except subprocess.TimeoutExpired:
                self.expect(f"node {node} stops on SIGTERM", 0, "it hangs")
                server.kill()
        for directory in sorted(self._directory.glob("node*")):
            self.expect(f"damage in the files of {directory.name}", None, find_damage(directory))
        self._logs.close()
        if self.failures:
            self._print(f"      files and log are kept in {self._directory}")
        else:
            shutil.rmtree(self._directory)

    # ---- requests

    def ask(self, node: int, method: str, path: str, body: Any = None, timeout_s: float = 20.0) -> Any:
        """Send a request to a node. Return the JSON of the response, or None if the response is empty.

        Raises `Refused` for an error status, and `OSError` if the node does not respond.
        """
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url(node) + path, data, method=method)
        try:
            with urllib.request.urlopen(request, timeout=timeout_s) as response:
                text = response.read()
        except urllib.error.HTTPError as error:
            text = error.read()
            try:
                error_body = json.loads(text or b"{}")
            except ValueError:
                error_body = {"Message": text[:200].decode("utf-8", "replace")}
            raise Refused(error.code, error_body) from None
        return json.loads(text) if text else None

    def command(self, node: int, *arguments: str | Path, code: int = 0) -> str:
        """Run `pynori` against a node, expect the exit code `code`, and return all that the command prints."""
        result = subprocess.run(
            [*PYNORI, *arguments],
            cwd=ROOT,
            env={**os.environ, "PYNORI_URL": self.url(node)},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        description = f"pynori {arguments[0]} {arguments[1]} ends [{_shorten(repr(result.stdout))}]"
        self.expect(description, code, result.returncode)
        return result.stdout

    def restore(self, node: int, backup: Path, db: str) -> None:
        self.command(node, "restore", backup, f"{self.url(node)}/{db}", "--disable-tasks")

    def tag(self, node: int) -> str:
        return str(self.ask(node, "GET", "/cluster/node-info")["NodeTag"])

    def put(self, node: int, db: str, id: str, document: dict[str, Any]) -> Any:
        return self.ask(node, "PUT", f"/databases/{db}/docs?id={quote(id)}", document)

    def get(self, node: int, db: str, id: str) -> dict[str, Any] | None:
        """Return a document, or None if there is none. A conflict or a missing database raises `Refused`."""
        try:
            results = self.ask(node, "GET", f"/databases/{db}/docs?id={quote(id)}")["Results"]
        except Refused as refused:
            if refused.status == 404:
                return None
            raise
        return results[0] if results else None

    def field(self, node: int, db: str, id: str, name: str) -> Any:
        """Return one field of a document, or None if there is no such document."""
        return (self.get(node, db, id) or {}).get(name)

    def delete(self, node: int, db: str, id: str) -> Any:
        return self.ask(node, "DELETE", f"/databases/{db}/docs?id={quote(id)}")

    def attach(self, node: int, db: str, id: str, text: str) -> None:
        """Store the JSON of a text as the document's attachment `note`."""
        self.ask(node, "PUT", f"/databases/{db}/attachments?id={quote(id)}&name=note", text)

    def attached(self, node: int, db: str, id: str) -> Any:
        """Return the text that `attach` has stored."""
        return self.ask(node, "GET", f"/databases/{db}/attachments?id={quote(id)}&name=note")

    def create(self, node: int, db: str, factor: int = 1, members: list[str] | None = None) -> Any:
        """Create a multi-master database with a replication factor, or on named nodes."""
        record: dict[str, Any] = {"DatabaseName": db, "Settings": {"Replication.Consistency": "Eventual"}}
        if members:
            record["Topology"] = {"Members": members}
        return self.ask(node, "PUT", f"/admin/databases?name={db}&replicationFactor={factor}", record)

    def join(self, node: int, *others: int) -> None:
        """Add the other nodes to the cluster of `node`, and wait until each is a voting member."""
        for other in others:
            self.ask(node, "PUT", f"/admin/cluster/node?url={quote(self.url(other), safe='')}")
            self.wait(
                f"node {other} becomes a member",
                lambda other=other: self.url(other) in self.cluster(node)["Topology"]["Members"].values(),
            )

    def cluster(self, node: int) -> dict[str, Any]:
        """Return the topology of the cluster as `node` sees it."""
        return self.ask(node, "GET", "/cluster/topology")

    def group(self, node: int, db: str) -> dict[str, list[str]]:
        """Return the tags of a database's nodes by role, as `node` reports them to clients."""
        topology = self.ask(node, "GET", f"/topology?name={db}")
        tags_by_role: dict[str, list[str]] = {"Member": [], "Rehab": [], "Promotable": []}
        for entry in [*topology["Nodes"], *topology["Promotables"]]:
            tags_by_role[entry["ServerRole"]].append(entry["ClusterTag"])
        return tags_by_role

    # ---- observations

    def expect(self, what: str, expected: Any, seen: Any) -> bool:
        """Record an observation, and return whether it is as expected. A difference is added to `failures`."""
        self.observations += 1
        if expected == seen:
            self._print(f"ok    {what}: {_shorten(seen)}")
            return True
        self._print(f"FAIL  {what}: {_shorten(seen)}, expected {expected}")
        self.failures.append(f"{what}: expected {expected}, seen {seen}")
        return False

    def expect_at_most(self, what: str, seen: float, limit: float, unit: str) -> None:
        """Expect that a measured value does not exceed its limit."""
        self.expect(f"{what} is {seen:.1f} {unit}, at most {limit:g}", True, seen <= limit)

    def expect_rejection(self, what: str, call: Callable[[], Any], *words: str) -> None:
        """Expect that `call` fails within 10 seconds, with a message that contains these words."""
        start_time = time.monotonic()
        try:
            outcome = f"it was done: {call()}"
        except Refused as rejection:
            outcome = str(rejection)
        except OSError as error:
            outcome = f"no answer: {error}"
        is_in_time = time.monotonic() - start_time < 10
        missing_words = [word for word in words if word.lower() not in outcome.lower()]
        description = f"{what} is refused within 10 s and says why [{_shorten(outcome)}]"
        self.expect(description, ([], True), (missing_words, is_in_time))

    def wait(self, what: str, holds: Callable[[], Any], seconds: float = WAIT_S) -> bool:
        """Expect that `holds` returns something true within `seconds`, and return whether it did."""
        start_time = time.monotonic()
        last_result: Any = None
        while time.monotonic() - start_time < seconds:
            try:
                last_result = holds()
                if last_result:
                    return self.expect(f"{what} (after {time.monotonic() - start_time:.1f} s)", True, True)
            except (Refused, OSError, KeyError) as error:
                last_result = error
            time.sleep(POLL_S)
        return self.expect(what, True, f"not within {seconds:g} s, last {last_result!r}")

    def step(self, text: str) -> None:
        """Print a heading for the observations that follow."""
        self._print(f"----  {self.name}: {text}")

    def _print(self, line: str) -> None:
        if not self._quiet:
            print(line, flush=True)


def _shorten(value: Any) -> str:
    text = str(value)
    return text if len(text) <= 160 else text[:157] + "..."
