"""W16, the key-value service on one node. W17, the same on three nodes and more."""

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
from tests.kv_service.nodes import KeyValueStage, working
from tests.walk.stage import ROOT

NAMED = ("kv_requests_total", "kv_request_duration_ms", "lsm_compaction_duration_ms", "raft_leader_changes_total")
OPERATIONS = ("put", "get", "delete")


class QuickStart(KeyValueStage):
    """Its node starts with NoriKV's four flags alone, through a link called `norikv-server`."""

    def __init__(self, name: str, quiet: bool) -> None:
        super().__init__(name, quiet, founders=1)
        program = self.backups.with_name("pynori")
        program.write_text(f"#!{sys.executable}\nfrom pynori.cli.main import main\nmain()\n")
        program.chmod(0o755)
        self.link = program.with_name("norikv-server")
        self.link.symlink_to(program)
        self.environments[1] = {"PYTHONPATH": f"{ROOT}:{ROOT / 'ext'}"}

    def line(self, node: int) -> list[str]:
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


def walk_one(stage: QuickStart) -> None:
    stage.step("1. one node starts with four flags")
    began = time.monotonic()
    stage.start(1)
    stage.within("the start", time.monotonic() - began, 3, "s")
    stage.see("its directory", True, {"System", "Shards"} <= {each.name for each in stage.directory(1).iterdir()})
    stage.step("2. to 4. health and metrics")
    stage.see("/health/quick", "OK", stage.text(1, "/health/quick"))
    health = stage.health(1)
    told = [health[name] for name in ("status", "node_id", "total_shards", "active_shards")]
    stage.see("/health", ["healthy", "node0", 1024, 1], told)
    stage.see("shard 0 is led here", [(0, True)], [(each["id"], each["is_leader"]) for each in health["shards"]])
    text = stage.text(1, "/metrics")
    stage.see("named metrics that are missing", [], [name for name in NAMED if f"# TYPE {name} " not in text])
    stage.step("5. a generic client puts, gets and deletes")
    before = _counts(stage)
    with grpc.insecure_channel(stage.rpc_address(1), [("grpc.enable_http_proxy", 0)]) as channel:
        put, get, delete = (channel.unary_unary(f"/norikv.v1.Kv/{name}") for name in ("Put", "Get", "Delete"))
        key = b"\x0a\x05hello"  # field 1
        stage.see("the put has a version", b"\x0a", put(key + b"\x12\x05world", timeout=20)[:1])
        stage.see("the get", b"\x0a\x05world", get(key, timeout=20)[:7])
        stage.see("the delete has found it", b"\x08\x01", delete(key, timeout=20)[:2])
    stage.see("the counts have moved by", [1] * 6, [new - old for new, old in zip(_counts(stage), before, strict=True)])
    stage.see("active shards", 2, stage.health(1)["active_shards"])
    stage.step("6. it is killed, and starts again")
    stage.put_all([1], {b"hello": b"again"})
    stage.kill(1)
    stage.start(1)
    stage.see("the key", {b"hello": b"again"}, stage.get_all([1], [b"hello"]))
    stage.see("active shards", 2, stage.health(1)["active_shards"])
    stage.step("7. a second server names what is in its way")
    line, blocked = stage.line(1), stage.link.with_name("pynori") / "data"  # root may write to any real folder
    for words, named in (
        ([*line[:-1], str(stage.directory(2))], stage.url(1).rpartition(":")[2]),
        ([*stage.line(2), "--rpc-addr", line[4]], f"RpcAddress: port {line[4].rpartition(':')[2]}"),
        ([*stage.line(2)[:-1], str(blocked)], str(blocked)),
    ):
        done = subprocess.run(
            words, cwd=ROOT, env=os.environ | stage.environments[1], capture_output=True, text=True, timeout=60
        )
        stage.see(f"it ends [{done.stderr.strip()}]", (78, True), (done.returncode, named in done.stderr))
    stage.step("8. the same node has the Studio and documents")
    stage.see("the Studio", True, "<html" in stage.text(1, "/studio"))
    stage.create(1, "Shop")
    stage.put(1, "Shop", "users/1", {"Name": "Ada"})
    stage.see("a document", "Ada", stage.field(1, "Shop", "users/1", "Name"))


def _counts(stage: KeyValueStage) -> list[float]:
    names = ("kv_requests_total", "kv_request_duration_ms_count")
    return [stage.metric(1, name, operation=operation) for name in names for operation in OPERATIONS]


def with_relays(name: str, quiet: bool) -> KeyValueStage:
    return KeyValueStage(name, quiet, has_relays=True)


def walk_three(stage: KeyValueStage) -> None:
    stage.step("1. three nodes start at once, and take 10,000 puts")
    stage.form(1, 2, 3)
    values = {b"key-%d" % number: b"%d" % number for number in range(10_000)}
    values |= {_keys_of(shard, 1)[0]: b"" for shard in set(range(1024)) - {shard_of(key, 1024) for key in values}}
    stage.put_all([1, 2, 3], values)
    stage.wait("each leads a third of the shards", lambda: all(330 < led < 352 for led in _led(stage)))
    _kill_one(stage, values)
    _cut_one_off(stage)
    _snapshot_and_restore(stage)
    _add_with_zones(stage, values)
    stage.step("6. 1,024 idle shards cost next to nothing")
    stage.see("shards in use", 1024, len(stage.shards(1)["Shards"]))
    time.sleep(5)
    before = [(stage.metric(node, "raft_frames_sent_total"), _cpu_s(stage, node)) for node in stage.running]
    time.sleep(10)
    for node, (frames, cpu_s) in zip(stage.running, before, strict=True):
        stage.within(f"the CPU of node {node}", (_cpu_s(stage, node) - cpu_s) * 10, 3, "% of a core")
        stage.within("its frames", (stage.metric(node, "raft_frames_sent_total") - frames) / 10, 30, "a second")


def _kill_one(stage: KeyValueStage, values: dict[bytes, bytes]) -> None:
    stage.step("2. node 3 is killed during writes")
    views, led = stage.watch_cluster(1), _led(stage)[2]
    stage.wait("the first view", lambda: views)
    changes = [stage.metric(node, "raft_leader_changes_total", group="shards") for node in (1, 2)]
    confirmed: list[tuple[float, bytes]] = []

    async def write() -> None:
        for number in count():
            key = b"during-%d" % number
            await stage.channel(1 + number % 2).call(methods.PUT, PutRequest(key, key), 20)
            confirmed.append((time.monotonic(), key))

    writing = asyncio.run_coroutine_threadsafe(write(), stage.loop)
    stage.wait("writes are confirmed", lambda: len(confirmed) > 50)
    stage.kill(3)
    stage.wait("the view has it as failed", lambda: _role(views[-1], "node3") == "failed")
    stage.see(
        "its roles",
        ["follower", "suspect", "failed"],
        [role for role, _ in groupby(_role(each, "node3") for each in views)],
    )
    stage.wait("the others lead all shards", lambda: sum(_led(stage)) == 1024)
    stage.see("no write has failed", None, writing.exception() if writing.done() else None)
    writing.cancel()
    stage.within("the longest pause", max(b - a for (a, _), (b, _) in pairwise(confirmed)), 5, "s")
    stage.wait("the last view is the truth", lambda: _leaders(views[-1]) == _true_leaders(stage))
    stage.see("epochs rise", True, all(a.epoch < b.epoch for a, b in pairwise(views)))
    rises = [stage.metric(n, "raft_leader_changes_total", group="shards") - changes[n - 1] for n in (1, 2)]
    stage.see("raft_leader_changes_total has risen by", [led, led], rises)
    values |= {key: key for _, key in list(confirmed)}
    stage.see("every confirmed put is there", True, stage.get_all([1, 2], values) == values)
    stage.form(3)
    stage.wait("it leads a third again", lambda: all(330 < led < 352 for led in _led(stage)), 60)


def _cut_one_off(stage: KeyValueStage) -> None:
    stage.step("3. node 3 is cut off while clients call all three")
    with working(stage, (1, 2, 3), seed=17) as clients:
        stage.wait("clients are served", lambda: len(clients.history) > 200)
        stage.isolate(3)
        for method, request in ((methods.PUT, PutRequest(b"cut", b"3")), (methods.GET, GetRequest(b"key-1"))):
            try:
                status = f"it was served: {stage.call(3, method, request, 2)}"
            except RpcError as error:
                status = error.status.name
            stage.see(
                f"it refuses {method.path.decode()} [{status}]", True, status in ("UNAVAILABLE", "DEADLINE_EXCEEDED")
            )
        stage.wait("its /health/quick is 503", lambda: stage.status(3, "/health/quick") == 503)
        stage.see("it serves a stale get", b"1", stage.call(3, methods.GET, GetRequest(b"key-1", "stale_ok")).value)
        written = {b"cut-%d" % number: b"x" for number in range(200)}
        stage.put_all([1, 2], written)
        stage.see("the others are OK", [200, 200], [stage.status(node, "/health/quick") for node in (1, 2)])
        stage.cuts.clear()
        stale = [GetRequest(key, "stale_ok") for key in written]
        stage.wait("it catches up", lambda: all(each.value for each in stage.call_all([3], methods.GET, stale)), 60)
        stage.wait("it is healthy", lambda: stage.health(3)["status"] == "healthy")
    stage.see(f"what is not linearizable in {len(clients.history)} operations", [], violations(clients.history))


def _snapshot_and_restore(stage: KeyValueStage) -> None:
    stage.step("4. a snapshot of shard 17 during writes, restored on a fresh cluster")
    keys, written = _keys_of(17, 20), [0]

    async def write() -> None:
        for number in count(1):
            await stage.channel(1).call(methods.PUT, PutRequest(keys[number % 20], b"%d" % number), 20)
            written[0] = number

    writing = asyncio.run_coroutine_threadsafe(write(), stage.loop)
    stage.wait("every key is written", lambda: written[0] > 40)
    first = written[0]
    path = stage.call(2, methods.SNAPSHOT_SHARD, ShardInfo(17, snapshot=str(stage.backups))).snapshot
    last = written[0] + 1
    stage.wait("the writes go on", lambda: written[0] > last + 20)
    writing.cancel()
    fresh = KeyValueStage("W17-fresh", quiet=True, founders=1)
    try:
        fresh.start(1)
        fresh.call(1, methods.RESTORE_SHARD, ShardInfo(17, snapshot=path))
        numbers = sorted(map(int, fresh.get_all([1], keys).values()))
    finally:
        fresh.end()
    stage.see("the keys have 20 writes in a row", list(range(numbers[0], numbers[0] + 20)), numbers)
    stage.see(f"the last one is among writes {first} to {last}", True, first <= numbers[-1] <= last)
    stage.see("what is wrong with the fresh cluster", [], fresh.failures)


def _add_with_zones(stage: KeyValueStage, values: dict[bytes, bytes]) -> None:
    stage.step("5. the nodes get zones, and a fourth one joins")
    zones = {"node1": "a", "node2": "b", "node3": "c", "node4": "a"}
    stage.words |= {
        node: ("--zone", zones[f"node{node}"], "--rebalance-shards-per-second", "100") for node in (1, 2, 3, 4)
    }
    for node in (1, 2, 3):
        stage.stop(node)
        stage.form(node)
    views = stage.watch_cluster(2)
    with working(stage, (1, 2, 3), seed=5, pause_s=0.05) as clients:
        stage.form(4)

        def is_balanced() -> bool:
            shards = stage.shards(2)
            time.sleep(0.5)
            return [each["Replicas"] for each in shards["Nodes"] if each["Zone"] == "a"] == [512, 512]

        stage.wait("the two nodes of zone a share its replicas", is_balanced, 180)
    stage.see("calls that have failed meanwhile", [], [name for name in clients.counts if "failed" in name])
    stage.see("what is not linearizable", [], violations(clients.history))
    stage.wait(
        "the watch shows every shard in three zones",
        lambda: all(
            sorted(zones[each.node_id] for each in shard.replicas) == ["a", "b", "c"] for shard in views[-1].shards
        ),
    )
    stage.see("and the zones", zones, {each.id: each.zone for each in views[-1].nodes})
    stage.see("every put is there", True, stage.get_all([1, 2, 3, 4], values) == values)
    stage.wait("each leads a quarter", lambda: all(250 < led < 262 for led in _led(stage)), 60)


def _keys_of(shard: int, wanted: int) -> list[bytes]:
    keys = (b"of-%d" % number for number in count())
    return list(islice((key for key in keys if shard_of(key, 1024) == shard), wanted))


def _led(stage: KeyValueStage) -> list[int]:
    return [stage.health(node)["leader_shards"] for node in stage.running]


def _role(view: ClusterView, node: str) -> str:
    return next(each.role for each in view.nodes if each.id == node)


def _leaders(view: ClusterView) -> dict[int, str]:
    return {shard.id: each.node_id for shard in view.shards for each in shard.replicas if each.leader}


def _true_leaders(stage: KeyValueStage) -> dict[int, str]:
    found = ((node, shard) for node in stage.running for shard in stage.health(node)["shards"])
    return {shard["id"]: f"node{node}" for node, shard in found if shard["is_leader"]}


def _cpu_s(stage: KeyValueStage, node: int) -> float:
    fields = Path(f"/proc/{stage.process_id(node)}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
