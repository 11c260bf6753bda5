"""Makes the golden cluster with eventually consistent shards: python -m tests.compat.make_eventual_shards PYTHON.

PYTHON is an interpreter that has 0.4.0 installed. Its three nodes are killed while some batches are between their two
phases, and while the copies of a shard differ. The archive also has a backup and a snapshot. Do not make it again.
"""

from __future__ import annotations

import json
import sys
import tarfile
import tempfile
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from tests.compat.make_indexes import OF_THE_PROCESS
from tests.servers import RestartableServer
from tests.sharding.databases import EVENTUAL, Cluster, Db, Refused, put
from tests.waiting import wait_until

ARCHIVE = Path(__file__).resolve().parent / "sharding" / "eventual-0.4.0.tar.xz"
# The cluster's state has these addresses. The system gives such ports to nobody else.
URLS = {"A": "http://127.0.0.1:21841", "B": "http://127.0.0.1:21842", "C": "http://127.0.0.1:21843"}
FACTORS = {"Single": 1, "Replicated": 2}

# The release's server, in which the batches of certain documents never get further, whoever asks.
SERVER_PROGRAM = """
import asyncio, runpy
from pynori.sharding.eventual import commit, intents
from pynori_core.documents import batch_keys
write, decide = intents.Intents._write, commit.Coordinator._decide

def has_prefix(batch, prefix):
    return any(key.startswith(prefix) for key in batch_keys(batch)[0])

async def write_or_hang(self, held, timestamp):
    if has_prefix(held.stored.part.batch(), b"committed/"):
        await asyncio.Event().wait()
    return await write(self, held, timestamp)

async def decide_or_hang(self, id, own, *arguments):
    if has_prefix(own, b"undecided/"):
        await asyncio.Event().wait()
    return await decide(self, id, own, *arguments)

intents.Intents._write, commit.Coordinator._decide = write_or_hang, decide_or_hang
runpy.run_module("pynori", run_name="__main__")
"""


def nodes_in(place: Path, **options: Any) -> list[RestartableServer]:
    nodes = [RestartableServer(place / tag, **options) for tag in URLS]
    for node, url in zip(nodes, URLS.values(), strict=True):
        node.url = url
    return nodes


def _begin_batch(db: Db, ids: list[str]) -> None:
    def save() -> None:
        increment = {"Type": "Increment", "CounterName": "Views", "Delta": 1}
        counters = [
            {"Type": "Counters", "Id": id, "Counters": {"DocumentId": id, "Operations": [increment]}} for id in ids
        ]
        with suppress(OSError, Refused):
            db.save(*(put(id, {"Name": id}) for id in ids), *counters)

    threading.Thread(target=save, daemon=True).start()


def _fill(cluster: Cluster, name: str, place: Path) -> dict[str, list[str]]:
    """Make a database, and return the ids of its documents by what has become of them."""
    factor = FACTORS[name]
    db = Db(cluster.nodes[0].url, name)
    shards = {str(number): {"Members": list("ABC"[number : number + factor])} for number in range(2)}
    record = {"Sharding": {"Shards": shards}, "Settings": EVENTUAL, "ConflictSolverConfig": {"ResolveToLatest": False}}
    db.server.ask("PUT", "/admin/databases", record, name=name, replicationFactor=factor)
    ids = {kind: [db.id_in(shard, f"{kind}/") for shard in range(2)] for kind in ("whole", "committed", "undecided")}
    db.store({id: {"Name": id} for id in ids["whole"]})
    db.ask("PUT", "/attachments", b"fragile", id=ids["whole"][1], name="note")
    if factor > 1:
        for kind in ("Backup", "Snapshot"):
            folder = {"FolderPath": str(place / kind)}
            db.finish(db.ask("POST", "/admin/backup", {"LocalSettings": folder, "BackupType": kind}))
    _begin_batch(db, ids["committed"])
    _begin_batch(db, ids["undecided"])
    time.sleep(3)  # The standbys store their copies once those are in doubt.
    if factor > 1:
        ids |= _let_copies_differ(cluster, db)
    return ids


def _let_copies_differ(cluster: Cluster, db: Db) -> dict[str, list[str]]:
    copies = [Db(node.url, f"{db.name}$0") for node in cluster.nodes[:2]]
    copies[0].ask("POST", "/admin/replication/pause")
    copies[1].ask("POST", "/admin/replication/pause")
    time.sleep(1)
    unsent = [db.id_in(0, f"unsent/{number}-") for number in range(2)]
    conflicted = db.id_in(0, "conflicted/")
    for copy, id in zip(copies, unsent, strict=True):
        copy.store({id: {"Name": id}, conflicted: {"Name": id}})
    return {"unsent": unsent, "conflicted": [conflicted]}


def make(python: str, place: Path) -> None:
    nodes = [node.start() for node in nodes_in(place, command=[python, "-P", "-c", SERVER_PROGRAM, "serve"])]
    try:
        for node in nodes[1:]:
            nodes[0].ask("PUT", f"/admin/cluster/node?url={node.url}")
        wait_until(lambda: len(nodes[0].ask("GET", "/cluster/topology")["Topology"]["Members"]) == len(nodes))
        ids = {name: _fill(Cluster(nodes), name, place) for name in FACTORS}
    finally:
        for node in nodes:
            node.process.kill()
    for node in nodes:
        node.process.wait()
    (place / "ids.json").write_text(json.dumps(ids))
    with tarfile.open(ARCHIVE, "x:xz") as archive:
        for path in sorted(place.iterdir()):
            archive.add(
                path, path.name, filter=lambda entry: None if Path(entry.name).name in OF_THE_PROCESS else entry
            )


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        make(sys.argv[1], Path(temporary))
