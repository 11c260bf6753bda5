"""The key-value service of a real server, as grpcio, grpc-js, grpcurl and plain HTTP see it."""

import http.client
import json
import shutil
import subprocess
from base64 import b64encode
from contextlib import closing
from fcntl import LOCK_EX, flock
from pathlib import Path

import grpc
import pytest

from pynori.kv import shard_of
from tests.rpc import generated
from tests.rpc.nodes import Node
from tests.waiting import WAIT_SECONDS, wait_until

NODE_PACKAGES = ("@grpc/grpc-js@1", "@grpc/proto-loader@0.8")


@pytest.fixture(scope="module")
def m():
    return generated.messages()


def status_of(call, request) -> str:
    with pytest.raises(grpc.RpcError) as caught:
        list(result) if isinstance(result := call(request), grpc.Call) else None
    return caught.value.code().name


def test_put_get_and_delete(stub, m, prefix: bytes) -> None:
    key = prefix + b"\x00\xff"
    assert not stub.Get(m.GetRequest(key=key)).HasField("version")
    first = stub.Put(m.PutRequest(key=key, value=b"")).version
    second = stub.Put(m.PutRequest(key=key, value=b"two"), compression=grpc.Compression.Gzip, timeout=3600).version
    assert first.term > 0 and second.index > first.index
    for consistency in ("", "strong", "eventual", "bounded_staleness", "lease", "linearizable", "stale_ok"):
        assert stub.Get(m.GetRequest(key=key, consistency=consistency)) == m.GetResponse(value=b"two", version=second)
    assert [stub.Delete(m.DeleteRequest(key=key)).tombstoned for _ in range(2)] == [True, False]


def test_conditions_and_idempotency_keys(stub, m, prefix: bytes) -> None:
    absent = m.PutRequest(key=prefix, value=b"1", if_match=m.Version(), idempotency_key="once")
    version = stub.Put(absent).version
    assert stub.Put(absent).version == version
    old = m.Version(term=version.term, index=version.index - 1)
    for call, request in (
        (stub.Put, m.PutRequest(key=prefix, if_match=m.Version())),
        (stub.Put, m.PutRequest(key=prefix, if_match=old)),
        (stub.Put, m.PutRequest(key=prefix + b"missing", if_match=version)),
        (stub.Delete, m.DeleteRequest(key=prefix, if_match=old)),
    ):
        assert status_of(call, request) == "FAILED_PRECONDITION"
    assert stub.Delete(m.DeleteRequest(key=prefix, if_match=version)).tombstoned


def test_limits(stub, m, prefix: bytes) -> None:
    largest = m.PutRequest(key=prefix.ljust(1024, b"k"), value=bytes(1 << 20))
    stub.Put(largest)
    assert stub.Get(m.GetRequest(key=largest.key)).value == largest.value
    for call, request in (
        (stub.Put, m.PutRequest(key=b"")),
        (stub.Put, m.PutRequest(key=largest.key + b"k")),
        (stub.Put, m.PutRequest(key=prefix, value=largest.value + b"v")),
        (stub.Put, m.PutRequest(key=prefix, ttl_ms=2**64 - 1)),
        (stub.Get, m.GetRequest(key=prefix, consistency="quick")),
        (stub.BatchGet, m.BatchGetRequest(keys=[prefix] * 1001)),
        (stub.BatchGet, m.BatchGetRequest(keys=[prefix, b""])),
        (stub.BatchPut, m.BatchPutRequest(puts=[m.PutRequest(key=prefix)] * 1001)),
        (stub.Watch, m.WatchRequest(key=prefix, resume_token=b"nonsense")),
        (stub.Watch, m.WatchRequest(key=prefix, prefix=True, after=m.Version(index=1))),
    ):
        assert status_of(call, request) == "INVALID_ARGUMENT"


def test_many_large_values_fit_the_default_limits_of_a_client(stub, m, node: Node, prefix: bytes) -> None:
    """Responses end early, and calls beyond the room of a connection wait for it."""
    keys, value = [prefix + b"%d" % number for number in range(5)], bytes(1 << 20)
    changes = stub.Watch(m.WatchRequest(key=prefix, prefix=True))
    next(changes)
    for call in [stub.Put.future(m.PutRequest(key=key, value=value)) for key in keys]:
        call.result()
    assert [each.key for each in stub.BatchGet(m.BatchGetRequest(keys=keys)).entries] == keys[:2]
    page = stub.Scan(m.ScanRequest(prefix=prefix))
    assert page.more and [each.key for each in page.entries] == keys[: len(page.entries)]
    assert all(each.result().value == value for each in [stub.Get.future(m.GetRequest(key=keys[0])) for _ in range(80)])
    seen = []
    while len(seen) < len(keys):
        seen += [each.key for each in next(changes).events]
    assert sorted(seen) == keys
    changes.cancel()
    wait_until(lambda: node.metric("pynori_rpc_buffered_bytes") == node.metric("pynori_rpc_calls") == 0)


def test_each_put_of_a_batch_has_its_own_outcome(stub, m, prefix: bytes) -> None:
    puts = [m.PutRequest(key=prefix, value=b"a"), m.PutRequest(key=prefix, if_match=m.Version()), m.PutRequest()]
    results = stub.BatchPut(m.BatchPutRequest(puts=puts)).results
    assert [(each.code, each.error) for each in results] == [(0, ""), (9, "version_mismatch"), (3, "invalid_argument")]
    entries = stub.BatchGet(m.BatchGetRequest(keys=[prefix + b"missing", prefix])).entries
    assert list(entries) == [
        m.KeyValue(key=prefix + b"missing"),
        m.KeyValue(key=prefix, value=b"a", version=results[0].version),
    ]
    assert not stub.BatchGet(m.BatchGetRequest()).entries and not stub.BatchPut(m.BatchPutRequest()).results


def test_the_view_and_the_admin_service(stub, m, node: Node, prefix: bytes) -> None:
    kept = stub.Put(m.PutRequest(key=prefix, value=b"kept"))
    views = stub.WatchCluster(m.ClusterView())
    view = next(views)
    views.cancel()
    assert [(each.id, each.addr) for each in view.nodes] == [("node0", node.address)]
    assert [each.id for each in view.shards] == list(range(64))
    shard = view.shards[shard_of(prefix, 64)]
    assert list(shard.replicas) == [m.ShardReplica(node_id="node0", leader=True)]
    snapshot = stub.SnapshotShard(shard)
    stub.Delete(m.DeleteRequest(key=prefix))
    stub.RestoreShard(snapshot)
    restored = stub.Get(m.GetRequest(key=prefix))
    assert restored.value == b"kept" and restored.version.index > kept.version.index
    assert stub.TransferShard(shard).replicas == shard.replicas
    assert status_of(stub.SnapshotShard, m.ShardInfo(id=64)) == "NOT_FOUND"


def test_each_call_is_counted_once(stub, m, node: Node, prefix: bytes) -> None:
    def counts() -> list[float]:
        names = ("kv_requests_total", "kv_request_duration_ms_count")
        series = [{"operation": each} for each in ("put", "get", "delete")]
        series += [{"status": each} for each in ("cas_failed", "cas_not_found")]
        return [node.metric(name, **labels) for name in names for labels in series]

    before = counts()
    for call, request, count in (
        (stub.Put, m.PutRequest, 5),
        (stub.Get, m.GetRequest, 4),
        (stub.Delete, m.DeleteRequest, 2),
    ):
        for number in range(count):
            call(request(key=prefix + b"%d" % number))
    for key in (b"0", b"4"):
        status_of(stub.Put, m.PutRequest(key=prefix + key, if_match=m.Version(term=99, index=1)))
    request_of(node, "GET", "/kv/missing")
    assert [after - earlier for earlier, after in zip(before, counts(), strict=True)] == [7, 5, 2, 1, 1] * 2


def request_of(node: Node, method: str, target: str, body: bytes | None = None, **fields: str):
    with closing(http.client.HTTPConnection(node.url.removeprefix("http://"), timeout=WAIT_SECONDS)) as connection:
        connection.request(method, target, body, {name.replace("_", "-"): each for name, each in fields.items()})
        response = connection.getresponse()
        return response.status, response.read(), response.headers


def test_the_http_forms(stub, m, node: Node, prefix: bytes) -> None:
    path, value = f"/kv/{prefix.decode()}Aa//%FF+/", b"{'not': JSON}\xff"
    assert request_of(node, "GET", path)[0] == 404
    status, body, headers = request_of(node, "PUT", path + "?ttl_ms=600000", value, If_None_Match="*")
    stored = stub.Get(m.GetRequest(key=prefix + b"Aa//\xff+/"))
    version = {"term": stored.version.term, "index": stored.version.index}
    assert (status, json.loads(body), stored.value) == (200, {"version": version}, value) and stored.ttl_ms > 0
    status, body, read = request_of(node, "GET", path + "?consistency=stale_ok")
    assert (status, body, read["ETag"], read["Content-Type"]) == (
        200,
        value,
        headers["ETag"],
        "application/octet-stream",
    )
    for method, target, fields, expected in (
        ("PUT", path, {"If_None_Match": "*"}, 412),
        ("DELETE", path, {"If_Match": '"99-1"'}, 412),
        ("PUT", path, {"If_Match": "latest"}, 400),
        ("PUT", path + "?ttl_ms=soon", {}, 400),
        ("PUT", path + "?ttl=60", {}, 400),
        ("GET", path + "?consistency=quick", {}, 400),
        ("PUT", "/kv/" + "k" * 1025, {}, 400),
    ):
        assert request_of(node, method, target, **fields)[0] == expected
    assert b"a value must have at most" in request_of(node, "PUT", path, bytes((1 << 20) + 1))[1]
    once = [request_of(node, "PUT", f"/kv/{prefix.decode()}b", "ß".encode(), Idempotency_Key="1")[1] for _ in range(2)]
    assert once[0] == once[1]
    first = json.loads(request_of(node, "GET", f"/kv?prefix={prefix.decode()}&limit=1&keys_only")[1])
    assert first == {"entries": [{"key_base64": b64encode(prefix + b"Aa//\xff+/").decode()}], "more": True}
    rest = json.loads(
        request_of(node, "GET", f"/kv?prefix={prefix.decode()}&start_after={prefix.decode()}Aa//%FF%FF")[1]
    )
    assert rest == {"entries": [{"key": f"{prefix.decode()}b", "value": "ß", **json.loads(once[0])}], "more": False}
    assert json.loads(request_of(node, "DELETE", path, If_Match=headers["ETag"])[1])["tombstoned"]


def test_the_grpc_address_serves_no_documents_and_no_metrics(node: Node) -> None:
    for path in ("/databases", "/metrics", "/kv/a"):
        with closing(http.client.HTTPConnection(node.address, timeout=WAIT_SECONDS)) as connection:
            connection.request("GET", path)
            assert connection.getresponse().status == 400


def test_grpcurl_finds_the_methods_by_reflection(node: Node, prefix: bytes) -> None:
    built = Path(__file__).parents[2] / "build" / "grpcurl" / "bin"
    program = shutil.which("grpcurl") or shutil.which("grpcurl", path=built)
    if program is None:
        pytest.skip("grpcurl is not installed; conda-forge has it")

    def run(*words: str, data: dict | None = None) -> str:
        command = [program, "-plaintext", *(["-d", json.dumps(data)] if data else []), node.address, *words]
        return subprocess.run(command, capture_output=True, text=True, check=True, timeout=WAIT_SECONDS).stdout

    assert {"grpc.health.v1.Health", "norikv.v1.Admin", "norikv.v1.Kv", "norikv.v1.Meta"} < set(run("list").split())
    assert "rpc ServerReflectionInfo" in run("describe")
    assert "map<string, string> meta = 2" in run("describe", "norikv.v1.PutResponse")
    key = b64encode(prefix).decode()
    version = json.loads(run("norikv.v1.Kv/Put", data={"key": key, "value": "MQ==", "ifMatch": {}}))
    assert json.loads(run("norikv.v1.Kv/Get", data={"key": key})) == {"value": "MQ==", **version}
    assert json.loads(run("grpc.health.v1.Health/Check")) == {"status": "SERVING"}


def test_grpc_js(node: Node, prefix: bytes, request: pytest.FixtureRequest) -> None:
    """The script loads the shipped `.proto` file."""
    folder = request.config.cache.mkdir("grpc-js")
    with (folder / "lock").open("w") as lock:
        flock(lock, LOCK_EX)  # the processes of a parallel run share the folder
        if not (folder / "node_modules" / "@grpc" / "proto-loader").is_dir():
            subprocess.run(["npm", "install", "--prefix", folder, "--no-save", "--silent", *NODE_PACKAGES], check=True)
    script = Path(__file__).with_name("grpc_js.cjs")
    command = ["node", script, folder / "node_modules", generated.FOLDER / "norikv.proto", node.address, prefix]
    done = subprocess.run(command, capture_output=True, text=True, timeout=2 * WAIT_SECONDS)
    assert done.stdout == "done\n", done.stderr
