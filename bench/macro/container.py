"""Everything that takes much memory, in one run of one server that is held to 1 GB, as in a container.

    python bench/macro/container.py [--documents 1000000]

Printed for each step: the highest memory of the server and its children without mapped files, which is the part for
which a container kills, and the longest read of another connection. Ends with 1 when a process is killed.
"""

from __future__ import annotations

import argparse
import contextlib
import http.client
import json
import signal
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from memory_cap import capped, kills
from neighbours import NOISES, NOISY_CLIENTS, Request, query
from queries import Pynori
from steps import measured, steps

CONTAINER_MB = 1_024
UPLOADS = 50


def status_of(url: str, request: Request) -> int:
    method, path, body = request
    with contextlib.closing(http.client.HTTPConnection(url.removeprefix("http://"), timeout=900)) as connection:
        with contextlib.suppress(ConnectionError):  # a refusal may come before the body is out
            connection.request(method, f"/databases/Shop/{path}", body)
        answer = connection.getresponse()
        while answer.read(65_536):
            pass
        return answer.status


def at_once(server: Pynori, requests: list[Request]) -> None:
    with ThreadPoolExecutor(len(requests)) as threads:
        statuses = list(threads.map(partial(status_of, server.url), requests))
    assert min(statuses) < 300 and all(each < 300 or each == 503 for each in statuses), statuses


def document(megabytes: int) -> bytes:
    return json.dumps({"Lines": [f"{number:096}" for number in range(megabytes * 10_000)]}).encode()


def run(server: Pynori, documents: int) -> int:
    """Print the table; returns the highest memory."""
    server.call("PUT", "/databases/Shop/docs?id=watched", {})
    server.call("PUT", "/databases/Shop/docs?id=patched", document(10))
    loads = json.dumps({"Requests": [{"Url": "/databases/Shop/docs", "Query": "?id=huge"}] * 20}).encode()
    patch = ("PATCH", "docs?id=patched", json.dumps({"Patch": {"Script": "this.Lines.reverse()"}}).encode())
    noises = NOISES | {"facets": query("where Age < 9 select facet(Age), facet(Mail)")}  # within the limit of terms
    heavy = steps(server, documents) | {
        "all noises of `ci/load` at once": partial(at_once, server, [*noises.values()] * NOISY_CLIENTS),
        "patches of 10 MB": partial(at_once, server, [patch] * NOISY_CLIENTS),
        f"{UPLOADS} uploads of 60 MB": partial(at_once, server, [("PUT", "docs?id=huge", document(60))] * UPLOADS),
        "a multi-get of 1.2 GB": partial(at_once, server, [("POST", "multi_get", loads)]),
    }
    highest = 0
    for name, step in heavy.items():
        seconds, megabytes, waited_ms = measured(server, step)
        print(f"| {name} | {seconds:.1f} s | {megabytes} MB | {waited_ms:.0f} ms |", flush=True)
        highest = max(highest, megabytes)
    return highest


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--documents", type=int, default=1_000_000)
    documents = parser.parse_args().documents
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # the control group has to be removed
    with tempfile.TemporaryDirectory() as folder:
        server = Pynori(Path(folder), f"--memory-budget-mb={CONTAINER_MB // 2}")
        with capped(server.process, CONTAINER_MB) as group:
            highest = run(server, documents)
            killed = 0 if group is None else kills(group)
    print(f"held by {'watching' if group is None else 'a control group'}: {highest} MB at most, {killed} killed")
    sys.exit(0 if highest < CONTAINER_MB and not killed else 1)


if __name__ == "__main__":
    main()
