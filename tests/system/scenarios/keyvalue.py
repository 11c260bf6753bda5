"""Scenarios of the key-value service: `key-value-node` on one node, and `key-value-cluster` on three and more."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import time
from itertools import count, groupby, islice, pairwise
from pathlib import Path

import grpc
from pynori_core.rpc import shard_of

from pynori.drill.key_history import violations
from pynori.rpc import methods
from pynori.rpc.messages import ClusterView, GetRequest, PutRequest, ShardInfo
from pynori.rpc.status import RpcError
from tests.servers import ROOT
from tests.system.keyvalue.nodes import KeyValueScenario, working

REQUIRED_METRICS = (
    "kv_requests_total",
    "kv_request_duration_ms",
    "lsm_compaction_duration_ms",
    "raft_leader_changes_total",
)
OPERATIONS = ("put", "get", "delete")


class QuickStart(KeyValueScenario):
    """Its node starts with NoriKV's four flags alone, through a link called `norikv-server`."""

    def __init__(self, name: str, quiet: bool) -> None:
        super().__init__(name, quiet, founders=1)
        program = self.backups.with_name("pynori")
        program.write_text(f"#!{sys.executable}\nfrom pynori.cli.main import main\nmain()\n")
        program.chmod(0o755)
        self.link = program.with_name("norikv-server")
        self.link.symlink_to(program)
        self.environments[1] = {"PYTHONPATH": f"{ROOT}:{ROOT / 'ext'}"}

    def serve_command(self, node: int) -> list[str]:
        return [
            str(self.link),
            "--node-id",
            "node0",
            "--rpc-addr",
            self.rpc_address(node),
            "--http-addr",
            self.url(node).removeprefix("http://"),
            "--data-dir",
            str(self.directory(node)),
        ]


def serve_on_one_node(scenario: QuickStart) -> None:
    """One node serves keys over gRPC."""
    scenario.step("one node starts with four flags")
    began = time.monotonic()
    scenario.start(1)
    scenario.expect_at_most("the start", time.monotonic() - began, 3, "s")
    scenario.expect(
        "its directory", True, {"System", "Shards"} <= {path.name for path in scenario.directory(1).iterdir()}
    )

    scenario.step("health and metrics")
    scenario.expect("/health/quick", "OK", scenario.text(1, "/health/quick"))
    health = scenario.health(1)
    reported = [health[name] for name in ("status", "node_id", "total_shards", "active_shards")]
    scenario.expect("/health", ["healthy", "node0", 1024, 1], reported)
    scenario.expect(
        "shard 0 is led here", [(0, True)], [(shard["id"], shard["is_leader"]) for shard in health["shards"]]
    )
    text = scenario.text(1, "/metrics")
    scenario.expect(
        "named metrics that are missing", [], [name for name in REQUIRED_METRICS if f"# TYPE {name} " not in text]
    )

    scenario.step("a generic client puts, gets and deletes")
    before = _request_counts(scenario)
    with grpc.insecure_channel(scenario.rpc_address(1), [("grpc.enable_http_proxy", 0)]) as channel:
        put, get, delete = (channel.unary_unary(f"/norikv.v1.Kv/{name}") for name in ("Put", "Get", "Delete"))
        key = b"\x0a\x05hello"  # field 1
        scenario.expect("the put has a version", b"\x0a", put(key + b"\x12\x05world", timeout=20)[:1])
        scenario.expect("the get", b"\x0a\x05world", get(key, timeout=20)[:7])
        scenario.expect("the delete has found it", b"\x08\x01", delete(key, timeout=20)[:2])
    scenario.expect(
        "the counts have moved by",
        [1] * 6,
        [new - old for new, old in zip(_request_counts(scenario), before, strict=True)],
    )
    scenario.expect("active shards", 2, scenario.health(1)["active_shards"])

    scenario.step("it is killed, and starts again")
    scenario.put_all([1], {b"hello": b"again"})
    scenario.kill(1)
    scenario.start(1)
    scenario.expect("the key", {b"hello": b"again"}, scenario.get_all([1], [b"hello"]))
    scenario.expect("active shards", 2, scenario.health(1)["active_shards"])

    scenario.step("a second server names what is in its way")
    running_command = scenario.serve_command(1)
    second_command = scenario.serve_command(2)
    http_port = scenario.url(1).rpartition(":")[2]
    rpc_port = scenario.rpc_address(1).rpartition(":")[2]
    # Root may write to any real folder, so this one is below a file.
    impossible_directory = scenario.link.with_name("pynori") / "data"
    # The last word of a command is its data directory.
    expected_errors = (
        ([*running_command[:-1], str(scenario.directory(2))], http_port),
        ([*second_command, "--rpc-addr", scenario.rpc_address(1)], f"RpcAddress: port {rpc_port}"),
        ([*second_command[:-1], str(impossible_directory)], str(impossible_directory)),
    )
    environment = os.environ | scenario.environments[1]
    for command, error in expected_errors:
        result = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=60)
        scenario.expect(f"it ends [{result.stderr.strip()}]", (78, True), (result.returncode, error in result.stderr))

    scenario.step("the same node has the Studio and documents")
    scenario.expect("the Studio", True, "<html" in scenario.text(1, "/studio"))
    scenario.create(1, "Shop")
    scenario.put(1, "Shop", "users/1", {"Name": "Ada"})
    scenario.expect("a document", "Ada", scenario.field(1, "Shop", "users/1", "Name"))


def _request_counts(scenario: KeyValueScenario) -> list[float]:
    """Return the request counter of each operation, and then the sample count of each one's duration."""
    names = ("kv_requests_total", "kv_request_duration_ms_count")
    return [scenario.metric(1, name, operation=operation) for name in names for operation in OPERATIONS]


def with_relays(name: str, quiet: bool) -> KeyValueScenario:
    """Return a scenario whose nodes reach each other through relays, so that they can be cut off."""
    return KeyValueScenario(name, quiet, has_relays=True)


def serve_on_a_cluster(scenario: KeyValueScenario) -> None:
    """A cluster of three and more nodes serves keys while nodes join and fail."""
    scenario.step("three nodes start at once, and take 10,000 puts")
    scenario.form(1, 2, 3)
    values = {b"key-%d" % number: b"%d" % number for number in range(10_000)}
    values |= {_keys_of(shard, 1)[0]: b"" for shard in set(range(1024)) - {shard_of(key, 1024) for key in values}}
    scenario.put_all([1, 2, 3], values)
    scenario.wait("each leads a third of the shards", lambda: all(330 < led < 352 for led in _leader_counts(scenario)))
    _kill_one(scenario, values)
    _cut_one_off(scenario)
    _snapshot_and_restore(scenario)
    _add_with_zones(scenario, values)

    scenario.step("1,024 idle shards cost next to nothing")
    scenario.expect("shards in use", 1024, len(scenario.shards(1)["Shards"]))
    time.sleep(5)
    before = [(scenario.metric(node, "raft_frames_sent_total"), _cpu_s(scenario, node)) for node in scenario.running]
    time.sleep(10)
    for node, (frames, cpu_s) in zip(scenario.running, before, strict=True):
        scenario.expect_at_most(f"the CPU of node {node}", (_cpu_s(scenario, node) - cpu_s) * 10, 3, "% of a core")
        scenario.expect_at_most(
            "its frames", (scenario.metric(node, "raft_frames_sent_total") - frames) / 10, 30, "a second"
        )


def _kill_one(scenario: KeyValueScenario, values: dict[bytes, bytes]) -> None:
    """Kill node 3 during writes, and expect the others to take over its shards. The new keys are added to `values`."""
    scenario.step("node 3 is killed during writes")
    views = scenario.watch_cluster(1)
    led_by_node_3 = _leader_counts(scenario)[2]
    scenario.wait("the first view", lambda: views)
    changes = [scenario.metric(node, "raft_leader_changes_total", group="shards") for node in (1, 2)]
    confirmed: list[tuple[float, bytes]] = []

    async def write() -> None:
        for number in count():
            key = b"during-%d" % number
            await scenario.channel(1 + number % 2).call(methods.PUT, PutRequest(key, key), 20)
            confirmed.append((time.monotonic(), key))

    writing = asyncio.run_coroutine_threadsafe(write(), scenario.loop)
    scenario.wait("writes are confirmed", lambda: len(confirmed) > 50)
    scenario.kill(3)
    scenario.wait("the view has it as failed", lambda: _role(views[-1], "node3") == "failed")
    scenario.expect(
        "its roles",
        ["follower", "suspect", "failed"],
        [role for role, _ in groupby(_role(view, "node3") for view in views)],
    )
    scenario.wait("the others lead all shards", lambda: sum(_leader_counts(scenario)) == 1024)
    scenario.expect("no write has failed", None, writing.exception() if writing.done() else None)
    writing.cancel()
    scenario.expect_at_most("the longest pause", max(b - a for (a, _), (b, _) in pairwise(confirmed)), 5, "s")
    scenario.wait("the last view is the truth", lambda: _leaders(views[-1]) == _true_leaders(scenario))
    scenario.expect("epochs rise", True, all(a.epoch < b.epoch for a, b in pairwise(views)))
    rises = [scenario.metric(n, "raft_leader_changes_total", group="shards") - changes[n - 1] for n in (1, 2)]
    scenario.expect("raft_leader_changes_total has risen by", [led_by_node_3] * 2, rises)
    values |= {key: key for _, key in list(confirmed)}
    scenario.expect("every confirmed put is there", True, scenario.get_all([1, 2], values) == values)
    scenario.form(3)
    scenario.wait("it leads a third again", lambda: all(330 < led < 352 for led in _leader_counts(scenario)), 60)


def _cut_one_off(scenario: KeyValueScenario) -> None:
    """Isolate node 3, and expect it to serve only stale reads while the history of all clients stays linearizable."""
    scenario.step("node 3 is cut off while clients call all three")
    with working(scenario, (1, 2, 3), seed=17) as clients:
        scenario.wait("clients are served", lambda: len(clients.history) > 200)
        scenario.isolate(3)
        for method, request in ((methods.PUT, PutRequest(b"cut", b"3")), (methods.GET, GetRequest(b"key-1"))):
            try:
                status = f"it was served: {scenario.call(3, method, request, 2)}"
            except RpcError as error:
                status = error.status.name
            scenario.expect(
                f"it refuses {method.path.decode()} [{status}]", True, status in ("UNAVAILABLE", "DEADLINE_EXCEEDED")
            )
        scenario.wait("its /health/quick is 503", lambda: scenario.status(3, "/health/quick") == 503)
        scenario.expect(
            "it serves a stale get", b"1", scenario.call(3, methods.GET, GetRequest(b"key-1", "stale_ok")).value
        )
        written = {b"cut-%d" % number: b"x" for number in range(200)}
        scenario.put_all([1, 2], written)
        scenario.expect("the others are OK", [200, 200], [scenario.status(node, "/health/quick") for node in (1, 2)])
        scenario.cuts.clear()
        stale = [GetRequest(key, "stale_ok") for key in written]
        scenario.wait(
            "it catches up", lambda: all(response.value for response in scenario.call_all([3], methods.GET, stale)), 60
        )
        scenario.wait("it is healthy", lambda: scenario.health(3)["status"] == "healthy")
    scenario.expect(f"what is not linearizable in {len(clients.history)} operations", [], violations(clients.history))


def _snapshot_and_restore(scenario: KeyValueScenario) -> None:
    """Take a snapshot of one shard during writes, and expect it to restore to one moment of those writes."""
    scenario.step("a snapshot of shard 17 during writes, restored on a fresh cluster")
    keys = _keys_of(17, 20)
    written = [0]  # the number of the last confirmed write

    async def write() -> None:
        for number in count(1):
            await scenario.channel(1).call(methods.PUT, PutRequest(keys[number % 20], b"%d" % number), 20)
            written[0] = number

    writing = asyncio.run_coroutine_threadsafe(write(), scenario.loop)
    scenario.wait("every key is written", lambda: written[0] > 40)
    first = written[0]
    path = scenario.call(2, methods.SNAPSHOT_SHARD, ShardInfo(17, snapshot=str(scenario.backups))).snapshot
    last = written[0] + 1
    scenario.wait("the writes go on", lambda: written[0] > last + 20)
    writing.cancel()
    fresh = KeyValueScenario("key-value-restore", quiet=True, founders=1)
    try:
        fresh.start(1)
        fresh.call(1, methods.RESTORE_SHARD, ShardInfo(17, snapshot=path))
        numbers = sorted(map(int, fresh.get_all([1], keys).values()))
    finally:
        fresh.end()
    scenario.expect("the keys have 20 writes in a row", list(range(numbers[0], numbers[0] + 20)), numbers)
    scenario.expect(f"the last one is among writes {first} to {last}", True, first <= numbers[-1] <= last)
    scenario.expect("what is wrong with the fresh cluster", [], fresh.failures)


def _add_with_zones(scenario: KeyValueScenario, values: dict[bytes, bytes]) -> None:
    """Give the nodes zones and add a fourth node, and expect replicas and leaders to be spread evenly."""
    scenario.step("the nodes get zones, and a fourth one joins")
    zones = {"node1": "a", "node2": "b", "node3": "c", "node4": "a"}
    scenario.words |= {
        node: ("--zone", zones[f"node{node}"], "--rebalance-shards-per-second", "100") for node in (1, 2, 3, 4)
    }
    for node in (1, 2, 3):
        scenario.stop(node)
        scenario.form(node)
    views = scenario.watch_cluster(2)
    with working(scenario, (1, 2, 3), seed=5, pause_s=0.05) as clients:
        scenario.form(4)

        def is_balanced() -> bool:
            shards = scenario.shards(2)
            time.sleep(0.5)
            return [node["Replicas"] for node in shards["Nodes"] if node["Zone"] == "a"] == [512, 512]

        scenario.wait("the two nodes of zone a share its replicas", is_balanced, 180)
    scenario.expect("calls that have failed meanwhile", [], [name for name in clients.counts if "failed" in name])
    scenario.expect("what is not linearizable", [], violations(clients.history))
    scenario.wait(
        "the watch shows every shard in three zones",
        lambda: all(
            sorted(zones[replica.node_id] for replica in shard.replicas) == ["a", "b", "c"]
            for shard in views[-1].shards
        ),
    )
    scenario.expect("and the zones", zones, {node.id: node.zone for node in views[-1].nodes})
    scenario.expect("every put is there", True, scenario.get_all([1, 2, 3, 4], values) == values)
    scenario.wait("each leads a quarter", lambda: all(250 < led < 262 for led in _leader_counts(scenario)), 60)


def _keys_of(shard: int, wanted: int) -> list[bytes]:
    """Return `wanted` keys that belong to a shard."""
    keys = (b"of-%d" % number for number in count())
    return list(islice((key for key in keys if shard_of(key, 1024) == shard), wanted))


def _leader_counts(scenario: KeyValueScenario) -> list[int]:
    """Return how many shards each running node leads."""
    return [scenario.health(node)["leader_shards"] for node in scenario.running]


def _role(view: ClusterView, node: str) -> str:
    return next(entry.role for entry in view.nodes if entry.id == node)


def _leaders(view: ClusterView) -> dict[int, str]:
    """Return the leader of each shard according to a view of the cluster."""
    return {shard.id: replica.node_id for shard in view.shards for replica in shard.replicas if replica.leader}


def _true_leaders(scenario: KeyValueScenario) -> dict[int, str]:
    """Return the leader of each shard according to the nodes themselves."""
    replicas = ((node, shard) for node in scenario.running for shard in scenario.health(node)["shards"])
    return {shard["id"]: f"node{node}" for node, shard in replicas if shard["is_leader"]}


def _cpu_s(scenario: KeyValueScenario, node: int) -> float:
    """Return the CPU time that a node has used, in seconds."""
    fields = Path(f"/proc/{scenario.process_id(node)}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
