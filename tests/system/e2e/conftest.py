"""Fixtures for end-to-end tests: `serve` starts a real server process, and `command_line` runs a `pynori` command."""

import json
import os
import subprocess
import urllib.request
from collections.abc import Callable
from typing import Any

import pytest

from pynori.drill.launcher import PYNORI, LaunchedServer
from tests.servers import ANY_PORT_URL, ROOT, STOP_SECONDS_MAX


class ServerProcess(LaunchedServer):
    """A server on a free port, with its log captured. A `with` block waits until it listens, and ends by killing it."""

    def __init__(self, *options: str) -> None:
        super().__init__("--url", ANY_PORT_URL, *options, cwd=ROOT, stderr=subprocess.PIPE)

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Send a request and return the JSON of the response. An error status raises `urllib.error.HTTPError`."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, method=method)
        with urllib.request.urlopen(request, timeout=20) as response:
            return json.loads(response.read() or b"null")

    def text(self, path: str) -> str:
        """Send a GET request and return the body of the response as text."""
        with urllib.request.urlopen(self.url + path, timeout=20) as response:
            return str(response.read().decode())

    def terminate(self) -> tuple[int, str]:
        """Stop the server with SIGTERM. Return its exit code and what it wrote to standard error."""
        self.process.terminate()
        _, log = self.process.communicate(timeout=STOP_SECONDS_MAX)
        return self.process.returncode, log

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.communicate()  # the pipes end when the server's own child processes have exited too


Serve = type[ServerProcess]
CommandLine = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture
def serve() -> Serve:
    """Return what starts a server with the given options: `with serve("--data-dir", folder) as server`."""
    return ServerProcess


@pytest.fixture
def command_line() -> CommandLine:
    """Return a function that runs `pynori` with the given arguments, and returns the finished process."""

    def run(*arguments: str) -> subprocess.CompletedProcess[str]:
        environment = {**os.environ, "COLUMNS": "200"}
        command = [*PYNORI, *arguments]
        return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=60, env=environment)

    return run
