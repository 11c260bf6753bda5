"""Replays recorded requests against a server through the C program replay.c, and measures rate, latency and CPU
time.
"""

from __future__ import annotations

import statistics
import struct
import subprocess
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from harness import HERE, processor_seconds

CONNECTIONS = 64
# In the load file, each request follows its length. This bit of the length says that the operation has more requests.
CONTINUES = 1 << 31
# replay.c replaces this word in a request with a number that no other operation gets, in this run or a later one.
SERIAL = "SERIALOFOPERATION"
COLUMNS = "requests a second, mean ms, p99 ms, CPU µs"
Operation = Sequence[bytes]  # requests that one connection sends one after the other


class Figures(NamedTuple):
    rate: float  # operations a second
    mean_ms: float
    p99_ms: float
    cpu_us: float  # of the server, for one operation

    def __str__(self) -> str:
        return f"{self.rate:,.0f}/s, {self.mean_ms:.1f} ms, {self.p99_ms:.1f} ms, {self.cpu_us:,.0f} µs"

    def cells(self) -> list[str]:
        """Return the figures as cells of a table, in the order of `COLUMNS`."""
        return [f"{self.rate:,.0f}", f"{self.mean_ms:.1f}", f"{self.p99_ms:.1f}", f"{self.cpu_us:,.0f}"]

    @classmethod
    def median(cls, rounds: Iterable[Figures]) -> Figures:
        return cls(*map(statistics.median, zip(*rounds, strict=True)))


class Replay:
    """One load. Each run continues where the last one stopped, and the list repeats when it is used up.

    With `pem_path` it speaks TLS, and shows that certificate. That needs OpenSSL's headers (Debian's libssl-dev).
    """

    def __init__(
        self, folder: Path, operations: Iterable[Operation], protocol: str = "http", pem_path: Path | None = None
    ) -> None:
        self.program = folder / ("replay" if pem_path is None else "replay-tls")
        self.file = folder / f"{protocol}.load"
        self.protocol = protocol
        self.sent: dict[str, int] = {}
        if not self.program.exists():
            tls_options = [] if pem_path is None else [f'-DPEM_FILE="{pem_path}"', "-lssl", "-lcrypto"]
            subprocess.run(["cc", "-O2", "-o", self.program, HERE / "replay.c", *tls_options], check=True)
        with self.file.open("wb") as file:
            for operation in operations:
                for left, request in zip(reversed(range(len(operation))), operation, strict=True):
                    file.write(struct.pack("<I", len(request) | (CONTINUES if left else 0)) + request)

    def run(
        self,
        address: str,
        pid: int,
        seconds: float,
        rate: float = 0,
        connections: int = CONNECTIONS,
        on_connected: Callable[[], object] = lambda: None,
    ) -> Figures:
        """Send the load for `seconds`, and return its figures. With a `rate`, operations are due at fixed intervals."""
        port, first = address.rpartition(":")[2], self.sent.get(address, 0)
        command = [self.program, self.protocol, port, self.file, connections, seconds, rate, first]
        with subprocess.Popen(list(map(str, command)), stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            process.stdout.readline()
            on_connected()
            before_s = processor_seconds(pid)
            text, _ = process.communicate()
        if process.returncode:
            raise subprocess.CalledProcessError(process.returncode, command)
        count, taken_s, mean_ms, _, p99_ms, _ = map(float, text.split())
        self.sent[address] = first + int(count)
        return Figures(count / taken_s, mean_ms, p99_ms, (processor_seconds(pid) - before_s) / count * 1e6)


def with_serial(operation: Operation) -> list[bytes]:
    """Return the requests with a new number in the place of `SERIAL`, to be sent without replay.c."""
    digits = b"%017d" % (time.time_ns() // 100)
    return [request.replace(SERIAL.encode(), digits) for request in operation]


def http_request(method: str, target: str, headers: Mapping[str, object], body: bytes = b"") -> bytes:
    fields = {"Host": "127.0.0.1", **headers, **({"Content-Length": len(body)} if body else {})}
    lines = [f"{method} {target} HTTP/1.1", *(f"{name}: {value}" for name, value in fields.items()), "", ""]
    return "\r\n".join(lines).encode() + body
