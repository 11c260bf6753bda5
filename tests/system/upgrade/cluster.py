"""Upgrades three real nodes of the last release as docs/upgrading.md says; `ci/upgrade`.

The cluster is stopped under load, once with SIGTERM and once with SIGKILL. One node stops earlier than the others, so
the new code has to apply log entries of the release. One node first comes back on the release, and must be refused.
In the end every acknowledged write must be on every node, and an ETL task and a subscription must have delivered it.
"""

from __future__ import annotations

import argparse
import hashlib
import sys
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pynori
from tests.system.keyvalue.nodes import KeyValueScenario
from tests.system.scenarios.scenario import Scenario
from tests.system.upgrade.keyvalue import KeyValueChecks
from tests.system.upgrade.load import DATABASES, NODES, PLAIN, WAIT_S, Load
from tests.system.upgrade.releases import LAST_RELEASE, build_release

SCRIPT = {"Name": "all", "Collections": ["Orders"], "Script": "loadToOrders(this)"}
MISMATCH = ("before protocol numbers", f"Pynori {pynori.__version__}")  # what a refusal says


class _ReleaseNodes(Scenario):
    """A scenario whose nodes run the release until they are started with `start_upgraded`."""

    release: Path

    def serve_command(self, node: int) -> list[str]:
        python, *words = super().serve_command(node)
        # -P leaves out the working directory, which has this version.
        return [python, "-P", *words] if node in self.environments else [python, *words]

    def start_release(self, *nodes: int) -> None:
        self.environments |= {node: {"PYTHONPATH": f"{self.release}:{self.release / 'ext'}"} for node in nodes}
        self.start(*nodes)
        self.expect(f"nodes {nodes} run the release", False, any(map(self._is_upgraded, nodes)))

    def start_upgraded(self, *nodes: int) -> None:
        for node in nodes:
            self.environments.pop(node, None)
        self.start(*nodes)
        self.expect(f"nodes {nodes} run this version", True, all(map(self._is_upgraded, nodes)))

    def _is_upgraded(self, node: int) -> bool:
        return bool(self.ask(node, "GET", "/build/version")["PynoriVersion"] == pynori.__version__)


class _Cluster(_ReleaseNodes, KeyValueScenario):
    """The three nodes, with the key-value service."""


def prepare(scenario: _Cluster) -> None:
    """Start a cluster of the release, with databases of each kind, an index, an ETL task and a subscription."""
    scenario.start_release(*NODES)
    scenario.form()
    scenario.wait("all nodes vote", lambda: len(scenario.cluster(1)["Topology"]["Members"]) == len(NODES), WAIT_S)
    for name, (consistency, shard_count) in DATABASES.items():
        record: dict[str, Any] = {"DatabaseName": name, "Settings": {"Replication.Consistency": consistency}}
        if shard_count:
            record["Sharding"] = {"Shards": {str(number): {"ReplicationFactor": 3} for number in range(shard_count)}}
        scenario.ask(1, "PUT", f"/admin/databases?name={name}&replicationFactor=3", record)
    for name in ("Copy", "Deleted"):
        scenario.create(1, name, 3)
    path = f"/databases/{PLAIN}"
    scenario.ask(1, "POST", f"{path}/queries", {"Query": "from Orders where n = 1", "WaitForNonStaleResults": True})
    urls = list(map(scenario.url, NODES))
    target = {"Type": "Raven", "Name": "copy", "Database": "Copy", "TopologyDiscoveryUrls": urls}
    scenario.ask(1, "PUT", f"{path}/admin/connection-strings", target)
    task = {"EtlType": "Raven", "Name": "copy", "ConnectionStringName": "copy", "Transforms": [SCRIPT]}
    scenario.ask(1, "PUT", f"{path}/admin/etl", task)
    scenario.ask(1, "PUT", f"{path}/subscriptions", {"Name": "orders", "Query": "from Orders"})


def stop_under_load(scenario: _Cluster, load: Load, kills: bool) -> None:
    """Stop node 3, let the others go on and change the cluster's state, and then stop them too."""

    def stop(*nodes: int) -> None:
        if kills:
            scenario.kill(*nodes)
            return
        for node in nodes:
            scenario.stop(node)

    load.start()
    try:
        load.go_on()
        stop(3)
        load.go_on()
        scenario.create(1, "Late", 3)
        scenario.ask(1, "DELETE", "/admin/databases", {"DatabaseNames": ["Deleted"], "HardDelete": True}, WAIT_S)
        stop(1, 2)
    finally:
        load.stop()


def check_before_upgrade(scenario: _Cluster) -> None:
    """Expect that `pynori upgrade --check` finds no obstacle, and changes no file."""

    def digests(directory: Path) -> dict[Path, bytes]:
        return {path: hashlib.sha256(path.read_bytes()).digest() for path in directory.rglob("*") if path.is_file()}

    for node in NODES:
        before = digests(scenario.directory(node))
        scenario.command(node, "upgrade", "--check", scenario.directory(node))
        scenario.expect(f"the check leaves node {node} as it is", True, digests(scenario.directory(node)) == before)


def check_forgotten_node(scenario: _Cluster) -> None:
    """Start node 2 on the release beside the others, and expect that neither side gets a vote or a write."""

    def is_refused(node: int) -> bool:
        status = scenario.cluster(node)["Status"][scenario.tag(2)]
        return not status["Connected"] and all(words in status["ErrorDetails"] for words in MISMATCH)

    scenario.start_release(2)
    scenario.start_upgraded(1)
    scenario.wait("node 1 refuses node 2", partial(is_refused, 1), WAIT_S)
    scenario.wait("node 2 logs the refusal", lambda: "the calling node runs" in scenario.log_text(), WAIT_S)
    scenario.expect("two of three nodes elect no leader", [None, None], [scenario.cluster(n)["Leader"] for n in (1, 2)])
    scenario.expect("the status tells why", True, MISMATCH[0] in scenario.command(1, "cluster", "status"))
    scenario.wait("so does the health", lambda: MISMATCH[0] in str(scenario.health(1)), WAIT_S)

    scenario.start_upgraded(3)
    scenario.wait("the upgraded nodes elect a leader", lambda: scenario.cluster(3)["Leader"], WAIT_S)
    scenario.wait("node 2 takes a write", lambda: scenario.put(2, PLAIN, "from/release", {}), WAIT_S)
    scenario.wait("node 1 takes a write", lambda: scenario.put(1, PLAIN, "from/upgraded", {}), WAIT_S)
    scenario.wait("node 3 gets that of node 1", lambda: scenario.get(3, PLAIN, "from/upgraded"), WAIT_S)
    crossed = [scenario.get(2, PLAIN, "from/upgraded"), *(scenario.get(n, PLAIN, "from/release") for n in (1, 3))]
    scenario.expect("no write crosses between the versions", [None] * 3, crossed)
    scenario.expect("node 2 has no leader", None, scenario.cluster(2)["Leader"])

    scenario.stop(2)
    scenario.start_upgraded(2)
    scenario.wait("node 2 gets the write of node 1", lambda: scenario.get(2, PLAIN, "from/upgraded"), WAIT_S)
    scenario.wait("node 1 gets the write of node 2", lambda: scenario.get(1, PLAIN, "from/release"), WAIT_S)


def check_upgraded(scenario: _Cluster, load: Load) -> None:
    """Expect that all writes are on every node and have been delivered, and that the nodes agree on the records."""

    def records_on(node: int) -> list[Any]:
        return [scenario.ask(node, "GET", f"/admin/databases?name={name}") for name in (*DATABASES, "Late")]

    for node in NODES:
        scenario.wait(f"node {node} is ready", lambda node=node: scenario.status(node, "/readyz") == 200, WAIT_S)
        load.check(node)
    load.start()
    try:
        load.go_on()
    finally:
        load.stop()
    for node in NODES:
        load.check(node)
        scenario.wait(f"node {node} is healthy", lambda node=node: scenario.health(node)["status"] == "healthy", WAIT_S)
    scenario.wait("all nodes have the same records", lambda: records_on(1) == records_on(2) == records_on(3), WAIT_S)
    deleted_folder = scenario.directory(3) / "Databases" / "Deleted"
    scenario.wait("node 3 follows the deletion that it has missed", lambda: not deleted_folder.exists(), WAIT_S)
    scenario.command(1, "database", "verify", PLAIN)

    written = load.ids_in(PLAIN)
    scenario.wait("ETL has copied all writes", lambda: written.items() <= load.stored_in(1, "Copy").items(), WAIT_S)
    with pynori.open([f"{scenario.url(node)}/{PLAIN}" for node in NODES]) as db:
        delivered = {item.id for batch in db.subscribe("orders", timeout=0) for item in batch.items}
    scenario.expect("writes that the subscription has not delivered", set(), written.keys() - delivered)


def upgrade_cluster(release: Path, kills: bool) -> Scenario:
    scenario = _Cluster("upgrade-after-kill" if kills else "upgrade-after-stop")
    scenario.release = release
    try:
        scenario.step("a cluster of the release")
        prepare(scenario)
        keys = KeyValueChecks(scenario, uses_namespaces=kills)
        keys.prepare()
        load = Load(scenario)
        stop_under_load(scenario, load, kills)
        scenario.step("the upgrade")
        check_before_upgrade(scenario)
        check_forgotten_node(scenario)
        scenario.step("the upgraded cluster")
        check_upgraded(scenario, load)
        keys.check()
    finally:
        scenario.end()
    return scenario


def check_strangers(release: Path) -> Scenario:
    """Expect that a server of either version neither takes the other into its cluster, nor replicates to it."""
    scenario = _ReleaseNodes("strangers")
    scenario.release = release
    try:
        scenario.step("servers of both versions")
        scenario.start_release(1)
        scenario.start_upgraded(2)
        for node, other in ((1, 2), (2, 1)):
            add = partial(scenario.ask, node, "PUT", f"/admin/cluster/node?url={quote(scenario.url(other), safe='')}")
            scenario.expect_rejection(f"the addition of node {other} to node {node}", add, *MISMATCH)
        for node in (1, 2):
            scenario.create(node, PLAIN)
            scenario.put(node, PLAIN, f"from/{node}", {})
        for node, other in ((1, 2), (2, 1)):
            _check_external_replication(scenario, node, other)
    finally:
        scenario.end()
    return scenario


def _check_external_replication(scenario: Scenario, node: int, other: int) -> None:
    path = f"/databases/{PLAIN}"
    target = {"Type": "Raven", "Name": "other", "Database": PLAIN, "TopologyDiscoveryUrls": [scenario.url(other)]}
    scenario.ask(node, "PUT", f"{path}/admin/connection-strings", target)
    task = {"Watcher": {"Name": "other", "ConnectionStringName": "other"}}
    scenario.ask(node, "POST", f"{path}/admin/tasks/external-replication", task)
    scenario.wait(
        f"the task of node {node} names both versions",
        lambda: all(words in str(scenario.ask(node, "GET", f"{path}/tasks")) for words in MISMATCH),
        WAIT_S,
    )
    scenario.expect(f"node {other} gets nothing", None, scenario.get(other, PLAIN, f"from/{node}"))


def main() -> int:
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--commit", default=LAST_RELEASE, help="the release to build: a version, a tag or a commit")
    arguments.add_argument("--release", type=Path, help="a checkout of the release that is built already")
    given = arguments.parse_args()
    release = (given.release or build_release(given.commit)).resolve()
    scenarios = [check_strangers(release), upgrade_cluster(release, kills=False), upgrade_cluster(release, kills=True)]
    failures = [failure for scenario in scenarios for failure in scenario.failures]
    observation_count = sum(scenario.observations for scenario in scenarios)
    print(*failures, f"{observation_count} observations, {len(failures)} wrong", sep="\n")
    return int(bool(failures))


if __name__ == "__main__":
    sys.exit(main())
