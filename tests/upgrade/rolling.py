"""Upgrades three real nodes of the last release as docs/upgrading.md says, while clients work; `ci/upgrade`.

No request of RavenDB's client or of `pynori.open` may fail, and every acknowledged write must be on every node in the
end. Subscriptions, ETL, CDC and the key-value service must be refused while an old node is left, and work afterwards.
"""

from __future__ import annotations

import argparse
import itertools
import os
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path

from ravendb import DocumentStore

import pynori
from pynori.rpc import methods
from pynori.rpc.messages import PutRequest
from pynori.rpc.status import RpcError
from tests.kv_service.nodes import KeyValueStage
from tests.walk.stage import ROOT, Stage

RELEASE, NODES, DB, WAIT_S = "e990e230", (1, 2, 3), "Shop", 90
PATH = f"/databases/{DB}"
TABLE = {"SourceTableName": "t", "CollectionName": "Rows", "PrimaryKeyColumns": ["id"]}
COLUMNS = {"Columns": [{"Column": "id", "Name": "Id"}]}
SCRIPT = {"Name": "all", "Collections": ["Orders"], "Script": "loadToOrders(this)"}
FEATURES = {
    "a subscription": ("PUT", f"{PATH}/subscriptions", {"Name": "orders", "Query": "from Orders"}),
    "an ETL task": (
        "PUT", f"{PATH}/admin/etl",
        {"EtlType": "Raven", "Name": "copy", "ConnectionStringName": "copy", "Transforms": [SCRIPT]},
    ),
    "a CDC sink": (
        "PUT", f"{PATH}/admin/cdc-sink",
        {"Name": "rows", "ConnectionStringName": "rows", "Tables": [TABLE | COLUMNS]},
    ),
    "a pause of replication": ("POST", "/databases/Copy/admin/replication/pause", None),
}  # fmt: skip


class MixedStage(KeyValueStage):
    """Its nodes run the release until they are `upgraded`."""

    def __init__(self, release: Path) -> None:
        super().__init__("upgrade", founders=1)
        self.upgraded: set[int] = set()
        self.environments = {node: {"PYTHONPATH": f"{release}:{release / 'ext'}"} for node in NODES}

    def line(self, node: int) -> list[str]:
        if node in self.upgraded:
            return [*Stage.line(self, node), "--rpc-addr", self.rpc_address(node)]
        python, *words = Stage.line(self, node)
        return [python, "-P", *words]  # without the working directory, which has this version

    def upgrade(self, node: int) -> None:
        self.stop(node)
        self.upgraded.add(node)
        del self.environments[node]
        self.start(node)
        self.wait(f"node {node} is ready", lambda: self.status(node, "/readyz") == 200, WAIT_S)

    def version(self, node: int) -> str:
        return self.ask(node, "GET", "/build/version")["PynoriVersion"]


class Load:
    """Clients with their usual failover, and without retries of their own."""

    def __init__(self, stage: Stage) -> None:
        self.written: list[str] = []
        self.failures: list[str] = []
        self.counts: Counter[str] = Counter()
        self._stop = threading.Event()
        self._db = stage.closers.enter_context(pynori.open([f"{stage.url(node)}/{DB}" for node in NODES]))
        self._store = DocumentStore([stage.url(node) for node in NODES], DB)
        self._store.initialize()
        stage.closers.callback(self._store.close)
        calls = (self._save, self._query, self._put, self._get)
        self._threads = [threading.Thread(target=self._repeat, args=(each,)) for each in calls]
        for each in self._threads:
            each.start()

    def _repeat(self, call: Callable[[int], None]) -> None:
        for number in itertools.count():
            if self._stop.wait(0.01):
                return
            try:
                call(number)
                self.counts[call.__name__[1:]] += 1
            except Exception as error:
                self.failures.append(f"{call.__name__[1:]} {number}: {error!r}"[:400])

    def _save(self, number: int) -> None:
        with self._store.open_session() as session:
            session.store(order := {"n": number}, id := f"orders/saved-{number}")
            session.advanced.get_metadata_for(order)["@collection"] = "Orders"
            session.save_changes()
        self.written.append(id)

    def _query(self, number: int) -> None:
        with self._store.open_session() as session:
            list(session.advanced.raw_query(f"from Orders where n = {number}", dict))

    def _put(self, number: int) -> None:
        self._db.put(id := f"orders/put-{number}", {"n": number, "@metadata": {"@collection": "Orders"}})
        self.written.append(id)

    def _get(self, number: int) -> None:
        assert self._db.get("orders/first") is not None

    def go_on(self, stage: Stage) -> None:
        before = self.counts.copy()
        stage.wait(
            "all clients are served",
            lambda: len(self.counts) == 4 and all(self.counts[kind] > before[kind] + 30 for kind in list(self.counts)),
            WAIT_S,
        )

    def stop(self) -> None:
        self._stop.set()
        for each in self._threads:
            each.join()


def serves_keys(stage: MixedStage, node: int) -> bool:
    try:
        return bool(stage.call(node, methods.PUT, PutRequest(b"key", b"value"), 3))
    except RpcError:
        return False


def prepare(stage: MixedStage) -> None:
    stage.start(*NODES)
    stage.see("the nodes run an older version", False, pynori.__version__ in map(stage.version, NODES))
    stage.create(1, "Copy")
    stage.join(*NODES)
    stage.create(1, DB, 3, ["A", "B", "C"])
    stage.put(1, DB, "orders/first", {"n": -1, "@metadata": {"@collection": "Orders"}})
    query = {"Query": "from Orders where n = -1", "WaitForNonStaleResults": True}
    for node in NODES:
        stage.wait(
            "it is indexed", lambda node=node: stage.ask(node, "POST", f"{PATH}/queries", query)["Results"], WAIT_S
        )
    copy = {"Type": "Raven", "Name": "copy", "Database": "Copy", "TopologyDiscoveryUrls": [stage.url(1)]}
    # The sink's server is never reached: a socket in a folder of the stage.
    rows = {
        "Type": "Sql",
        "Name": "rows",
        "FactoryName": "Npgsql",
        "ConnectionString": f"Host={stage.backups};Database=d;Username=u",
    }
    for string in (copy, rows):
        stage.ask(1, "PUT", f"{PATH}/admin/connection-strings", string)


def upgrade_all(stage: MixedStage, load: Load) -> None:
    load.go_on(stage)
    stage.command(1, "cluster", "suspend")
    index = 0
    for node in NODES:
        stage.step(f"node {node}")
        stage.upgrade(node)
        load.go_on(stage)
        for each in NODES:
            changed = stage.ask(each, "PUT", f"{PATH}/cmpxchg?key=step&index={index}", {"Object": node})
            stage.see(f"node {each} changes a compare-exchange value", True, changed["Successful"])
            index = changed["Index"]
        if node != NODES[-1]:
            for name, request in FEATURES.items():
                stage.refused(name, partial(stage.ask, node, *request), "upgrade node")
            stage.see("the key-value service is on", False, serves_keys(stage, node))
    stage.command(1, "cluster", "resume")


def check(stage: MixedStage, load: Load) -> None:
    stage.see(f"failed requests, beside {dict(load.counts)}", [], load.failures)
    stage.see("the versions", {pynori.__version__}, set(map(stage.version, NODES)))

    def lacks(node: int, db: str = DB) -> set[str]:
        found = stage.ask(node, "GET", f"/databases/{db}/docs?startsWith=orders/&pageSize=1000000")["Results"]
        return set(load.written) - {each["@metadata"]["@id"] for each in found}

    for node in NODES:
        stage.wait(f"node {node} has all {len(load.written)} writes", lambda node=node: not lacks(node), WAIT_S)
        stage.wait(f"node {node} serves keys", partial(serves_keys, stage, node), WAIT_S)
        stage.wait(f"node {node} is healthy", lambda node=node: stage.health(node)["status"] == "healthy", WAIT_S)
    stage.command(1, "database", "verify", DB)
    for name, request in FEATURES.items():
        stage.see(f"{name} is accepted", True, bool(stage.ask(1, *request)))
    stage.wait("ETL has copied all writes", lambda: not lacks(1, "Copy"), WAIT_S)
    with pynori.open([f"{stage.url(node)}/{DB}" for node in NODES]) as db:
        stage.see("the subscription delivers", True, bool(next(iter(db.subscribe("orders"))).items))


def built(commit: str) -> Path:
    folder = ROOT / "build" / f"release-{commit}"
    if not (done := folder / "built").exists():
        folder.mkdir(parents=True, exist_ok=True)
        archive = subprocess.run(["git", "archive", commit], cwd=ROOT, check=True, stdout=subprocess.PIPE).stdout
        subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
        subprocess.run(
            [sys.executable, "setup.py", "--quiet", "build_ext", "--inplace", "--parallel", "2"],
            cwd=folder,
            check=True,
            env={key: value for key, value in os.environ.items() if key != "PYTHONPATH"},
        )
        done.touch()
    return folder


def main() -> int:
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--commit", default=RELEASE, help="the release to build")
    arguments.add_argument("--release", type=Path, help="a checkout of the release that is built already")
    given = arguments.parse_args()
    stage = MixedStage((given.release or built(given.commit)).resolve())
    try:
        prepare(stage)
        load = Load(stage)
        try:
            upgrade_all(stage, load)
        finally:
            load.stop()
        check(stage, load)
    finally:
        stage.end()
    print(*stage.failures, f"{stage.observations} observations, {len(stage.failures)} wrong", sep="\n")
    return int(bool(stage.failures))


if __name__ == "__main__":
    sys.exit(main())
