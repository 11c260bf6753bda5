"""Writes cluster_state/PROTOCOL.json: python -m tests.compat.make_cluster_state. Done once for each protocol number.

It has a Raft log in which a name is held and released, and one that records runs, with the changes of each entry. It
also has some stored values. catalog-PROTOCOL.json has a log that changes a catalog.
"""

import json
from pathlib import Path
from typing import Any

import msgspec

from pynori.cluster.model import records, topology
from pynori.cluster.raft.membership import encode_change
from pynori.cluster.raft.types import EntryKind
from pynori.protocol.hello import PROTOCOL
from tests.compat.make_logs import GROUP, PROPOSER, apply_log

HERE = Path(__file__).parent / "cluster_state"
ORIGIN = "5b1c0a52-7a0e-4d0b-9c53-0d6f3c1e8a47"
VALUES = {
    "removed node": {
        "server_id": "0f6e1d7c-2b3a-4c59-8e47-a1b2c3d4e5f6",
        "topology_id": ORIGIN,
        "tag": "A",
        "id": 77,
        "was_member": True,
    },
    "re-formed identity": {"topology_id": ORIGIN, "reformation": "c9d8e7f6-1a2b-4c3d-9e4f-5a6b7c8d9e0f"},
    "last-run.json": {"node_id": 77, "stamps": [4503599627370497, 12], "stage": "running"},
}


def _command(name: str, version: int, /, **fields: Any) -> tuple[int, bytes]:
    return EntryKind.NORMAL, msgspec.msgpack.encode([PROPOSER, 1, 0, name, version, fields, PROTOCOL])


def _creation(tags: list[str]) -> tuple[int, bytes]:
    given = {"DatabaseName": "Db", "Settings": {"Replication.Consistency": "Eventual"}}
    record = records.new_record(given, tags, (GROUP, "TRANSACTIONS"))
    return _command("database.create", 2, record=record, factor=len(tags), candidates=tags, away=[])


def _founding() -> list[tuple[int, bytes]]:
    return [
        _command("cluster.bootstrap", 1, topology_id=ORIGIN, topology=topology.first("A", ord("A"), "http://A")),
        *(encode_change(topology.addition(tag, ord(tag), f"http://{tag}", topology.MEMBER)) for tag in "BC"),
    ]


def _entries_of_runs() -> list[tuple[int, bytes]]:
    return [
        *_founding(),
        _command("cluster.run", 1, node=ord("C"), previous=0, stamp=30),
        _command("cluster.run", 1, node=ord("A"), previous=0, stamp=10),
        _command("cluster.run", 1, node=ord("A"), previous=0, stamp=11),
        encode_change(topology.removal("C", ord("C"))),
        _command("cluster.run", 1, node=ord("A"), previous=10, stamp=12),
    ]


def _entries_of_held_names() -> list[tuple[int, bytes]]:
    tags = ["A", "B", "C"]
    creation = _creation(tags)
    entries = [
        *_founding(),
        creation,
        _command("database.delete", 2, name="Db", nodes=None, hard=False, spared=[]),
    ]
    removal = len(entries) + 1  # The log begins at index 2.
    return [
        *entries,
        _command("database.closed", 1, name="db", node="A", removal=removal - 1),
        _command("database.closed", 1, name="db", node="A", removal=removal),
        creation,
        encode_change(topology.removal("C", ord("C"))),
        _command("database.closed", 1, name="db", node="B", removal=removal),
        _creation(tags[:2]),
    ]


def _entries_of_catalog() -> list[tuple[int, bytes]]:
    entries = [*_founding(), _creation(["A"])]
    created = len(entries) + 1  # The log begins at index 2.
    users = {"Rules": [{"Collection": "Users", "Paths": [["email"]]}], "Unchecked": ["Unique/Users/email"]}
    orders = {"Indexes": [{"Collection": "Orders", "Columns": [{"Path": ["total"]}]}]}

    def put(key: str, entry: dict[str, Any] | None, expected_index: int) -> tuple[int, bytes]:
        return _command("catalog.put", 1, name="db", format=1, key=key, entry=entry, expected_index=expected_index)

    return [
        *entries,
        put("users", users, created),
        put("orders", orders, created + 1),
        put("users", None, created + 1),
        put("users", None, created + 2),
    ]


def _log_of(entries: list[tuple[int, bytes]]) -> list[dict[str, Any]]:
    steps = zip(entries, apply_log(entries), strict=True)
    return [{"kind": int(kind), "data": data.hex(), **effects} for (kind, data), effects in steps]


if __name__ == "__main__":
    golden = {**VALUES, "log": _log_of(_entries_of_held_names()), "runs": _log_of(_entries_of_runs())}
    HERE.mkdir(exist_ok=True)
    (HERE / f"{PROTOCOL}.json").write_text(json.dumps(golden, indent=1) + "\n")
    (HERE / f"catalog-{PROTOCOL}.json").write_text(json.dumps(_log_of(_entries_of_catalog()), indent=1) + "\n")
