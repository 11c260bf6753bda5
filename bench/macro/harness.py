"""What the benchmarks of whole servers share: processes, requests, waits, and what is measured of a process."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import socket
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Self

from pynori.runtime.resources import private_bytes

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
PYNORI = [sys.executable, "-m", "pynori"]


class Served:
    """A `pynori serve` that listens, on a free port unless the settings name one."""

    def __init__(self, *settings: str) -> None:
        has_url = any(each.startswith(("--url", "--ServerUrl")) for each in settings)
        command = [*PYNORI, "serve", *settings, *([] if has_url else ["--url=http://127.0.0.1:0"])]
        self.process = subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True)
        line = next((each for each in self.process.stdout or () if each.startswith("Server available on:")), None)
        if line is None:
            sys.exit(f"the server exited with code {self.process.wait()} before it listened")
        self.url = line.split()[-1]
        self.connection = http.client.HTTPConnection(self.url.removeprefix("http://"), timeout=900)

    def call(self, method: str, path: str, body: Any = None) -> Any:
        """A request over the one connection that stays open."""
        self.connection.request(method, path, encoded(body))
        response = self.connection.getresponse()
        data = response.read()
        assert response.status < 300, (path, response.status, data[:500])
        return json.loads(data) if data else None

    def close(self) -> None:
        self.connection.close()
        self.process.terminate()
        self.process.wait(60)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


@contextlib.contextmanager
def spawned(command: list[str]) -> Iterator[subprocess.Popen[bytes]]:
    process = subprocess.Popen(command, cwd=ROOT, stdout=subprocess.DEVNULL)
    try:
        yield process
    finally:
        process.terminate()
        process.wait(60)


@contextlib.contextmanager
def running(command: list[str], url: str) -> Iterator[subprocess.Popen[bytes]]:
    """A server process, from its first answer to its end."""
    with spawned(command) as process:
        deadline = time.monotonic() + 60
        while True:
            try:
                urllib.request.urlopen(url + "/build/version", timeout=1).close()
                break
            except OSError:
                if time.monotonic() > deadline or process.poll() is not None:
                    raise SystemExit(f"no answer from: {' '.join(command)}") from None
                time.sleep(0.05)
        yield process


@contextlib.contextmanager
def processes(commands: list[list[str]]) -> Iterator[None]:
    quiet = subprocess.DEVNULL
    started = [subprocess.Popen(each, cwd=ROOT, stdout=quiet, stderr=quiet) for each in commands]
    try:
        yield
    finally:
        for each in started:
            each.terminate()
        for each in started:
            each.wait(20)


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def encoded(body: Any) -> bytes | None:
    return body if body is None or isinstance(body, bytes) else json.dumps(body).encode()


def fetch(method: str, url: str, body: Any = None) -> Any:
    """A request over a connection of its own."""
    with urllib.request.urlopen(urllib.request.Request(url, encoded(body), method=method), timeout=900) as response:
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
    """A document whose JSON has about this size."""
    lines = []
    while len(json.dumps(lines)) < size_bytes - 120:
        number = len(lines)
        lines.append({"Product": f"products/{number}", "Quantity": number, "Price": number * 1.25})
    return json.dumps({"Company": "companies/1", "Lines": lines, "@metadata": {"@collection": "Orders"}})


def processor_seconds(pid: int) -> float:
    """What all threads of a process have used so far."""
    user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def private_megabytes(pid: int) -> int:
    """Of a process and its children, without the pages of mapped files, which the kernel takes back when it must."""
    size_bytes = private_bytes(pid)
    for listing in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):  # the thread has ended
            size_bytes += sum(map(private_bytes, (listing / "children").read_text().split()))
    return size_bytes >> 20
