"""A quiet database beside a noisy one on the same server.

    python bench/macro/neighbours.py [--documents 100000] [--seconds 5] [NOISE ...]

One client of the quiet database reads a document, asks a query and writes a document, in turns and with pauses. Four
clients of the other database, each a process with low priority, repeat one kind of expensive request without pause.
Printed for each kind: the quiet client's 99th percentiles in ms. Ends with 1 when one of them is above both 10 ms and
three times what it is alone.
"""

from __future__ import annotations

import argparse
import json
import multiprocessing
import os
import statistics
import sys
import tempfile
import time
from pathlib import Path

from queries import Pynori
from steps import ask, load, people

from pynori.client.http import HttpClient

NOISY_CLIENTS = 4
PAUSE_S = 0.001
GOAL_MS, GOAL_TIMES = 10, 3
Request = tuple[str, str, bytes | None]


def query(clauses: str, path: str = "queries") -> Request:
    return "POST", path, json.dumps({"Query": f"from People {clauses}"}).encode()


QUIET: dict[str, Request] = {
    "read": ("GET", "docs?id=people/1", None),
    "query": query("where Age = 30 limit 5"),
    "write": ("PUT", "docs?id=notes/1", b'{"Text": "quiet"}'),
}
BATCH = ("POST", "bulk_docs", f'{{"Commands": [{",".join(people(5_000))}]}}'.encode())
NOISES: dict[str, Request] = {
    "streams": query("", "streams/queries"),
    "scripts": query("as p select { Parts: p.Mail.split('.').map(part => part.toUpperCase()) } limit 5000"),
    "facets": query("where Age < 20 select facet(Age), facet(Mail)"),
    "slow queries": query("where regex(Mail, '1.*2.*3') order by Mail as alphaNumeric limit 10"),
    "writes in bulk": BATCH,
    "bulk inserts": ("POST", "bulk_insert", f"[{','.join(people(30_000))}]".encode()),
    "large documents": ("PUT", "docs?id=large/1", json.dumps({"Lines": people(40_000)}).encode()),
}


def send(client: HttpClient, database: str, request: Request) -> None:
    method, path, body = request
    client.request(method, f"/databases/{database}/{path}", body)


def make_noise(url: str, request: Request, seconds: float) -> None:
    os.nice(19)  # real neighbours have machines of their own
    end = time.monotonic() + seconds
    with HttpClient(url) as client:
        while time.monotonic() < end:
            send(client, "Shop", request)


def percentiles(url: str, seconds: float) -> list[float]:
    """The 99th of each kind of quiet request, in milliseconds."""
    spent: dict[str, list[float]] = {name: [] for name in QUIET}
    end = time.monotonic() + seconds
    with HttpClient(url) as client:
        while time.monotonic() < end or len(spent["write"]) < 2:
            for name, request in QUIET.items():
                time.sleep(PAUSE_S)
                began = time.perf_counter()
                send(client, "Quiet", request)
                spent[name].append((time.perf_counter() - began) * 1_000)
    return [statistics.quantiles(each, n=100, method="inclusive")[-1] for each in spent.values()]


def beside(url: str, noise: Request, seconds: float) -> list[float]:
    noisy = [multiprocessing.Process(target=make_noise, args=(url, noise, seconds)) for _ in range(NOISY_CLIENTS)]
    for process in noisy:
        process.start()
    found = percentiles(url, seconds)
    for process in noisy:
        process.join()
        assert process.exitcode == 0, "a noisy client has failed"
    return found


def run(server: Pynori, documents: int, seconds: float, noises: list[str]) -> bool:
    """Print the table; returns whether the goal holds for every noise."""
    load(server, people(documents))
    ask(server, "where Age = 1 and Mail = 'a'")
    server.call("PUT", "/admin/databases?name=Quiet", {"DatabaseName": "Quiet"})
    with HttpClient(server.url) as client:
        send(client, "Quiet", BATCH)
        send(client, "Quiet", QUIET["query"])
    rows = {"none": percentiles(server.url, seconds)}
    rows |= {name: beside(server.url, NOISES[name], seconds) for name in noises}
    print(f"| noise | {' | '.join(QUIET)} |\n|{' --- |' * (len(QUIET) + 1)}")
    for name, row in rows.items():
        print(f"| {name} | {' | '.join(f'{each:.1f}' for each in row)} |")
    goals = [max(GOAL_MS, GOAL_TIMES * alone) for alone in rows["none"]]
    return all(each <= goal for row in rows.values() for each, goal in zip(row, goals, strict=True))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("noises", nargs="*", default=list(NOISES), help=", ".join(NOISES))
    parser.add_argument("--documents", type=int, default=100_000)
    parser.add_argument("--seconds", type=float, default=5)
    given = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        server = Pynori(Path(folder))
        try:
            holds = run(server, given.documents, given.seconds, given.noises)
        finally:
            server.process.terminate()
            server.process.wait()
    sys.exit(0 if holds else 1)


if __name__ == "__main__":
    main()
