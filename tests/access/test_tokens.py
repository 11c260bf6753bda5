"""API tokens on one node: their life, what a request without one gets, declared proxies, and the Studio's cookie."""

from __future__ import annotations

import asyncio
import http.client
import io
import json
import logging
import socket
import zipfile
from collections.abc import Iterator
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import pytest
from click.testing import CliRunner

import pynori
from pynori import errors, limits
from pynori.api.options import Options
from pynori.cli.checklist import ask_prometheus
from pynori.cli.main import cli
from pynori.config import load
from pynori.runtime.net.address import UPGRADE, Address
from pynori.runtime.reporting import log
from pynori.runtime.time.clock import ManualClock
from pynori.security.tokens import hash_token, token_id
from tests.access.conftest import TOKENS, WAIT_S, Client, Node, audit_lines, received_by, started
from tests.access.test_connections import is_cut, wait_for_end
from tests.waiting import wait_until

READ = "/databases/own/docs?id=a"
PROXY = "127.0.0.2"
WRONG = "pynori_0000000000000000_" + "0" * 64
GOLDEN = Path(__file__).parents[1] / "compat" / "levels" / "4.json"


@pytest.fixture(scope="module")
def node(certificates, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    folder = tmp_path_factory.mktemp("tokens")
    with started(certificates, data_dir=folder, proxy_addresses=(PROXY,)) as running:
        running.create("own")
        running.create("other")
        running.bearer()
        running.folder = folder
        running.plain_port = running.run(running.listener.listen_for_proxies(Address("http", "127.0.0.1", 0))).port
        yield running


def as_proxy(node: Node, host: str = PROXY) -> Client:
    """Return a client that connects to the address for proxies from `host`."""
    client = Client(node, None)
    client.connection = http.client.HTTPConnection("127.0.0.1", node.plain_port, WAIT_S, (host, 0))
    node.stack.enter_context(closing(client.connection))
    return client


def bearing(token: str, **fields: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {token}", **fields}


def lines_of(node: Node, **wanted: str) -> list[dict]:
    return [line for line in audit_lines(node.folder / "Audit") if wanted.items() <= line.items()]


def test_nothing_is_parsed_before_the_first_token(certificates) -> None:
    with started(certificates) as node:
        client, before = Client(node, None, token=WRONG), node.listener.requests
        assert "requires client certificate" in client.refusal("GET", "/studio/index.html")
        assert node.listener.requests == before
        node.bearer()
        client.call("GET", "/studio/index.html")
        client.call("GET", "/databases", status=401)
        assert "unknown" in Client(node, certificates.client("unknown")).refusal()


def test_a_token_is_shown_once_and_stored_as_a_hash(node: Node) -> None:
    """Its secret is in no listing, file, live watch or debug package, even after a user has put it into a URL."""
    client = node.bearer("Operator")
    secret, id = client.token[-64:], token_id(client.token)
    me = client.call("GET", "/certificates/whoami")
    assert me in node.root.call("GET", TOKENS)["Results"]
    assert (me["TokenId"], me["CreatedBy"], me["NotAfter"]) == (id, "Server Certificate", None)
    node.root.call("DELETE", f"{TOKENS}?id={client.token}", status=404)
    Client(node, None).call("GET", f"{READ}&token={client.token}", status=401)
    node.bearer(own="Read").call("GET", f"/databases/{client.token}/stats", status=403)
    client.call("POST", "/session", status=204)
    package = zipfile.ZipFile(io.BytesIO(client.call("GET", "/admin/monitoring/package")))
    shown = [package.read(name) for name in package.namelist()] + [json.dumps(client.call("GET", TOKENS)).encode()]
    assert not any(hash_token(client.token).encode() in content for content in shown)
    stored = [path.read_bytes() for path in node.folder.rglob("*") if path.is_file()]
    assert not any(secret.encode() in content for content in shown + stored)
    assert lines_of(node, name=me["Name"], token=id, action="GET /admin/monitoring/package")
    assert any(line["details"].get("token") == id for line in lines_of(node, action=f"POST {TOKENS}"))


def test_nobody_grants_or_revokes_more_than_they_have(node: Node) -> None:
    operator, admin = node.bearer("Operator"), node.bearer("ClusterAdmin")
    assert "cluster admin" in operator.refusal("POST", TOKENS, {"Name": "x", "SecurityClearance": "ClusterAdmin"})
    assert "cluster admin" in operator.refusal("DELETE", f"{TOKENS}?id={token_id(admin.token)}")
    assert "the token 'token" in node.bearer(own="Admin").refusal("POST", TOKENS, {})
    operator.call("DELETE", f"{TOKENS}?id={token_id(operator.token)}", status=400)
    admin.call("DELETE", f"{TOKENS}?id={token_id(operator.token)}")
    operator.call("GET", TOKENS, status=401)
    assert "certificate" in admin.refusal("GET", "/cluster/channel", Connection="Upgrade", Upgrade=UPGRADE)


@pytest.mark.parametrize(
    ("change", "status"),
    [
        ({"Name": "TOKEN 1"}, 409),
        ({"Name": " "}, 400),
        ({"Name": WRONG}, 400),
        ({"SecurityClearance": "ClusterNode"}, 400),
        ({"Permissions": {"own": "All"}}, 400),
        ({"NotAfter": "2020-01-01"}, 400),
        ({"NotAfter": ""}, 400),
        ({"SecurityClearance": "Operator", "Permissions": {"Shop": "Read"}}, 400),
        ({"Expires": "2999-01-01"}, 400),
    ],
)
def test_a_bad_definition_creates_nothing(node: Node, change: dict, status: int) -> None:
    before = node.root.call("GET", TOKENS)
    node.root.call("POST", TOKENS, {"Name": "new", "SecurityClearance": "ValidUser", **change}, status)
    assert node.root.call("GET", TOKENS) == before


def test_no_line_of_the_log_has_a_secret() -> None:
    fields = {"db": WRONG.upper(), "error": ValueError(WRONG.replace("_", "%5F"))}
    record = logging.makeLogRecord({"msg": WRONG, "levelno": logging.ERROR, "fields": fields})
    for formatter in (log.JsonFormatter("A"), log.TextFormatter(colored=False)):
        line = formatter.format(record)
        assert "pynori_0000000000000000_***" in line and WRONG[-64:] not in line


def test_a_node_discards_its_tokens_when_it_joins(certificates) -> None:
    with started(certificates) as first, started(certificates) as second:
        lost, kept = second.bearer("Operator"), first.bearer("Operator")
        first.root.call("PUT", f"/admin/cluster/node?url={second.url}", status=204)
        wait_until(lambda: second.server.state.tokens.get(token_id(kept.token)))
        Client(second, None, token=kept.token).call("GET", TOKENS)
        Client(second, None, token=lost.token).call("GET", TOKENS, status=401)


def test_the_golden_commands_still_apply(node: Node) -> None:
    golden, client = json.loads(GOLDEN.read_text()), Client(node, None, token="pynori_0123456789abcdef_" + "0" * 64)
    for command, status in (("token.create", 200), ("token.revoke", 401)):
        node.run(node.server.state.driver.propose(command, golden[command]))
        client.call("GET", READ, status=status)


def test_a_token_authenticates_one_request(node: Node) -> None:
    """Pipelined requests of one connection each have their own caller, and so do the parts of a multi-get."""
    reader, admin = node.bearer(other="Read"), node.bearer("ClusterAdmin")
    heads = [f"Authorization: Bearer {admin.token}\r\n", f"authorization: bearer {reader.token}\r\n", ""]
    with socket.create_connection(("127.0.0.1", node.plain_port), WAIT_S, (PROXY, 0)) as connected:
        connected.sendall("".join(f"GET {READ} HTTP/1.1\r\nHost: localhost\r\n{head}\r\n" for head in heads).encode())
        responses = connected.makefile("rb").read().split(b"HTTP/1.1 ")[1:]
    assert [response[:3] for response in responses] == [b"200", b"403", b"401"]
    inner = {"Url": "/databases/other/admin/record", "Headers": bearing(admin.token)}
    results = reader.call("POST", "/databases/other/multi_get", {"Requests": [inner]})["Results"]
    assert results[0]["StatusCode"] == 403


def test_strangers_get_little(node: Node) -> None:
    """A body is refused before it is sent, a worker is not served, and silent connections are few and brief."""
    for start, status in (
        (f"PUT {READ} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9000000\r\nExpect: 100-continue\r\n\r\n", b"401"),
        ("GET /studio HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n", b"401"),
        ('{"DatabaseName": "own", "Operation": "Subscription", "OperationVersion": 53000}', b"400"),
    ):
        with closing(Client(node, None).connection) as connection:
            connection.send(start.encode())
            assert connection.sock.recv(12) == b"HTTP/1.1 " + status
    known, strangers = node.bearer(own="Read"), node.listener.token_watch.strangers
    before = set(strangers)
    known.call("GET", "/studio/index.html")
    assert set(strangers) <= before
    stranger = Client(node, None)
    stranger.call("GET", "/studio/index.html")
    assert set(strangers) - before


def test_a_pool_that_connects_in_advance_is_served(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """Neither their number nor their age cuts connections that have not sent a request yet."""
    monkeypatch.setattr(limits, "STRANGER_TIME_MS", 1)
    token = node.bearer(own="Read").token
    context = node.certificates.context(None)
    pool = [http.client.HTTPSConnection("127.0.0.1", node.listener.address.port, context=context) for _ in range(300)]
    for connection in pool:
        connection.connect()
    for connection in pool:
        with closing(connection):
            connection.request("GET", READ, headers={"Authorization": f"Bearer {token}"})
            assert connection.getresponse().status == 200


def test_a_revocation_ends_what_is_in_progress(node: Node) -> None:
    """A WebSocket, an upload and a download end. Those of another token go on."""
    client, other = node.bearer(own="ReadWrite"), node.bearer(own="Read")
    client.call("PUT", "/databases/own/attachments?id=a&name=large", bytes(24_000_000), 201)
    download = Client(node, None, token=client.token).send("GET", "/databases/own/attachments?id=a&name=large")
    upload, before = Client(node, None, token=client.token), node.listener.requests
    head = f"PUT /databases/own/docs?id=late HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {client.token}\r\n"
    upload.connection.send(f"{head}Content-Length: 2\r\n\r\n{{".encode())
    wait_until(lambda: node.listener.requests > before)
    with client.watch("own", "docs") as lost, other.watch("own", "docs") as kept:
        node.revoke(client)
        wait_for_end(lost)
        received_by(kept)
    assert is_cut(upload)
    with pytest.raises((http.client.IncompleteRead, OSError)):
        download.read()
    assert len(lines_of(node, token=token_id(client.token), outcome="cut")) == 3


def test_a_revocation_closes_idle_connections(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """Those of other tokens and of a proxy stay open."""
    client, other, proxy = node.bearer(own="Read"), node.bearer(own="Read"), as_proxy(node)
    proxy.call("GET", READ, **bearing(client.token))
    client.call("GET", READ)
    other.call("GET", READ)
    sockets = other.connection.sock, proxy.connection.sock
    monkeypatch.setattr(limits, "STRANGER_TIME_MS", 1)
    node.revoke(client)
    assert is_cut(client)
    other.call("GET", READ)
    proxy.call("GET", READ, **bearing(other.token))
    assert (other.connection.sock, proxy.connection.sock) == sockets


def test_an_expiration_ends_a_stream(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    now = node.server.clock.now()
    client = node.bearer(not_after=(now + timedelta(hours=1)).isoformat(), own="Read")
    with client.watch("own", "docs") as watching:
        monkeypatch.setattr(node.server, "clock", ManualClock(now + timedelta(hours=2)))
        wait_for_end(watching)
    assert "expired" in client.call("GET", READ, status=401)["Message"]
    assert [token["IsExpired"] for token in node.root.call("GET", TOKENS)["Results"]].count(True) == 1


def test_a_deleted_database_leaves_its_tokens(node: Node) -> None:
    node.create("brief")
    client = node.bearer(Brief="Admin", own="Read")
    node.root.call("DELETE", "/admin/databases", {"DatabaseNames": ["brief"], "HardDelete": True})
    assert client.call("GET", "/certificates/whoami")["Permissions"] == {"own": "Read"}
    node.create("brief")
    client.refusal("GET", "/databases/brief/docs?id=a")


def test_only_a_declared_proxy_is_believed(node: Node) -> None:
    token, before = node.bearer(own="Read").token, node.listener.requests
    assert "Security.Proxy.Addresses" in as_proxy(node, "127.0.0.1").refusal("GET", READ, **bearing(token))
    assert node.listener.requests == before
    assert "without TLS" in as_proxy(node).refusal("GET", READ, **bearing(token, X_Forwarded_Proto="http"))
    fields = bearing(token, X_Forwarded_For=f"192.0.2.1, 192.0.2.2, {PROXY}", Host="db.example.org")
    (listed,) = as_proxy(node).call("GET", "/topology?name=own", **fields)["Nodes"]
    assert listed["Url"] == "https://db.example.org"
    Client(node, None).call("GET", READ, **fields)
    addresses = [line["address"].partition(":")[0] for line in lines_of(node, token=token_id(token))]
    assert addresses == ["192.0.2.2", "127.0.0.1"]


def test_failures_are_limited_for_each_client(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """Neither another client of the proxy, nor a valid token from the same address, is locked out."""
    monkeypatch.setattr(node.server, "clock", clock := ManualClock(node.server.clock.now()))
    proxy, valid = as_proxy(node), node.bearer(own="Read").token
    for number in range(limits.TOKEN_FAILURES_MAX + 5):
        status = 401 if number < limits.TOKEN_FAILURES_MAX else 429
        proxy.call("GET", READ, None, status, **bearing(WRONG, X_Forwarded_For=f"2001:db8::{number}"))
    assert sum(line["address"].startswith("2001") for line in lines_of(node)[1:] if "address" in line) == 21
    proxy.call("GET", READ, None, 401, **bearing(WRONG, X_Forwarded_For="2001:db8:1::1"))
    proxy.call("GET", READ, **bearing(valid, X_Forwarded_For="2001:db8::1"))
    clock.advance(60_000)
    proxy.call("GET", READ, None, 401, **bearing(WRONG, X_Forwarded_For="2001:db8::1"))


def test_the_cookie_serves_only_the_own_site(node: Node) -> None:
    client, browser = node.bearer(own="ReadWrite"), Client(node, None)
    cookie, _, attributes = client.send("POST", "/session").headers["Set-Cookie"].partition("; ")
    assert cookie.startswith("__Host-") and attributes == "Path=/; Secure; HttpOnly; SameSite=Strict"
    browser.call("GET", READ, Cookie=f"a=b; {cookie}", Sec_Fetch_Site="same-origin", Authorization="Basic YTpi")
    for method in ("GET", "DELETE"):
        for fields in ({"Sec_Fetch_Site": "same-site"}, {"Origin": "https://elsewhere.example.org"}):
            browser.refusal(method, READ, Cookie=cookie, **fields)
    browser.refusal("DELETE", "/session", Sec_Fetch_Site="cross-site")
    assert browser.send("DELETE", "/session").headers["Set-Cookie"].startswith(f"{cookie.split('=')[0]}=; Max-Age=0")
    node.root.call("POST", "/session", None, 400, **bearing(client.token))


def test_an_upgraded_worker_stays_in_its_database(node: Node) -> None:
    client = node.bearer(own="Read")
    response = client.send("GET", "/databases/own/subscriptions/worker", Connection="Upgrade", Upgrade=UPGRADE)
    assert response.status == 101
    client.connection.sock.sendall(b'{"DatabaseName": "other", "Operation": "Subscription", "OperationVersion": 53000}')
    assert json.loads(client.connection.sock.recv(4_096))["Status"] == "AuthorizationFailed"


def test_coroutines_send_and_receive_large_documents_over_tls(node: Node) -> None:
    token = node.bearer(own="ReadWrite").token
    options = {"token": token, "authority": node.certificates.authority_path, "topology_cache": False}

    async def round_trip(db: pynori.AsyncDatabase, size: int) -> None:
        await db.put(f"texts/{size}", {"text": "x" * size})
        assert (await db.get(f"texts/{size}"))["text"] == "x" * size
        await db.delete(f"texts/{size}")

    async def main() -> None:
        async with pynori.aopen(f"{node.url}/own", **options) as db:
            await asyncio.gather(*(round_trip(db, 10**power) for power in range(8)))

    asyncio.run(main())


def test_the_python_client_chooses_its_credential(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """A keyword goes before the environment, and there a token before a certificate."""
    token, admin = node.bearer(own="Read").token, str(node.certificates.server_path)
    options = {"authority": node.certificates.authority_path, "topology_cache": False}
    monkeypatch.setenv("PYNORI_URL", node.url)
    monkeypatch.setenv("PYNORI_CLIENT_CERTIFICATE", admin)
    monkeypatch.setenv("PYNORI_CLIENT_TOKEN", f"{token}\n")
    with pynori.open(f"{node.url}/own", **options) as db:
        assert db.get("a")["Place"] == "own"
    pynori.open(f"{node.url}/other", certificate=admin, **options).close()
    for keywords, error in (
        ({}, errors.Forbidden),
        ({"token": WRONG}, errors.Unauthenticated),
        ({"token": "a\r\nb"}, errors.InvalidArgument),
        ({"token": token, "certificate": admin}, errors.InvalidArgument),
    ):
        with pytest.raises(error):
            pynori.open(f"{node.url}/other", **keywords, **options)
    assert token not in repr(Options(token=token))


@pytest.mark.parametrize("names_its_cluster", [True, False])
def test_the_token_of_the_environment_goes_to_no_other_cluster(
    node: Node, monkeypatch: pytest.MonkeyPatch, names_its_cluster: bool
) -> None:
    monkeypatch.setenv("PYNORI_CLIENT_TOKEN", node.bearer("Operator").token)
    monkeypatch.setenv("PYNORI_CLIENT_AUTHORITY", str(node.certificates.authority_path))
    monkeypatch.setenv("PYNORI_URL", node.url if names_its_cluster else "")
    with started(node.certificates) as other:
        before = other.listener.requests
        with pytest.raises(errors.InvalidArgument, match="set PYNORI_URL"):
            pynori.open(f"{other.url}/own", topology_cache=False)
        refused = CliRunner().invoke(cli, ["database", "list", "--url", other.url])
        assert refused.exit_code != 0 and "set PYNORI_URL" in refused.output
        assert other.listener.requests == before


def test_prometheus_gets_no_token(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """The node stands in for Prometheus, because it says whether it got a token."""
    monkeypatch.setenv("PYNORI_CLIENT_TOKEN", node.bearer("Operator").token)
    monkeypatch.setenv("PYNORI_CLIENT_AUTHORITY", str(node.certificates.authority_path))
    assert "sent neither" in ask_prometheus(node.url).error


def test_each_server_of_a_copy_gets_its_own_token(node: Node) -> None:
    authority = str(node.certificates.authority_path)
    environment = {"PYNORI_CLIENT_TOKEN": node.bearer("Operator").token, "PYNORI_CLIENT_AUTHORITY": authority}
    environment["PYNORI_URL"] = node.url
    with started(node.certificates) as target:
        client = target.bearer("Operator")
        words = ["copy", f"{node.url}/other", f"{target.url}/copied"]
        before = target.listener.requests
        refused = CliRunner().invoke(cli, words, env=environment)
        assert "--target-token" in refused.output and target.listener.requests == before
        copied = CliRunner().invoke(cli, words, env={**environment, "PYNORI_CLIENT_TARGET_TOKEN": client.token})
        assert copied.exit_code == 0, copied.output
        assert client.call("GET", "/databases/copied/docs?id=a")["Results"][0]["Place"] == "other"


def test_a_client_sends_no_token_without_tls(node: Node) -> None:
    with started(node.certificates, proxy_addresses=("127.0.0.1",)) as local:
        address = local.run(local.listener.listen_for_proxies(Address("http", "127.0.0.1", 0)))
        with pytest.raises(errors.Unauthenticated, match="sent neither"):
            pynori.open(f"{address}/own", token=local.bearer("Operator").token, topology_cache=False)


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        ("--proxy-addresses=10.0.0.1", "needs Security.Certificate.Path"),
        ("--url=https://127.0.0.1:7 --cert=x --proxy-url=127.0.0.1:8", "need Security.Proxy.Addresses"),
        ("--proxy-addresses=0.0.0.0/0", "not /0"),
        ("--proxy-node-urls=A=http://a.example.org", "NODE=URL with an https URL"),
    ],
)
def test_unsafe_settings_are_refused(arguments: str, complaint: str) -> None:
    with pytest.raises(errors.BadSetting, match=complaint):
        load(arguments.split(), {}, search=False)


def test_a_read_only_token_exports_json_lines(node: Node) -> None:
    environment = {
        "PYNORI_CLIENT_TOKEN": node.bearer(own="Read").token,
        "PYNORI_CLIENT_AUTHORITY": str(node.certificates.authority_path),
        "PYNORI_URL": node.url,
    }
    exported = CliRunner().invoke(cli, ["export", "--database", "own"], env=environment)
    assert exported.exit_code == 0, exported.output
    assert '"Place":"own"' in exported.stdout
