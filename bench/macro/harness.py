"""Helpers for the benchmarks of whole servers: they start processes, send requests, and measure time and memory."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import socket
import ssl
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, Self

from pynori.drill.launcher import LaunchedServer
from pynori.limits import QUERY_FIELD_SCANS_MAX
from pynori.runtime.system.host import cpu_time_ms
from pynori.runtime.system.resources import private_bytes

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
PYNORI = [sys.executable, "-m", "pynori"]
WARM_UP_RUNS = (
    QUERY_FIELD_SCANS_MAX + 1
)  # after which each query of a call has its automatic index, and no longer scans


class Served(LaunchedServer):
    """A listening server with one open connection to it. It gets a free port unless the settings name one."""

    def __init__(self, *settings: str, env: Mapping[str, str] | None = None) -> None:
        has_url = any(setting.startswith(("--url", "--ServerUrl")) for setting in settings)
        if not has_url:
            settings = (*settings, "--url=http://127.0.0.1:0")
        super().__init__(*settings, env=env, cwd=ROOT)
        self.wait_until_listening()
        self.connection = http.client.HTTPConnection(self.url.removeprefix("http://"), timeout=900)

    def call(self, method: str, path: str, body: Any = None) -> Any:
        """Send a request over the open connection, and return the JSON of the response."""
        self.connection.request(method, path, encoded(body))
        response = self.connection.getresponse()
        data = response.read()
        assert response.status < 300, (path, response.status, data[:500])
        return json.loads(data) if data else None

    def close(self) -> None:
        self.connection.close()
        self.stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


@contextlib.contextmanager
def spawned(command: list[str]) -> Iterator[subprocess.Popen[bytes]]:
    """Run a command for the length of a `with` block."""
    process = subprocess.Popen(command, cwd=ROOT, stdout=subprocess.DEVNULL)
    try:
        yield process
    finally:
        process.terminate()
        process.wait(60)


@contextlib.contextmanager
def running(command: list[str], url: str, tls: ssl.SSLContext | None = None) -> Iterator[subprocess.Popen[bytes]]:
    """Run any server, such as RavenDB, for the length of a `with` block, which begins when it responds at `url`."""
    with spawned(command) as process:
        deadline = time.monotonic() + 60
        while True:
            try:
                urllib.request.urlopen(url + "/build/version", timeout=1, context=tls).close()
                break
            except OSError:
                if time.monotonic() > deadline or process.poll() is not None:
                    raise SystemExit(f"no answer from: {' '.join(command)}") from None
                time.sleep(0.05)
        yield process


@contextlib.contextmanager
def processes(commands: list[list[str]]) -> Iterator[None]:
    """Run several commands, without their output, for the length of a `with` block."""
    quiet = subprocess.DEVNULL
    started = [subprocess.Popen(command, cwd=ROOT, stdout=quiet, stderr=quiet) for command in commands]
    try:
        yield
    finally:
        for process in started:
            process.terminate()
        for process in started:
            process.wait(20)


def build_release(commit: str) -> list[str]:
    """Build a release unless it is there, and return the command that runs its server."""
    script = f"from tests.system.upgrade.releases import build_release; print(build_release({commit!r}))"
    built = subprocess.run([sys.executable, "-c", script], cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True)
    folder = Path(built.stdout.splitlines()[-1])
    return ["env", "-C", str(folder), f"PYTHONPATH={folder}:{folder / 'ext'}", *PYNORI, "serve"]


def require_mongodb_release(client: Any) -> str:
    """Return the version of a PyMongo client's server. End the run for a debug build, which is many times slower."""
    build = client.server_info()
    if build["debug"]:
        sys.exit(f"MongoDB must be a release build, got a debug build of {build['version']}")
    return str(build["version"])


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def encoded(body: Any) -> bytes | None:
    return body if body is None or isinstance(body, bytes) else json.dumps(body).encode()


def fetch(method: str, url: str, body: Any = None) -> Any:
    """Send a request over a new connection, and return the JSON of the response."""
    request = urllib.request.Request(url, encoded(body), {"Content-Type": "application/json"}, method=method)
    with urllib.request.urlopen(request, timeout=900) as response:
        return json.loads(response.read() or b"{}")


def wait_for(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if holds():
                return
        time.sleep(0.05)
    sys.exit(f"waited in vain for {what}")


def seconds(call: Callable[..., object], *arguments: Any) -> float:
    began = time.perf_counter()
    call(*arguments)
    return time.perf_counter() - began


def document(size_bytes: int) -> str:
    """Return the JSON text of an order that has about this size."""
    lines = []
    while len(json.dumps(lines)) < size_bytes - 120:
        number = len(lines)
        lines.append({"Product": f"products/{number}", "Quantity": number, "Price": number * 1.25})
    return json.dumps({"Company": "companies/1", "Lines": lines, "@metadata": {"@collection": "Orders"}})


def processor_seconds(pid: int) -> float:
    """Return the CPU time that a process and its children, running or ended, have used so far."""
    ended_user, ended_system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
    total_s = cpu_time_ms(pid) / 1_000 + (int(ended_user) + int(ended_system)) / os.sysconf("SC_CLK_TCK")
    for child in children(pid):
        with contextlib.suppress(OSError):  # the child has ended
            total_s += processor_seconds(child)
    return total_s


def children(pid: int) -> list[int]:
    """Return the ids of the processes that the threads of a process have started."""
    ids: list[int] = []
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):  # the thread has ended
            ids += map(int, (thread / "children").read_text().split())
    return ids


def private_megabytes(pid: int) -> int:
    """Return the memory of a process and its children, without mapped files, whose pages the kernel can reclaim."""
    return sum(map(private_bytes, (pid, *children(pid)))) >> 20
