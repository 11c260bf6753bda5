"""What an operator sees of the key-value service: settings, health, metrics, a full disk, and damaged files."""

import asyncio
import contextlib
import os
import re
import shutil
import socket
import subprocess
import sys
from itertools import takewhile
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from pynori import limits
from pynori.config import load
from pynori.errors import BadSetting, DiskFull, NoLeader, RequestTimeout
from pynori.server.services.disk_watch import DiskSpace
from tests.ports import free_port
from tests.robustness.faults.tools import volume
from tests.servers import ROOT
from tests.system.keyvalue.in_process import KEYS, Cluster, Node, outcome_of, run, settled
from tests.system.scenarios.scenario import Refused
from tests.waiting import until

YAML = """\
node_id: "{name}"  # as NoriKV's clients write it
rpc_addr: 127.0.0.1:{port}
data_dir: {folder}
zone: no
cluster:
  seed_nodes: {seeds}
  total_shards: 128
  replication_factor: 1
telemetry:
  prometheus:
    enabled: false
  otlp:
    endpoint:
"""


def test_norikv_s_file_flags_and_variables_are_settings(tmp_path: Path) -> None:
    file = tmp_path / "node.yaml"
    file.write_text(YAML.format(name="010", port=6000, folder="data", seeds='["[::1]:7", "db2:6000"]'))
    loaded = load([str(file), "--total-shards", "256"], {"NORIKV_NODE_ID": "007", "NORIKV_SERVER_PATH": "x"})
    settings = loaded.settings
    assert (settings.node_id, settings.zone, settings.rpc_addr) == ("007", "no", "tcp://127.0.0.1:6000")
    assert (settings.seed_nodes, settings.total_shards, settings.replication_factor) == (
        ("[::1]:7", "db2:6000"),
        256,
        1,
    )
    assert "telemetry.prometheus.enabled" in loaded.notes[0]
    settings = load(["--grpc-addr", "localhost:7", "--seed-nodes", "a:1, http://b:2,a:1"], {}, search=False).settings
    assert (settings.rpc_addr, settings.seed_nodes) == ("tcp://localhost:7", ("a:1", "b:2"))


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("node_id: [", "must be YAML: .* at line 1"),
        ("- a", "must contain an object"),
        ("cluster: {total_shards: 0}", "KeyValue.TotalShards must be an integer from 1 to 4096"),
        ("cluster: {total_shard: 8}", "did you mean KeyValue.TotalShards"),
        ("cluster: {seed_nodes: [db2]}", "HOST:PORT"),
        ("rpc_addr: 0.0.0.0:7447", "RpcAddress: .* would serve other machines without TLS"),
        ("{http_addr: 0.0.0.0, seed-nodes: 'a:1', unsecured-access-allowed: PrivateNetwork}", "needs PublicServerUrl"),
        ("Lsm.StallAtRuns: 16", "must be above Lsm.ThrottleAtRuns"),
    ],
)
def test_a_wrong_setting_is_named(tmp_path: Path, text: str, reason: str) -> None:
    (tmp_path / "node.yml").write_text(text)
    with pytest.raises(BadSetting, match=reason):
        load([str(tmp_path / "node.yml")], {})


def test_a_server_from_a_yaml_file_gives_way_on_the_default_http_port(tmp_path: Path) -> None:
    """NoriKV's clients start several such servers at once."""
    file, port = tmp_path / "node.yaml", free_port()
    file.write_text(YAML.format(name="n", port=port, folder=tmp_path / "data", seeds="[]"))
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError):  # then somebody else has it
            stack.enter_context(socket.create_server(("127.0.0.1", 8080)))
        command = [sys.executable, "-m", "pynori", "serve", str(file)]
        process = stack.enter_context(subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True))
        stack.callback(process.kill)
        greeting = "".join(takewhile(lambda line: "Ctrl-C" not in line, process.stdout))
    assert f"(gRPC): 127.0.0.1:{port}" in greeting and "available on" in greeting and ":8080" not in greeting


def test_a_node_without_the_service_imports_nothing_of_it() -> None:
    script = (
        "import asyncio, sys; from pynori.config import Settings; from pynori.server.server import Server\n"
        "import pynori.http.routes\n"
        "async def main():\n"
        "    server = await Server.start(Settings(run_in_memory=True, node_id='n'))\n"
        "    await asyncio.sleep(0); await server.stop()\n"
        "asyncio.run(main()); print(*sys.modules)"
    )
    modules = subprocess.run(
        [sys.executable, "-c", script], cwd=ROOT, capture_output=True, text=True, check=True
    ).stdout
    light = {"pynori.server.keyvalue.supervision", "pynori.rpc.json_forms"}
    heavy = r"pynori\.(server\.kv|shards|rpc)\.|pynori_core\.(shards|lsm|rpc)|yaml\."
    assert {name for name in modules.split() if re.match(heavy, name)} <= light


async def samples_of(node: Node) -> dict[str, float]:
    """Return the sum of each metric's samples by name. A histogram is listed with 0."""
    sums: dict[str, float] = {}
    families = list(text_string_to_metric_families(await node.ask("GET", "/metrics")))
    assert len({family.name for family in families}) == len(families)
    for family in families:
        sums.setdefault(family.name + "_total" * (family.type == "counter"), 0)
        for sample in family.samples if family.type != "histogram" else ():
            sums[sample.name] = sums.get(sample.name, 0) + sample.value
    return sums


def test_health_and_metrics_follow_the_loss_of_nodes(tmp_path: Path) -> None:
    """The manual names exactly the metrics that there are."""

    async def steps(cluster: Cluster) -> None:
        a, b, c = await cluster.of(3)
        await a.put(KEYS)
        await until(lambda: all(len(node.replicas()) == 16 for node in (a, b, c)))
        health, samples = await a.ask("GET", "/health"), await samples_of(a)
        assert (health["status"], health["total_shards"], health["active_shards"]) == ("healthy", 16, 16)
        assert health["leader_shards"] + health["follower_shards"] == 16 == len(health["shards"])
        assert [sample["shard_id"] for sample in health["shard_samples"]] == list(range(10))
        assert samples["kv_shard_replicas"] == samples["kv_shards_started"] == 16 and samples["lsm_wal_syncs_total"]
        page = (ROOT / "docs" / "key-value-operations.md").read_text().partition("## Metrics")[2].partition("\n## ")[0]
        named = {name.removesuffix("_bucket") for name in re.findall(r"\b(?:kv|lsm|raft|pynori)_\w+", page)}
        assert {name for name in samples if name.startswith(("kv_", "lsm_", "raft_"))} <= named <= samples.keys()
        await until(lambda: c.kv.shards_health({})["leader_shards"] >= 5)
        await until(lambda: a.kv.view() == b.kv.view() == c.kv.view())
        await cluster.stop(c)
        await until(lambda: a.kv.view().nodes[2].role == "failed" and a.kv.is_ready())
        samples = await samples_of(a)
        assert samples["kv_shards_under_replicated"] == 16 and samples["raft_leader_changes_total"] >= 5
        await cluster.stop(b)
        await until(lambda: "shards 0, 1, 2, 3, 4, 5, 6, 7, 8, 9 and 6 more" in a.problems().get("shards-quorum", ""))
        await until(lambda: not a.kv.is_ready())
        for path in ("/health/quick", "/healthz", "/readyz"):
            with pytest.raises(Refused, match="503: UNAVAILABLE"):
                await a.ask("GET", path)
        health = await a.ask("GET", "/health")
        assert (health["status"], health["active_shards"], await a.ask("GET", "/livez")) == ("degraded", 0, "OK")
        await cluster.start(c)
        await until(lambda: a.kv.is_ready() and "shards-quorum" not in a.problems())

    run(tmp_path, steps)


def test_puts_stop_before_the_disk_is_full_and_resume(tmp_path: Path) -> None:
    """On a real volume of 200 MB. Reads and deletes go on."""

    async def steps(cluster: Cluster) -> None:
        node, ballast = await cluster.add(), cluster.directory / "ballast"
        await node.put(KEYS)
        with ballast.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(cluster.directory).free - 70 * 2**20)
        with pytest.raises(DiskFull, match=r"the disk of node n1 .*FreeSpaceRefuseInMb"):
            for number in range(10_000):
                await node.put({b"filler-%d" % number: os.urandom(50_000)})
        assert shutil.disk_usage(cluster.directory).free > 0 and "shards-disk" in node.problems()
        assert await node.get(KEYS) == KEYS
        assert (await outcome_of(lambda done: node.kv.store.delete(b"key-1", done))).found
        ballast.unlink()
        await until(lambda: "shards-disk" not in node.problems())
        await node.put(KEYS)

    with volume(tmp_path, 200) as disk:
        run(disk.path, steps, disk_free_refuse_megabytes=50)


def test_a_node_with_a_nearly_full_disk_steps_aside(tmp_path: Path) -> None:
    """The others take its leads and all puts. When a second node is full, the error names one of the two."""

    async def steps(cluster: Cluster) -> None:
        a, b, c = await cluster.of(3)
        await a.put(KEYS)
        await settled(a)
        for node in (b, c):
            await until(lambda node=node: len(node.replicas()) == 16)
        c.server.disk_watch.measure = lambda: DiskSpace(1, 1_000, 100, 100)
        await until(lambda: "shards-disk" in c.problems() and not any(status.is_leader for status in c.statuses()))
        await c.put(later := dict.fromkeys(KEYS, b"later"))
        assert await c.get(KEYS) == later
        with pytest.raises(Refused, match="503"):
            await c.ask("GET", "/health/quick")
        b.server.disk_watch.measure = c.server.disk_watch.measure
        await until(lambda: "shards-disk" in b.problems() and c.kv.is_ready())
        leader = a.kv.hosting().host._node
        await until(lambda: not leader.has_healthy_majority(leader.placement.nodes))
        with pytest.raises(DiskFull, match=r"node n[23]"):
            await c.put({b"key-1": b"refused"})
        del b.server.disk_watch.measure, c.server.disk_watch.measure
        await until(lambda: "shards-disk" not in c.problems() and any(status.is_leader for status in c.statuses()))

    run(tmp_path, steps)


def test_a_node_with_a_hanging_disk_steps_aside(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def steps(cluster: Cluster) -> None:
        a, _, c = await cluster.of(3)
        await a.put(KEYS)
        await settled(a)
        hosting, held_syncs = c.kv.hosting(), []
        hosting.disk.sync = lambda: held_syncs.append(None)
        await a.put(KEYS)
        with monkeypatch.context() as patch:
            patch.setattr(limits, "SHARD_SYNC_HANG_MS", 2_000)
            await until(lambda: "shards-files" in c.problems() and not any(status.is_leader for status in c.statuses()))
            assert f"{hosting.folder} cannot be written: the disk of node n3" in c.problems()["shards-files"]
            with pytest.raises(Refused, match="503"):
                await c.ask("GET", "/health/quick")
        await c.put(later := dict.fromkeys(KEYS, b"later"))
        del hosting.disk.sync
        assert len(held_syncs) == 1
        hosting.disk.sync()
        await until(lambda: "shards-files" not in c.problems() and c.kv.is_ready())
        assert await c.get(KEYS) == later

    run(tmp_path, steps)


def test_a_hand_over_that_stands_still_does_not_hold_up_the_coordinator(tmp_path: Path) -> None:
    """The coordinator keeps working while a removal hangs, and ends the removal when it is cancelled."""
    seen = []

    async def vacate_never(*arguments: object) -> None:
        seen.append("begun")
        try:
            await asyncio.Event().wait()
        finally:
            seen.append("ended")

    async def steps(cluster: Cluster) -> None:
        a, b = nodes = await cluster.of(2)
        for node in nodes:
            node.server.nodes.vacate = vacate_never
        await b.state.driver.propose("shards.leave", {"id": b.state.driver.node_id, "leaving": True})
        await until(lambda: seen)
        await b.server.nodes.keep("B")
        await until(lambda: "ended" in seen)
        assert len(a.kv.table.nodes) == 2

    run(tmp_path, steps)


def test_damaged_shards_are_found_and_copied_again(tmp_path: Path) -> None:
    """`pynori check` names them, the node starts all the same, and the advice in `/health` repairs it."""

    def check(node: Node) -> subprocess.CompletedProcess[str]:
        command = [sys.executable, "-m", "pynori", "check", str(node.directory)]
        return subprocess.run(command, cwd=ROOT, capture_output=True, text=True)

    async def steps(cluster: Cluster) -> None:
        a, b, c = await cluster.of(3)
        await a.put(KEYS)
        await cluster.stop(c)
        (folder,) = (c.directory / "Shards").iterdir()
        assert f"{folder}: ok" in check(c).stderr
        (folder / "data.pynori").write_bytes(bytes(100_000))
        assert check(c).returncode != 0
        await cluster.start(c)
        assert "cannot be opened" in c.problems()["shards-files"] and not c.kv.is_ready()
        await cluster.stop(c)
        shutil.rmtree(folder.parent)
        await cluster.start(c)
        await until(lambda: len(c.replicas()) == 16 and "shards-old-copy" not in c.problems())
        await cluster.stop(b)
        await c.put(more := {key + b"+": value for key, value in KEYS.items()})
        assert await c.get(KEYS | more) == KEYS | more

    run(tmp_path, steps)


def test_an_old_copy_of_the_shards_makes_no_majority(tmp_path: Path) -> None:
    """A node with restored shards and a node that missed the same writes must wait for the third node."""

    async def steps(cluster: Cluster) -> None:
        a, b, c = await cluster.of(3)
        await a.put(KEYS)
        await asyncio.gather(cluster.stop(b), cluster.stop(c))
        shutil.copytree(c.directory / "Shards", tmp_path / "copy")
        await cluster.start(c)
        await a.put(later := dict.fromkeys(KEYS, b"later"))
        await asyncio.gather(cluster.stop(a), cluster.stop(c))
        shutil.rmtree(c.directory / "Shards")
        (tmp_path / "copy").rename(c.directory / "Shards")
        await cluster.start(b, c)
        with pytest.raises((NoLeader, RequestTimeout)):
            await outcome_of(lambda done: b.kv.store.get(b"key-1", done, 3_000))
        assert "shards-old-copy" in c.problems()
        await cluster.start(a)
        await until(lambda: "shards-old-copy" not in c.problems())
        assert await b.get(KEYS) == later

    run(tmp_path, steps)
