"""Server processes that a test kills and restarts, and a fixture with a cluster of three."""

from __future__ import annotations

import json
import urllib.request
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Self

import pytest

from pynori.drill.launcher import SERVE, LaunchedServer, find_damage
from tests.ports import reserve
from tests.waiting import WAIT_SECONDS, wait_until

ROOT = Path(__file__).resolve().parents[1]
ANY_PORT_URL = "http://127.0.0.1:0"  # the server chooses a free port
STOP_SECONDS_MAX = 20


class RestartableServer:
    """A server that chooses a free port at its first start, and keeps the port and its files for later starts."""

    def __init__(self, directory: Path, *options: str, command: Sequence[str] = SERVE) -> None:
        self.command = command
        self.directory = directory
        self.url = ANY_PORT_URL
        self._options = options

    def start(self) -> Self:
        """Start the server and wait until it listens."""
        options = ("--url", self.url, "--data-dir", self.directory, *self._options)
        self._server = LaunchedServer(*options, command=self.command, cwd=ROOT)
        self.process = self._server.process
        self.url = self._server.wait_until_listening().url
        return self

    def kill(self) -> None:
        """Kill the server with SIGKILL, and reserve its port for the next start."""
        self._server.kill()
        port = int(self.url.rpartition(":")[2])
        reserve(port)

    def ask(self, method: str, target: str, body: Any = None, timeout: float = WAIT_SECONDS) -> Any:
        """Send a request with a JSON body. Return the JSON of the response, or None if the response is empty."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + target, data, method=method)
        with urllib.request.urlopen(request, timeout=timeout) as response:
            text = response.read()
        return json.loads(text) if text else None


def stop_all(servers: list[RestartableServer]) -> list[int]:
    """Send SIGTERM to all servers at once, and return their exit codes."""
    for server in servers:
        server.process.terminate()
    return [server.process.wait(STOP_SECONDS_MAX) for server in servers]


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[list[RestartableServer]]:
    """Yield three servers that form a cluster. After the test, each must stop cleanly and leave sound files."""
    servers = [RestartableServer(tmp_path / name).start() for name in ("a", "b", "c")]

    def knows_all_members(server: RestartableServer) -> bool:
        return len(server.ask("GET", "/cluster/topology")["Topology"]["Members"]) == 3

    try:
        for joining in servers[1:]:
            servers[0].ask("PUT", f"/admin/cluster/node?url={joining.url}")
        wait_until(lambda: all(map(knows_all_members, servers)), ignore=(OSError,))
        yield servers
    finally:
        exit_codes = stop_all(servers)
    assert exit_codes == [0, 0, 0]
    for server in servers:
        assert find_damage(server.directory) is None
