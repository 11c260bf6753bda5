"""Time and memory of a database's expensive steps as it grows, and how long each holds up the server.

    python bench/macro/steps.py [100000 1000000]

For each number of documents a new server takes people with different mail addresses, runs scripts over them, indexes
them, and answers the queries that look at every entry or term. Beside each step a second connection reads one document.
Printed: seconds of the step, the server's highest private memory in MB during it, and the longest of those reads in ms.
"""

from __future__ import annotations

import argparse
import json
import multiprocessing
import random
import re
import tempfile
import time
from collections.abc import Callable
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path

from harness import private_megabytes
from queries import BULK_DOCUMENTS, Pynori

from pynori.client.http import HttpClient

SAVED = 100_000
WATCHED = "/databases/Shop/docs?id=watched"
NAMES = ["ada", "bernd", "chiara", "dmitri", "elif", "femi", "grace", "hiro", "ingrid", "jose"]
PATTERNS = " ".join(f"*{number}@*" for number in range(10_000, 10_500))
QUERIES = {
    "index of three fields": "where Age = 1 and Mail = 'a' and search(Mail, 'a')",
    "ten by `alphaNumeric`": "order by Mail as alphaNumeric limit 10",
    "ten by `desc nulls first`": "order by Age desc nulls first limit 10",
    "`suggest()` over all addresses": "select suggest(Mail, 'grace.hyro4711@example.org')",
    "500 wildcards": f"where search(Mail, '{PATTERNS}') limit 10",
    "ten of a facet over all addresses": "select facet(Mail, $page)",
    "a group for each address": "group by Mail select key(), count() limit 10",
}
BUILDING = ("index of three fields", "a group for each address")  # the others are timed on a finished index


def people(count: int) -> list[str]:
    """Commands of a bulk insert."""
    dice = random.Random(3)
    commands = []
    for number in range(count):
        mail = f"{dice.choice(NAMES)}.{dice.choice(NAMES)}{number}@example.org"
        person = {"Mail": mail, "Age": dice.randrange(100) or None, "@metadata": {"@collection": "People"}}
        commands.append(json.dumps({"Id": f"people/{number}", "Type": "PUT", "Document": person}))
    return commands


def load(server: Pynori, commands: list[str]) -> None:
    for start in range(0, len(commands), BULK_DOCUMENTS):
        server.send(commands[start : start + BULK_DOCUMENTS])


def ask(server: Pynori, clauses: str) -> None:
    waits = {"WaitForNonStaleResults": True, "WaitForNonStaleResultsTimeout": "00:10:00"}
    query = {"Query": f"from People {clauses}", "QueryParameters": {"page": {"PageSize": 10}}, **waits}
    assert not server.call("POST", "/databases/Shop/queries", query)["IsStale"]


def stream(server: Pynori, clauses: str) -> None:
    send(server, "streams/queries", json.dumps({"Query": f"from People {clauses}"}).encode())


def send(server: Pynori, path: str, body: bytes) -> None:
    """The answer is read and dropped."""
    server.connection.request("POST", f"/databases/Shop/{path}", body)
    answer = server.connection.getresponse()
    assert answer.status < 300, answer.read(500)
    while answer.read(65_536):
        pass


def patch(server: Pynori, script: str) -> None:
    id = server.call("PATCH", "/databases/Shop/queries", {"Query": f"from People update {{ {script} }}"})["OperationId"]
    while (state := server.call("GET", f"/databases/Shop/operations/state?id={id}", b""))["Status"] == "InProgress":
        time.sleep(0.02)
    assert state["Status"] == "Completed", state


def steps(server: Pynori, count: int) -> dict[str, Callable[[], None]]:
    save = f'{{"Commands": [{",".join(people(SAVED))}]}}'.replace("eople", "ets").encode()
    return {
        "bulk insert": partial(load, server, people(count)),
        f"a save of {SAVED:,}": partial(send, server, "bulk_docs", save),
        "the same with identities": partial(send, server, "bulk_docs", re.sub(rb"pets/\d+", b"cats|", save)),
        "stream all": partial(stream, server, ""),
        "project all, simple script": partial(stream, server, "as p select { To: p.Mail + '!', Old: p.Age > 70 }"),
        "project all, other script": partial(stream, server, "as p select { Parts: p.Mail.split('@') }"),
        "patch all, simple script": partial(patch, server, "this.Visits = (this.Visits || 0) + 1"),
        "patch all, other script": partial(patch, server, "this.Host = this.Mail.split('@')[1]"),
    } | {name: partial(ask, server, clauses) for name, clauses in QUERIES.items()}


def watch(url: str, pid: int, parent: Connection) -> None:
    """Read until the parent says so. A process of its own never waits for the threads of a step."""
    waits, sizes = [0.0], [0]
    with HttpClient(url) as client:
        client.request("GET", WATCHED)
        parent.send("ready")
        while not parent.poll(0.002):
            asked = time.perf_counter()
            client.request("GET", WATCHED)
            waits.append(time.perf_counter() - asked)
            if len(waits) % 8 == 2:
                sizes.append(private_megabytes(pid))
    parent.send((max(sizes), max(waits) * 1_000))


def measured(server: Pynori, step: Callable[[], object]) -> tuple[float, int, float]:
    """Seconds, megabytes, and milliseconds of the longest read."""
    watcher, other_end = multiprocessing.Pipe()
    with watcher:
        with other_end:
            arguments = server.url, server.process.pid, other_end
            multiprocessing.get_context("forkserver").Process(target=watch, args=arguments, daemon=True).start()
        watcher.recv()
        began = time.perf_counter()
        step()
        seconds = time.perf_counter() - began
        watcher.send("done")
        return seconds, *watcher.recv()


def column(count: int, folder: Path) -> dict[str, str]:
    server = Pynori(folder)
    try:
        server.call("PUT", WATCHED, {})
        cells = {"step": f"{count:,}", "---": "---"}
        for name, step in steps(server, count).items():
            if name in QUERIES and name not in BUILDING:
                step()
            cells[name] = "{:.2f} s, {} MB, {:.0f} ms".format(*measured(server, step))
        return cells
    finally:
        server.process.terminate()
        server.process.wait()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("counts", nargs="*", type=int, default=[100_000, 1_000_000])
    columns = []
    for count in parser.parse_args().counts:
        with tempfile.TemporaryDirectory() as folder:
            columns.append(column(count, Path(folder)))
    for name in columns[0]:
        print("|", " | ".join([name, *(each[name] for each in columns)]), "|")


if __name__ == "__main__":
    main()
