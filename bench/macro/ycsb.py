"""YCSB's workloads A to F, to Pynori, RavenDB and MongoDB in turn, as ratios of one run.

    python bench/macro/ycsb.py [--ravendb COMMAND] [--mongod PROGRAM] [--records 200000] [--seconds 2] [LETTER...]

A record has ten fields of 100 random characters. Keys are drawn from a scrambled Zipfian distribution (0.99). An update
changes one field, and a scan reads 1 to 100 records in the order of their ids. Every write is synced before its
response: MongoDB gets the write concern `j`. No response is compressed. Needs `cc`. A cell has the throughput, the mean
and the 99th percentile of latency, and the server's CPU time for an operation.
"""

from __future__ import annotations

import argparse
import base64
import contextlib
import itertools
import json
import random
import shlex
import struct
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import bson
import pymongo
from beside_ravendb import Server, settle
from harness import free_port, require_mongodb_release, spawned
from replay import COLUMNS, Figures, Operation, Replay, http_request

FIELDS = 10
SCAN_MAX = 100
LOAD_RECORDS = 10_000  # in one request
OP_MSG = 2013
# The shares of: read, update, insert, scan, read-modify-write.
MIXES = {
    "A": ("half updates", (50, 50, 0, 0, 0)),
    "B": ("5 % updates", (95, 5, 0, 0, 0)),
    "C": ("only reads", (100, 0, 0, 0, 0)),
    "D": ("newest records, 5 % inserts", (95, 0, 5, 0, 0)),
    "E": ("scans, 5 % inserts", (0, 0, 5, 95, 0)),
    "F": ("half read-modify-writes", (50, 0, 0, 0, 50)),
}
Record = dict[str, Any]


def key(number: int) -> str:
    """Return the id of a record. Consecutive numbers give scattered ids, as YCSB's hashed keys do."""
    return f"users/{number * 0x9E3779B97F4A7C15 % 2**64:020}"


def value(dice: random.Random) -> str:
    return base64.b64encode(dice.randbytes(75)).decode()


def record(dice: random.Random) -> Record:
    return {f"field{index}": value(dice) for index in range(FIELDS)}


class Documents(Server):
    """A Pynori or RavenDB server. `fill` stores records, and the other methods only build the bytes of a request."""

    protocol = "http"

    def fill(self, records: dict[str, Record]) -> None:
        self.call("POST", "/bulk_docs", {"Commands": [self._put(id, fields) for id, fields in records.items()]})

    def read(self, id: str) -> bytes:
        return http_request("GET", f"/databases/{self.database}/docs?id={id}", {})

    def scan(self, id: str, count: int) -> bytes:
        query = f"startsWith=users/&startAfter={id}&pageSize={count}"
        return http_request("GET", f"/databases/{self.database}/docs?{query}", {})

    def update(self, id: str, field: str, text: str) -> bytes:
        patch = {"Script": f"this.{field} = args.val_0;", "Values": {"val_0": text}}
        return self._save({"Id": id, "Type": "PATCH", "Patch": patch})

    def insert(self, id: str, fields: Record) -> bytes:
        return self._save(self._put(id, fields))

    def _put(self, id: str, fields: Record) -> Record:
        return {"Id": id, "Type": "PUT", "Document": fields | {"@metadata": {"@collection": "Users"}}}

    def _save(self, command: Record) -> bytes:
        body = json.dumps({"Commands": [command]}).encode()
        return http_request("POST", f"/databases/{self.database}/bulk_docs", {}, body)


class MongoDb:
    """A MongoDB server, with the same methods as `Documents`. Requests are built in its wire format, OP_MSG."""

    protocol = "mongodb"

    def __init__(self, program: str, folder: Path, stack: contextlib.ExitStack) -> None:
        folder.mkdir()
        port = free_port()
        self.address = f"127.0.0.1:{port}"
        command = [program, f"--dbpath={folder}", f"--port={port}", "--bind_ip=127.0.0.1", "--nounixsocket", "--quiet"]
        self.process = stack.enter_context(spawned(command))
        self.client: pymongo.MongoClient[Record] = stack.enter_context(pymongo.MongoClient(self.address))
        print(f"MongoDB {require_mongodb_release(self.client)}")

    def fill(self, records: dict[str, Record]) -> None:
        self.client.ycsb.users.insert_many({"_id": id} | fields for id, fields in records.items())

    def read(self, id: str) -> bytes:
        return self._message({"find": "users", "filter": {"_id": id}, "limit": 1, "singleBatch": True})

    def scan(self, id: str, count: int) -> bytes:
        after = {"_id": {"$gt": id}}
        return self._message(
            {"find": "users", "filter": after, "sort": {"_id": 1}, "limit": count, "singleBatch": True}
        )

    def update(self, id: str, field: str, text: str) -> bytes:
        return self._write({"q": {"_id": id}, "u": {"$set": {field: text}}})

    def insert(self, id: str, fields: Record) -> bytes:
        return self._write({"q": {"_id": id}, "u": fields, "upsert": True})

    def _write(self, update: Record) -> bytes:
        return self._message({"update": "users", "updates": [update], "writeConcern": {"j": True}})

    def _message(self, command: Record) -> bytes:
        body = bson.encode(command | {"$db": "ycsb"})
        return struct.pack("<iiiiIB", 21 + len(body), 1, 0, OP_MSG, 0, 0) + body


def operations(server: Documents | MongoDb, letter: str, records: int, count: int) -> Iterator[Operation]:
    """Yield `count` operations of the workload with this letter, as requests in the server's protocol."""
    dice = random.Random(letter)
    weights = list(itertools.accumulate(rank**-0.99 for rank in range(1, records + 1)))
    ranks = dice.choices(range(records), cum_weights=weights, k=count)
    newest = records - 1 if letter == "D" else records + count
    # The letters of "ruism" stand for read, update, insert, scan and read-modify-write, as in MIXES.
    for rank, kind in zip(ranks, dice.choices("ruism", MIXES[letter][1], k=count), strict=True):
        # The very newest records are left out, since their inserts may still be in flight.
        id = key(max(0, newest - SCAN_MAX - rank) if letter == "D" else rank)
        if kind == "i":
            newest += 1
            yield [server.insert(key(newest), record(dice))]
        elif kind == "s":
            yield [server.scan(id, dice.randint(1, SCAN_MAX))]
        else:
            reads = [server.read(id)] if kind in "rm" else []
            yield reads + ([server.update(id, f"field{dice.randrange(FIELDS)}", value(dice))] if kind in "um" else [])


def measure(servers: list[Any], letter: str, folder: Path, options: argparse.Namespace) -> None:
    """Run a workload on each server in turn, discard the first round as warm-up, and print the medians."""
    loads = {
        protocol: Replay(folder, operations(server, letter, options.records, options.operations), protocol)
        for protocol, server in {system.protocol: system for system in servers}.items()
    }

    def turn(server: Documents | MongoDb) -> Figures:
        settle(servers)
        return loads[server.protocol].run(server.address, server.process.pid, options.seconds)

    _, *rounds = [[turn(system) for system in servers] for _ in range(options.rounds + 1)]
    own, *peers = (Figures.median(samples) for samples in zip(*rounds, strict=True))
    print("|", " | ".join([f"{letter}: {MIXES[letter][0]}", "Pynori", *own.cells(), ""]), "|", flush=True)
    for server, peer in zip(servers[1:], peers, strict=True):
        name = "MongoDB" if isinstance(server, MongoDb) else "RavenDB"
        print("|", " | ".join(["", name, *peer.cells(), f"{own.rate / peer.rate:.1f}"]), "|", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("letters", nargs="*", default=list(MIXES))
    parser.add_argument("--ravendb", type=shlex.split, metavar="COMMAND")
    parser.add_argument("--mongod", metavar="PROGRAM")
    parser.add_argument("--records", type=int, default=200_000)
    parser.add_argument("--operations", type=int, default=200_000, help="after these, a workload repeats")
    parser.add_argument("--seconds", type=float, default=2)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as stack:
        folder, own = Path(name), [sys.executable, "-m", "pynori", "serve", "--log-level=warn"]
        commands = filter(None, (own, options.ravendb))
        servers: list[Any] = [Documents(command, folder / str(index), stack) for index, command in enumerate(commands)]
        for server in servers:
            server.begin_anew("ycsb")
        if options.mongod:
            servers.append(MongoDb(options.mongod, folder / "mongodb", stack))
        dice = random.Random(5)
        for start in range(0, options.records, LOAD_RECORDS):
            records = {key(n): record(dice) for n in range(start, min(start + LOAD_RECORDS, options.records))}
            for server in servers:
                server.fill(records)
        print(f"{options.records:,} records: {COLUMNS}, Pynori's throughput divided by this one", flush=True)
        for letter in options.letters:
            measure(servers, letter.upper(), folder, options)


if __name__ == "__main__":
    main()
