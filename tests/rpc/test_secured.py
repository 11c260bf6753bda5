"""The gRPC address of a secured server: TLS with ALPN, permissions for `@kv`, their revocation, and the audit log."""

import json
import socket
from collections.abc import Iterator

import grpc
import pytest

import pynori.kv
from pynori import errors
from pynori.rpc import health, methods
from pynori.runtime.net.tls import NODE_PROTOCOL
from tests import secured
from tests.access.conftest import audit_lines, definition
from tests.rpc import generated
from tests.rpc.nodes import GRPC_OPTIONS, Node
from tests.waiting import WAIT_SECONDS


class Secured(Node):
    def __init__(self, folder, certificates: secured.Certificates) -> None:
        super().__init__(folder, certificates.arguments[1], "--total-shards=4", scheme="https")
        self.certificates = certificates

    def http(self, credential, method: str, target: str, body=None) -> int:
        return secured.call(self.url, self.certificates.context(credential), method, target, body)[0]

    def user(self, clearance: str = "ValidUser", **permissions: str):
        credential = self.certificates.client("user")
        registration = definition(credential, clearance, **permissions)
        assert self.http(self.certificates.server, "PUT", "/admin/certificates", registration) == 201
        return credential

    def channel(self, credential) -> grpc.Channel:
        pem = credential and credential.pem()
        tls = grpc.ssl_channel_credentials(self.certificates.authority_path.read_bytes(), pem, pem)
        return grpc.secure_channel(self.address, tls, GRPC_OPTIONS)

    def connect(self, credential) -> pynori.kv.Client:
        files = {"certificate": self.certificates.path(credential), "authority": self.certificates.authority_path}
        return pynori.kv.connect(self.address, timeout=WAIT_SECONDS, **files)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory, certificates: secured.Certificates) -> Iterator[Secured]:
    with Secured(tmp_path_factory.mktemp("secured"), certificates).start() as running:
        yield running


def outcome(call, request) -> str:
    try:
        result = call(request)
        if isinstance(result, grpc.Call):
            next(result)
    except grpc.RpcError as error:
        return error.code().name
    return "OK"


REFUSALS = ("PERMISSION_DENIED", "UNAUTHENTICATED")
# The statuses of calls that have the permission, but name something that does not exist.
ALLOWED = {
    **dict.fromkeys(("SnapshotShard", "RestoreShard", "TransferShard"), "NOT_FOUND"),
    **dict.fromkeys(("RenewLease", "RevokeLease"), "FAILED_PRECONDITION"),
}


def namespace_calls(name: str) -> dict:
    """Return, for each method that takes a namespace, the level that it needs (1 to read, 2 to write) and a request."""
    m = generated.messages()
    return {
        "Read": (1, m.ReadRequest(namespace=name, keys=[b"a"])),
        "List": (1, m.ListRequest(namespace=name)),
        "WatchNamespace": (1, m.WatchNamespaceRequest(namespace=name, watch=m.WatchRequest(key=b"a"))),
        "Transact": (2, m.TransactRequest(namespace=name, deletes=[b"a"])),
        "GrantLease": (2, m.LeaseRequest(namespace=name, ttl_ms=1)),
        "RenewLease": (2, m.LeaseRequest(namespace=name, lease=1)),
        "RevokeLease": (2, m.LeaseRequest(namespace=name, lease=1)),
        "Lock": (2, m.LockRequest(namespace=name, key=b"c", holder=1, ttl_ms=1)),
        "Unlock": (2, m.UnlockRequest(namespace=name, key=b"c", holder=1)),
    }


@pytest.mark.parametrize(
    ("clearance", "permissions", "level"),
    [
        ("ValidUser", {"kv": "Admin"}, 0),
        ("ValidUser", {"@kv": "Read"}, 1),
        ("ValidUser", {"@kv": "ReadWrite"}, 2),
        ("ValidUser", {"@kv": "Admin"}, 2),
        ("Operator", {}, 3),
    ],
)
def test_each_method_needs_its_permission(server: Secured, clearance: str, permissions: dict, level: int) -> None:
    m, user = generated.messages(), server.user(clearance, **permissions)
    needs = {
        "Get": (1, m.GetRequest(key=b"a")), "BatchGet": (1, m.BatchGetRequest()), "Scan": (1, m.ScanRequest()),
        "Watch": (1, m.WatchRequest(key=b"a")), "WatchCluster": (1, m.ClusterView()),
        "Put": (2, m.PutRequest(key=b"a")), "Delete": (2, m.DeleteRequest(key=b"b")),
        "BatchPut": (2, m.BatchPutRequest()),
        "Lock": (2, m.LockRequest(key=b"c", holder=1, ttl_ms=1)), "Unlock": (2, m.UnlockRequest(key=b"c", holder=1)),
        **{name: (3, request) for name, (_, request) in namespace_calls("shop").items() if "ock" not in name},
        "ListNamespaces": (3, m.ListNamespacesRequest()),
        **dict.fromkeys(("SnapshotShard", "RestoreShard", "TransferShard"), (3, m.ShardInfo(id=99))),
    }  # fmt: skip
    with server.channel(user) as channel:
        assert channel.unary_unary(health.CHECK.path.decode())(b"") == b"\x08\x01"
        for name, call in vars(generated.stub(channel)).items():
            needed, request = needs[name]
            allowed = ALLOWED.get(name, "OK")
            assert outcome(call, request) == (allowed if level >= needed else "PERMISSION_DENIED"), name
    for method, target, needed in (("GET", "/kv", 1), ("GET", "/kv/a", 1), ("PUT", "/kv/a", 2), ("DELETE", "/kv/b", 2)):
        assert (server.http(user, method, target) != 403) == (level >= needed)
    thumbprint = user.certificate.thumbprint
    lines = [each for each in audit_lines(server.folder / "data" / "Audit") if each.get("thumbprint") == thumbprint]
    snapshots = [each["outcome"] for each in lines if each.get("action") == "gRPC /norikv.v1.Admin/SnapshotShard"]
    assert snapshots == ["failed" if level == 3 else "refused"], json.dumps(lines)


def test_each_namespace_has_its_own_permission(server: Secured) -> None:
    user = server.user(**{"@kv/Written": "ReadWrite", "@kv/read": "Read"})
    with server.channel(user) as channel:
        stub = generated.stub(channel)
        for namespace, level in (("WRITTEN", 2), ("read", 1), ("other", 0), ("written.", 0)):
            for name, (needed, request) in namespace_calls(namespace).items():
                expected = ALLOWED.get(name, "OK") if level >= needed else "PERMISSION_DENIED"
                assert outcome(getattr(stub, name), request) == expected, (namespace, name)
            for method, path, needed in (("GET", "", 1), ("GET", "/a", 1), ("PUT", "/a", 2), ("DELETE", "/a", 2)):
                assert (server.http(user, method, f"/kv{path}?namespace={namespace}") != 403) == (level >= needed)
    assert server.http(user, "GET", "/kv") == 403
    with server.connect(user) as kv:
        for call in (lambda: kv.get("a"), lambda: kv.lock("a").acquire(), kv.namespaces):
            with pytest.raises(errors.Forbidden):
                call()
        with pytest.raises(errors.Forbidden, match="lacks the permission 'read' for '@kv/other'"):
            kv.namespace("other").get("a")
    malformed = definition(server.certificates.client("user"), **{"@kv/a b": "Read"})
    assert server.http(server.certificates.server, "PUT", "/admin/certificates", malformed) == 400


def test_a_watch_ends_with_the_permission_for_its_namespace(server: Secured) -> None:
    user = server.user(**{"@kv/kept": "ReadWrite", "@kv/lost": "Read"})
    with server.connect(user) as kv:
        kept, lost = (kv.namespace(name).watch(prefix="") for name in ("kept", "lost"))
        edited = definition(user, **{"@kv/kept": "ReadWrite"})
        assert server.http(server.certificates.server, "POST", "/admin/certificates/edit", edited) == 201
        with pytest.raises(errors.Forbidden, match="@kv/lost"):
            next(lost)
        assert kv.namespace("kept").put("a", "") == next(kept).version


def test_strangers_are_told_why(server: Secured, certificates: secured.Certificates) -> None:
    request, unknown = generated.messages().GetRequest(key=b"a"), certificates.client("unknown")
    for credential, reason in ((None, "the client sent none"), (unknown, "is unknown to the server")):
        with server.channel(credential) as channel, pytest.raises(grpc.RpcError, match=reason) as caught:
            generated.stub(channel).Get(request)
        assert caught.value.code() == grpc.StatusCode.UNAUTHENTICATED
    with grpc.insecure_channel(server.address, GRPC_OPTIONS) as channel:
        assert outcome(generated.stub(channel).Get, request) == "UNAVAILABLE"
    with pytest.raises(errors.Forbidden, match="is unknown to the server"):
        server.connect(unknown)
    with pytest.raises(errors.NodesNotReachable, match="requires TLS"):
        pynori.kv.connect(server.address, timeout=WAIT_SECONDS)
    with pytest.raises(errors.NodesNotReachable, match="is refused"):
        pynori.kv.connect(f"https://{server.address}", timeout=WAIT_SECONDS)


def test_changes_of_a_certificate_reach_open_connections(server: Secured, certificates: secured.Certificates) -> None:
    def edit(**permissions: str) -> None:
        assert (
            server.http(certificates.server, "POST", "/admin/certificates/edit", definition(user, **permissions)) == 201
        )

    user = server.user(**{"@kv": "ReadWrite"})
    with server.connect(user) as kv:
        watch = kv.watch("changing")
        kv.put("changing", bytes(1 << 20))
        edit(**{"@kv": "Read"})
        with pytest.raises(errors.Forbidden, match="lacks the permission 'write' for '@kv'"):
            kv.delete("changing")
        assert next(watch).value == kv.get("changing").value
        edit(Shop="Read")
        with pytest.raises(errors.Forbidden):
            next(watch)
        edit(**{"@kv": "Read"})
        watch = kv.watch("changing")
        server.http(certificates.server, "DELETE", f"/admin/certificates?thumbprint={user.certificate.thumbprint}")
        with pytest.raises(errors.Forbidden, match="is unknown"):
            next(watch)


@pytest.mark.parametrize(("offered", "chosen"), [(["http/1.1", "h2"], "h2"), ([NODE_PROTOCOL], None), ([], None)])
def test_only_the_grpc_address_chooses_http_2(server: Secured, offered: list[str], chosen: str | None) -> None:
    """Other nodes reach their channel there too."""
    context = server.certificates.context(server.certificates.server)
    context.set_alpn_protocols(offered)
    for address, expected in ((server.address, chosen), (server.url, None)):
        plain = socket.create_connection(("127.0.0.1", int(address.rpartition(":")[2])), WAIT_SECONDS)
        with context.wrap_socket(plain, server_hostname="127.0.0.1") as connection:
            assert connection.selected_alpn_protocol() == expected
            connection.sendall(b"GET /cluster/channel HTTP/1.1\r\nHost: a\r\n\r\n")
            assert connection.recv(12) == b"HTTP/1.1 426"


def test_each_call_has_its_own_token(tmp_path, certificates: secured.Certificates) -> None:
    """Calls of one connection have the permissions of their tokens, and a revocation ends only its own watch."""
    with Secured(tmp_path, certificates).start() as server:
        root = certificates.context(certificates.server)

        def create(name: str, **permissions: str) -> dict:
            body = {"Name": name, "SecurityClearance": "ValidUser", "Permissions": permissions}
            return json.loads(secured.call(server.url, root, "POST", "/admin/tokens", body)[1])

        writer, reader = create("writer", **{"@kv": "ReadWrite"}), create("reader", **{"@kv/jobs": "Read"})
        options = {"timeout": WAIT_SECONDS, "authority": certificates.authority_path}
        with pytest.raises(errors.Unauthenticated):
            pynori.kv.connect(server.address, token="wrong", **options)
        with pynori.kv.connect(server.address, token=writer["Token"], **options) as kv, server.channel(None) as channel:
            kv.put("a", "1")

            def call(kind: str, method, request, token: dict | None):
                metadata = [("authorization", f"Bearer {token['Token']}")] if token else []
                stub = getattr(channel, kind)(method.path.decode(), type(request).SerializeToString)
                return stub(request, metadata=metadata, timeout=WAIT_SECONDS)

            def status(method, request, token: dict | None) -> str:
                return outcome(lambda request: call("unary_unary", method, request, token), request)

            m, callers = generated.messages(), (writer, reader, None)
            get, read = m.GetRequest(key=b"a"), m.ReadRequest(namespace="jobs", keys=[b"a"])
            assert [status(methods.GET, get, token) for token in callers] == ["OK", *REFUSALS]
            assert [status(methods.READ, read, token) for token in (reader, writer, None)] == ["OK", *REFUSALS]
            lost = call("unary_stream", methods.WATCH_CLUSTER, m.ClusterView(), reader)
            kept = call("unary_stream", methods.WATCH, m.WatchRequest(key=b"a"), writer)
            next(lost)
            next(kept)
            assert server.http(certificates.server, "DELETE", f"/admin/tokens?id={reader['TokenId']}") == 200
            assert lost.code() == grpc.StatusCode.UNAUTHENTICATED
            kv.put("a", "changed")
            assert any(b"changed" in response for response in kept)
