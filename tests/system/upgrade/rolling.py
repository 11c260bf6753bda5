"""Upgrades three real nodes of the last release as docs/upgrading.md says, while clients work; `ci/upgrade`.

No request of RavenDB's client or of `pynori.open` may fail, cluster-wide or not, and every acknowledged write must be
on every node in the end. So must every acknowledged key; an ETL task and a subscription of the release must deliver
every write. Instances are removed between nodes of both versions, without a command that would stop an old one.
`keyvalue.py` has the checks of locks, scans, watches, namespaces and snapshots across the versions.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import os
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from ravendb import DocumentStore

import pynori
from pynori.rpc import methods
from pynori.rpc.messages import PutRequest
from pynori.rpc.status import RpcError
from tests.system.keyvalue.nodes import KeyValueScenario
from tests.system.scenarios.scenario import ROOT, Refused, Scenario
from tests.system.upgrade.keyvalue import KeyValueChecks

RELEASE_COMMITS = {"0.2.0": "7c15a76f", "0.3.0": "24e050f1"}  # by version
LAST_RELEASE = "0.3.0"
NODES = (1, 2, 3)
DB = "Shop"
WAIT_S = 90
PATH = f"/databases/{DB}"
SCRIPT = {"Name": "all", "Collections": ["Orders"], "Script": "loadToOrders(this)"}


class MixedScenario(KeyValueScenario):
    """Its nodes run the release until they are `upgraded`."""

    def __init__(self, release: Path) -> None:
        super().__init__("upgrade", founders=3)
        self.upgraded: set[int] = set()
        self.environments = {node: {"PYTHONPATH": f"{release}:{release / 'ext'}"} for node in NODES}

    def serve_command(self, node: int) -> list[str]:
        python, *words = super().serve_command(node)
        # -P leaves out the working directory, which has this version.
        return [python, *words] if node in self.upgraded else [python, "-P", *words]

    def upgrade(self, node: int) -> None:
        self.stop(node)
        self.upgraded.add(node)
        del self.environments[node]
        self.start(node)

    def version(self, node: int) -> str:
        return self.ask(node, "GET", "/build/version")["PynoriVersion"]

    def is_new(self, node: int) -> bool:
        return self.version(node) == pynori.__version__


class Load:
    """Threads that keep saving, querying, reading and subscribing, with the clients' own failover and no other
    retries.
    """

    def __init__(self, scenario: MixedScenario) -> None:
        self.written: list[str] = []
        self.keys: dict[bytes, bytes] = {}  # acknowledged
        self.delivered: set[str] = set()  # by the subscription
        self._scenario = scenario
        self.failures: list[str] = []
        self.counts: Counter[str] = Counter()
        self._stop = threading.Event()
        self._db = scenario.closers.enter_context(pynori.open([f"{scenario.url(node)}/{DB}" for node in NODES]))
        urls = [f"{scenario.url(node)}/{DB}" for node in NODES]
        self._sums = scenario.closers.enter_context(pynori.open(urls, cluster_wide=True)).collection("Sums")
        self._sums.put({"n": 0}, id="sums/1")
        # Threads that share a store may be sent to a dead node twice in a row, and fail: see docs/clients.md.
        self._saving_store, self._querying_store = self._open_store(), self._open_store()
        calls = (self._save, self._query, self._put, self._get, self._put_key, self._subscribe, self._add)
        self._threads = [threading.Thread(target=self._repeat, args=(worker,)) for worker in calls]
        for worker in self._threads:
            worker.start()

    def _open_store(self) -> DocumentStore:
        store = DocumentStore([self._scenario.url(node) for node in NODES], DB)
        store.initialize()
        self._scenario.closers.callback(store.close)
        return store

    def _repeat(self, call: Callable[[int], None]) -> None:
        for number in itertools.count():
            if self._stop.wait(0.01):
                return
            try:
                call(number)
                self.counts[call.__name__[1:]] += 1
            except Exception as error:
                self.failures.append(f"{call.__name__[1:]} {number}: {error!r}"[:2_000])

    def _save(self, number: int) -> None:
        with self._saving_store.open_session() as session:
            session.store(order := {"n": number}, id := f"orders/saved-{number}")
            session.advanced.get_metadata_for(order)["@collection"] = "Orders"
            session.save_changes()
        self.written.append(id)

    def _query(self, number: int) -> None:
        with self._querying_store.open_session() as session:
            list(session.advanced.raw_query(f"from Orders where n = {number}", dict))

    def _put(self, number: int) -> None:
        self._db.put(id := f"orders/put-{number}", {"n": number, "@metadata": {"@collection": "Orders"}})
        self.written.append(id)

    def _get(self, number: int) -> None:
        assert self._db.get("orders/first") is not None

    def _add(self, number: int) -> None:
        """Increment cluster-wide, under guards at first and with checks once all nodes are upgraded."""
        assert self._sums.increment("sums/1", n=1)["n"] == number + 1

    def _put_key(self, number: int) -> None:
        """Put a key, trying the nodes in turn. A node that is down refuses the call, and another must take it."""
        request = PutRequest(b"key-%d" % number, b"%d" % number)
        for node in itertools.islice(itertools.cycle(NODES), number % len(NODES), 12):
            with contextlib.suppress(RpcError):
                self._scenario.call(node, methods.PUT, request, 5)
                self.keys[request.key] = request.value
                return
        raise AssertionError("no node has taken the key")

    def _subscribe(self, number: int) -> None:
        for batch in self._db.subscribe("orders", timeout=0):
            self.delivered.update(item.id for item in batch.items)
            if self._stop.is_set():
                return

    def read_the_rest(self) -> set[str]:
        """Return the writes that the subscription has not delivered yet."""
        self._subscribe(0)
        return set(self.written) - self.delivered

    def go_on(self, scenario: Scenario) -> None:
        """Wait until each kind of request has succeeded more than 30 further times."""
        before = self.counts.copy()
        kinds = ("save", "query", "put", "get", "put_key", "add")
        scenario.wait(
            "all clients are served",
            lambda: all(self.counts[kind] > before[kind] + 30 for kind in kinds),
            WAIT_S,
        )

    def stop(self) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()


def prepare(scenario: MixedScenario) -> None:
    """Start a cluster of the old release, with three databases, an index, an ETL task and a subscription."""
    scenario.start(*NODES)
    scenario.expect("the nodes run an older version", False, any(map(scenario.is_new, NODES)))
    scenario.expect("they form a cluster", True, scenario.form())
    for name in ("Copy", "Moved"):
        scenario.create(1, name, 3, ["A", "B", "C"])
    scenario.create(1, DB, 3, ["A", "B", "C"])
    scenario.put(1, DB, "orders/first", {"n": -1, "@metadata": {"@collection": "Orders"}})
    query = {"Query": "from Orders where n = -1", "WaitForNonStaleResults": True}
    for node in NODES:
        scenario.wait(
            "it is indexed", lambda node=node: scenario.ask(node, "POST", f"{PATH}/queries", query)["Results"], WAIT_S
        )
    copy = {
        "Type": "Raven",
        "Name": "copy",
        "Database": "Copy",
        "TopologyDiscoveryUrls": list(map(scenario.url, NODES)),
    }
    scenario.ask(1, "PUT", f"{PATH}/admin/connection-strings", copy)
    task = {"EtlType": "Raven", "Name": "copy", "ConnectionStringName": "copy", "Transforms": [SCRIPT]}
    scenario.ask(1, "PUT", f"{PATH}/admin/etl", task)
    scenario.ask(1, "PUT", f"{PATH}/subscriptions", {"Name": "orders", "Query": "from Orders"})


def upgrade_all(scenario: MixedScenario, load: Load, keys: KeyValueChecks) -> None:
    """Drain, upgrade and undrain each node in turn, and check after each that the mixed cluster can still be
    changed.
    """
    load.go_on(scenario)
    index = 0
    for node in NODES:
        scenario.step(f"node {node}")
        tag, other = scenario.tag(node), NODES[node - 2]
        scenario.command(other, "cluster", "drain", tag)
        scenario.upgrade(node)
        scenario.command(other, "cluster", "undrain", tag)
        scenario.wait(f"node {node} is ready", lambda node=node: scenario.status(node, "/readyz") == 200, WAIT_S)
        scenario.wait("it is a member again", lambda node=node: len(scenario.group(node, DB)["Member"]) == 3, WAIT_S)
        load.go_on(scenario)
        for asked_node in NODES:
            changed = scenario.ask(asked_node, "PUT", f"{PATH}/cmpxchg?key=step&index={index}", {"Object": node})
            scenario.expect(f"node {asked_node} changes a compare-exchange value", True, changed["Successful"])
            index = changed["Index"]
        remove_and_add(scenario, node, NODES[-1] if node == NODES[0] else NODES[0])
        if node != NODES[-1]:
            keys.check_mixed_cluster(scenario.upgraded)


def remove_and_add(scenario: MixedScenario, asked: int, holder: int) -> None:
    """Have an upgraded node take an instance off another node, which may be an old one, and put it back."""
    tag, id = scenario.tag(holder), f"moved/{asked}"
    scenario.wait("all are members", lambda: len(scenario.group(asked, "Moved")["Member"]) == 3, WAIT_S)
    scenario.put(holder, "Moved", id, {})
    scenario.command(asked, "database", "remove-node", "Moved", tag)
    scenario.command(asked, "database", "add-node", "Moved", tag)

    def has_document() -> bool:
        with contextlib.suppress(Refused):
            return scenario.get(holder, "Moved", id) is not None
        return False

    scenario.wait(f"node {holder} gets its last write back", has_document, WAIT_S)


def check(scenario: MixedScenario, load: Load) -> None:
    """Check that no request has failed, and that every write is on every node and has been delivered."""
    scenario.expect(f"failed requests, beside {dict(load.counts)}", [], load.failures)
    scenario.expect("the nodes run this version", True, all(map(scenario.is_new, NODES)))

    def lacks(node: int, db: str = DB) -> set[str]:
        documents = scenario.ask(node, "GET", f"/databases/{db}/docs?startsWith=orders/&pageSize=1000000")["Results"]
        return set(load.written) - {document["@metadata"]["@id"] for document in documents}

    for node in NODES:
        scenario.wait(f"node {node} has all {len(load.written)} writes", lambda node=node: not lacks(node), WAIT_S)
        scenario.expect(
            f"node {node} has all {len(load.keys)} keys", True, scenario.get_all([node], load.keys) == load.keys
        )
        scenario.wait(f"node {node} is healthy", lambda node=node: scenario.health(node)["status"] == "healthy", WAIT_S)
    scenario.command(1, "database", "verify", DB)
    scenario.wait("ETL has copied all writes", lambda: not lacks(1, "Copy"), WAIT_S)
    scenario.wait("the subscription has delivered all writes", lambda: not load.read_the_rest(), WAIT_S)


def build_release(release: str) -> Path:
    """Build a version, a tag or a commit below build/, unless it is there already, and return its folder."""
    commit = RELEASE_COMMITS.get(release, release)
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
    arguments.add_argument("--commit", default=LAST_RELEASE, help="the release to build: a version, a tag or a commit")
    arguments.add_argument("--release", type=Path, help="a checkout of the release that is built already")
    given = arguments.parse_args()
    scenario = MixedScenario((given.release or build_release(given.commit)).resolve())
    try:
        prepare(scenario)
        keys = KeyValueChecks(scenario, scenario.environments[NODES[0]], scenario.version(NODES[0]) != "0.2.0")
        keys.prepare()
        load = Load(scenario)
        try:
            upgrade_all(scenario, load, keys)
            keys.check_upgraded_cluster()
            load.go_on(scenario)
        finally:
            load.stop()
        check(scenario, load)
        keys.check_restore()
    finally:
        scenario.end()
    print(*scenario.failures, f"{scenario.observations} observations, {len(scenario.failures)} wrong", sep="\n")
    return int(bool(scenario.failures))


if __name__ == "__main__":
    sys.exit(main())
