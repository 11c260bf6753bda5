"""Each procedure of docs/disasters.md, followed as it is written, recovers a real cluster."""

import asyncio
import contextlib
import os
import re
from datetime import UTC, datetime
from pathlib import Path

import pytest
from click.testing import CliRunner

import pynori.kv
from pynori.cli.main import cli
from pynori.cluster.model.keyvalue import is_stranded
from pynori.cluster.model.records import group_id
from pynori.config import Settings
from pynori.errors import Forbidden, HistoryGone
from pynori.kv.values import shard_of
from pynori.replication.outgoing import INTERNAL
from pynori.server.server import Server
from tests.ports import free_port
from tests.system.e2e.test_manual import page, perform
from tests.system.keyvalue.nodes import KeyValueScenario
from tests.system.recovery.pages import follow
from tests.system.scenarios.scenario import Refused
from tests.waiting import wait_until

KEYS = {b"key-%d" % number: b"%d" % number for number in range(60)}
DOCUMENTS = 20
WAIT_S = 90


class Unseeded(KeyValueScenario):
    """A scenario whose nodes have no seeds, so that they join only when they are added. The cluster has 8 shards."""

    def serve_command(self, node: int) -> list[str]:
        words = super().serve_command(node)
        if "--seed-nodes" in words:
            del words[(at := words.index("--seed-nodes")) : at + 2]
        return [*words, "--total-shards", "8", "--rehab-after", "60"]


@contextlib.contextmanager
def shop(*nodes: int):
    """Yield a running cluster whose database Shop is on A, B and C, with revisions on and DOCUMENTS orders."""
    scenario = Unseeded("disasters", quiet=True, founders=1)
    try:
        scenario.start(*nodes)
        scenario.join(*nodes)
        assert scenario.form()
        scenario.create(1, "Shop", 3, ["A", "B", "C"])
        scenario.ask(1, "POST", "/databases/Shop/admin/revisions/config", {"Default": {"Disabled": False}})
        order = {"@metadata": {"@collection": "Orders"}}
        commands = [{"Type": "PUT", "Id": "orders|", "Document": order} for _ in range(DOCUMENTS)]
        scenario.ask(1, "POST", "/databases/Shop/bulk_docs", {"Commands": commands})
        has_orders(scenario, 1, 2, 3)
        yield scenario
    finally:
        scenario.end()
    assert not scenario.failures


def has_orders(scenario, *nodes, count=DOCUMENTS):
    """Wait until each of these nodes has `count` orders."""

    def counted(node):
        return scenario.ask(node, "GET", "/databases/Shop/collections/stats")["Collections"].get("Orders", 0)

    wait_until(lambda: all(counted(node) == count for node in nodes), WAIT_S, (Refused,))


def shards_are_on(scenario, count):
    """Wait until the key-value service has `count` nodes, and every shard has a replica on each."""

    def holds():
        placement = scenario.shards(1)
        return not placement["ShardsToMove"] and all(len(shard["Replicas"]) == count for shard in placement["Shards"])

    wait_until(lambda: len(scenario.shards(1)["Nodes"]) == count and holds(), WAIT_S)


def test_a_lost_node_is_replaced_and_then_the_majority_is_lost(tmp_path: Path) -> None:
    with shop(1, 2, 3) as scenario:
        scenario.put_all([1], KEYS)
        scenario.start(4)
        assert "is not lost" in scenario.command(1, "cluster", "replace", "C", scenario.url(4), code=1)
        scenario.kill(3)
        wait_until(lambda: not scenario.cluster(1)["Status"]["C"]["Connected"])
        follow(scenario, tmp_path, "disasters", "Replace a lost node")
        assert sorted(scenario.group(1, "Shop")["Member"]) == ["A", "B", "C"]
        has_orders(scenario, 4)
        wait_until(lambda: all("node4" in shard["Replicas"] for shard in scenario.shards(1)["Shards"]), WAIT_S)
        shards_are_on(scenario, 3)

        scenario.create(1, "Elsewhere", 1, ["B"])
        with pynori.kv.connect(scenario.rpc_address(1), timeout=WAIT_S) as kv:
            _, resume_token = kv.get_with_token(b"key-0")
        held = scenario.ask(1, "PUT", "/databases/Shop/cmpxchg?key=k&index=0", {"Object": 1})
        scenario.kill(1)
        wait_until(lambda: scenario.cluster(2)["Leader"] in ("B", "C"), WAIT_S)
        unseen = scenario.ask(2, "PUT", "/databases/Shop/cmpxchg?key=unseen&index=0", {"Object": 1})
        scenario.put(2, "Shop", "stale", {})
        scenario.kill(2, 4)
        follow(
            scenario, tmp_path, "disasters", "Re-form a cluster", 0, 1, data=("/var/lib/pynori", scenario.directory(1))
        )
        scenario.start(1)
        has_orders(scenario, 1)
        assert scenario.get_all([1], KEYS) == KEYS
        scenario.put_all([1], {b"later": b"1"})
        with pynori.kv.connect(scenario.rpc_address(1), timeout=WAIT_S) as kv:
            with pytest.raises(HistoryGone, match="lost its majority"):
                kv.watch(b"key-0", resume_token=resume_token)
            with kv.lock("lock") as lock:
                assert lock.token > 10**15
        changed = scenario.ask(1, "PUT", f"/databases/Shop/cmpxchg?key=k&index={held['Index']}", {"Object": 2})
        assert changed["Successful"] and changed["Index"] > unseen["Index"]
        scenario.expect_rejection("a database without files", lambda: scenario.get(1, "Elsewhere", "a"), "missing")
        scenario.ask(1, "DELETE", "/admin/databases", {"DatabaseNames": ["Elsewhere"], "HardDelete": True})

        scenario.start(2, 4, 5)  # the old majority returns
        wait_until(lambda: all(len(scenario.cluster(node)["Topology"]["AllNodes"]) <= 1 for node in (2, 4)), WAIT_S)
        scenario.expect_rejection("a write to an old node", lambda: scenario.put(2, "Shop", "a", {}), "not found")
        assert scenario.get(1, "Shop", "stale") is None
        follow(scenario, tmp_path, "disasters", "Re-form a cluster", 2)
        has_orders(scenario, 5)
        shards_are_on(scenario, 2)
        assert scenario.get_all([5], [*KEYS, b"later"]) == KEYS | {b"later": b"1"}


def test_shards_are_taken_from_a_second_survivor() -> None:
    scenario = Unseeded("survivors", quiet=True, founders=1)
    scenario.words[0] = ("--replication-factor", "1")
    try:
        scenario.start(1, 2)
        scenario.join(1, 2)
        assert scenario.form()
        scenario.put_all([1], KEYS)
        assert "in use" in scenario.command(1, "cluster", "reform", scenario.directory(1), "--yes", code=1)
        scenario.kill(1, 2)
        assert "start empty" in scenario.command(1, "cluster", "reform", scenario.directory(1))
        said = scenario.command(
            1, "cluster", "reform", scenario.directory(1), "--shards-from", scenario.directory(2), "--yes"
        )
        assert "kept: 8 of 8" in said
        scenario.command(1, "cluster", "reform", scenario.directory(2), "--yes")
        scenario.start(1, 2)
        assert scenario.get_all([1], KEYS) == KEYS
        assert 0 < len(scenario.get_all([2], KEYS)) < len(KEYS)
        scenario.put_all([2], KEYS)
    finally:
        scenario.end()
    assert not scenario.failures


def test_shards_go_on_after_their_majority_is_replaced_by_force(tmp_path: Path) -> None:
    """Of five nodes with two replicas of each shard, two are lost. A snapshot brings back what only they had."""
    scenario = Unseeded("stranded", quiet=True, founders=1)
    scenario.words[0] = ("--replication-factor", "2")
    try:
        scenario.start(1, 2, 3, 4, 5)
        scenario.join(1, 2, 3, 4, 5)
        assert scenario.form()
        scenario.put_all([1], KEYS)
        scenario.command(1, "shard", "snapshot", scenario.backups)
        scenario.command(1, "shard", "transfer", "0", "node4", "node5")
        scenario.command(1, "shard", "transfer", "1", "node4", "node2")
        wait_until(lambda: not scenario.shards(1)["ShardsToMove"], WAIT_S)
        lost = {shard["Id"] for shard in scenario.shards(1)["Shards"] if set(shard["Replicas"]) == {"node4", "node5"}}
        scenario.kill(4, 5)
        scenario.start(6, 7)
        wait_until(lambda: scenario.cluster(1)["Leader"] in ("A", "B", "C"), WAIT_S)
        assert "majority of" in scenario.command(1, "cluster", "replace", "D", scenario.url(6), code=1)
        for tag, node in (("D", 6), ("E", 7)):
            said = scenario.command(1, "cluster", "replace", tag, scenario.url(node), "--force")
        wait_until(lambda: len(scenario.shards(1)["Nodes"]) == 5 and not scenario.shards(1)["ShardsToMove"], WAIT_S)
        assert scenario.get_all([1, 6], KEYS) == {
            key: value for key, value in KEYS.items() if shard_of(key, 8) not in lost
        }
        (named,) = re.findall(r"shards that start empty: (.*)", said)
        replaced = {"keys": ("/var/backups/keys", scenario.backups), "shards": ("3 17 40", named)}
        follow(scenario, tmp_path, "disasters", "Restore lost shards", **replaced)
        scenario.kill(2, 6)
        scenario.start(2, 6)
        assert scenario.get_all([2, 7], KEYS) == KEYS
    finally:
        scenario.end()
    assert not scenario.failures


def test_a_shard_that_began_to_move_after_its_loss_is_stranded_too() -> None:
    nodes = {1: {}, 2: {}, 3: {}}
    for replicas, new, expected in [
        ([1, 8], [2], True), ([1, 8, 9], [2], True), ([8], [], True), ([1], [8], True),
        ([1, 2, 8], [3], False), ([1, 2], [8], False), ([1], [2], False), ([1], [], False),
    ]:  # fmt: skip
        assert is_stranded({"replicas": replicas, "holders": replicas + new}, nodes) == expected, replicas


def test_a_node_that_has_turned_passive_cannot_replicate() -> None:
    async def main() -> None:
        server = await Server.start(Settings(run_in_memory=True))
        try:
            await server.databases.create({"DatabaseName": "db"}, 1)
            opened = server.databases.find("db")
            hello = {"kind": INTERNAL, "group": group_id(opened.record), "node": "?", "url": "http://b:8080"}
            with pytest.raises(Forbidden, match="was removed"):
                opened.replication.accept(hello)
        finally:
            await server.stop()

    asyncio.run(main())


def test_only_the_owner_of_the_files_re_forms_a_node(tmp_path: Path, monkeypatch) -> None:
    (tmp_path / "System").mkdir()
    monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
    result = CliRunner().invoke(cli, ["cluster", "reform", str(tmp_path), "--yes"])
    assert result.exit_code == 1 and "sudo -u" in result.output and os.listdir(tmp_path) == ["System"]


def test_damage_is_repaired_and_a_deletion_is_undone(tmp_path: Path) -> None:
    with shop(1, 2, 3) as scenario:
        scenario.stop(2)
        data = scenario.directory(2) / "Databases" / "Shop" / "data.pynori"
        data.write_bytes(b"\xff" * data.stat().st_size)
        scenario.start(2)
        follow(scenario, tmp_path, "disasters", "Repair a damaged database")
        has_orders(scenario, 2)

        scenario.command(1, "backup", f"{scenario.url(1)}/Shop", scenario.backups)
        time = ("2026-03-09T10:42:00Z", datetime.now(UTC).isoformat().replace("+00:00", "Z"))
        for block, replaced in enumerate(({}, {"backups": ("/var/backups/shop", scenario.backups)})):
            scenario.ask(1, "DELETE", "/databases/Shop/queries", {"Query": "from Orders"})
            has_orders(scenario, 1, 2, 3, count=0)
            follow(scenario, tmp_path, "disasters", "Undo a mass deletion", block, time=time, **replaced)
            has_orders(scenario, 1, 2, 3)


def test_a_node_that_hears_of_a_repair_all_at_once_makes_the_new_copy() -> None:
    """A frozen node learns at once that its damaged instance was deleted and added again.

    It never sees a state without its instance, and must still forget that the old files did not open.
    """
    with shop(1, 2, 3) as scenario:
        scenario.stop(2)
        data = scenario.directory(2) / "Databases" / "Shop" / "data.pynori"
        data.write_bytes(b"\xff" * data.stat().st_size)
        scenario.start(2)
        scenario.freeze(2)
        deletion = {"DatabaseNames": ["Shop"], "HardDelete": True, "FromNodes": ["B"]}
        scenario.ask(1, "DELETE", "/admin/databases", deletion | {"TimeToWaitForConfirmation": "00:00:00"})
        scenario.ask(1, "PUT", "/admin/databases/node?name=Shop&node=B")
        scenario.thaw(2)
        has_orders(scenario, 2)


def test_a_node_issues_a_new_certificate(tmp_path: Path) -> None:
    url = f"https://127.0.0.1:{free_port()}"
    commands = page("disasters").split("## Lost credentials")[1].split("```sh")[1].split("```")[0]
    before = f"""
        pynori certificate create certificates
        rm certificates/admin.*
        pynori serve --url {url} --settings certificates/settings.json --data-dir a &
        ready {url}
    """
    perform(before + commands + "pynori database create Shop --certificate rescue.pem", url, tmp_path)


def test_an_encrypted_survivor_fences_out_a_secured_node(tmp_path: Path) -> None:
    port = free_port()
    one, two = (f"https://127.0.0.{node}:{port}" for node in (1, 2))
    commands = f"""
        pynori certificate create certificates --host 127.0.0.2
        pynori key new master.key; pynori key new shop.key
        export PYNORI_CLIENT_CERTIFICATE=certificates/admin.pem PYNORI_CLIENT_AUTHORITY=certificates/authority.crt
        serve() {{
            pynori serve --url $1 --settings certificates/settings.json --data-dir $2 --master-key-file master.key &
            ready $1
        }}
        serve {one} a; serve {two} b
        pynori cluster add {two}
        pynori database create Shop --replication-factor 2 --key-file shop.key
        kill $(jobs -p); wait
        pynori cluster reform a --yes && exit 1
        pynori cluster reform a --yes --master-key-file master.key
        serve {one} a; serve {two} b
        until pynori cluster status --url {two} | grep Passive; do :; done
        until pynori database list | grep 'online *members: A; strong$'; do :; done  # It begins a new sequence first.
    """
    perform(commands, one, tmp_path)
