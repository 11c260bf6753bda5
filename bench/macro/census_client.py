"""Sends the operations of the census from Python: to check their results, and to time those that run in the server."""

from __future__ import annotations

import gzip
import http.client
import itertools
import json
import socket
import statistics
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from census_rows import Request
from harness import processor_seconds
from replay import Figures, Operation, with_serial

from pynori.runtime.files.zstd import zstd

# The members of a response that hold its results, at any depth.
RESULT_KEYS = frozenset((
    "Results", "Includes", "Values", "Entries", "Highlightings", "Explanations", "Suggestions", "Terms", "Counters",
    "CounterIncludes", "TimeSeriesIncludes", "RevisionIncludes", "CompareExchangeValueIncludes",
))  # fmt: skip
AWAITING_CONNECTIONS = 4
POLL_S = 0.01


class Incomparable(Exception):
    """A row would measure an error, an empty result, or different work on each server."""


def connect(address: str) -> socket.socket:
    host, _, port = address.partition(":")
    return socket.create_connection((host, int(port)), timeout=300)


def exchange(connection: socket.socket, request: bytes) -> Any:
    """Send a request, and return the JSON of its response, or None if it has other content."""
    connection.sendall(request)
    response = http.client.HTTPResponse(connection, method=request.partition(b" ")[0].decode())
    response.begin()
    body = response.read()
    if body and response.getheader("Content-Encoding") == "gzip":
        body = gzip.decompress(body)
    elif body and response.getheader("Content-Encoding") == "zstd":
        body = zstd.decompress(body)
    if response.status >= 300 and response.status != 304:
        raise Incomparable(f"status {response.status}: {body[:400]!r}")
    try:
        return json.loads(body.replace(b"},]}", b"}]}"))  # RavenDB ends the stream of a time series with a comma.
    except ValueError:
        return None


def perform(connection: socket.socket, operation: Operation, is_awaited: bool) -> list[Any]:
    """Send the requests of an operation, wait for what the last one has started if asked, and return the responses."""
    responses = [exchange(connection, request) for request in with_serial(operation)]
    if not is_awaited:
        return responses
    poll = Request("GET", f"/operations/state?id={responses[-1]['OperationId']}").encode()
    state = {"Status": "InProgress"}
    while state["Status"] == "InProgress":
        time.sleep(POLL_S)
        state = exchange(connection, poll)
    if state["Status"] != "Completed":
        raise Incomparable(f"the operation ended as {json.dumps(state)[:400]}")
    return [{"Results": [None] * state["Result"]["Total"]}]


def count_results(value: Any) -> Counter[str]:
    """Return the numbers of results in a response, by the name of the members that hold them."""
    counts: Counter[str] = Counter()
    if isinstance(value, list):
        for element in value:
            counts.update(count_results(element))
    elif isinstance(value, dict):
        for key, member in value.items():
            if key in RESULT_KEYS and isinstance(member, list | dict):
                counts[key] += len(member)
            if key != "@metadata":
                counts.update(count_results(member))
    return counts


class AwaitedLoad:
    """A load like `Replay` whose operations continue in the server after their response, such as patches by query."""

    def __init__(self, operations: list[Operation]) -> None:
        self.operations = itertools.cycle(operations)

    def run(self, address: str, pid: int, seconds: float, rate: float = 0) -> Figures:
        began = time.perf_counter()
        before_s = processor_seconds(pid)
        with ThreadPoolExecutor(AWAITING_CONNECTIONS) as pool:
            senders = [pool.submit(self.send_until, address, began + seconds) for _ in range(AWAITING_CONNECTIONS)]
        latencies_ms = sorted(latency_ms for sender in senders for latency_ms in sender.result())
        count = len(latencies_ms)
        return Figures(
            rate=count / (time.perf_counter() - began),
            mean_ms=statistics.mean(latencies_ms),
            p99_ms=latencies_ms[count * 99 // 100],
            cpu_us=(processor_seconds(pid) - before_s) / count * 1e6,
        )

    def send_until(self, address: str, deadline: float) -> list[float]:
        """Perform one operation after another, and return their latencies in milliseconds."""
        latencies_ms = []
        with connect(address) as connection:
            while (began := time.perf_counter()) < deadline:
                perform(connection, next(self.operations), is_awaited=True)
                latencies_ms.append((time.perf_counter() - began) * 1e3)
        return latencies_ms
