"""Strangers get one answer, and open connections follow the rights of their certificate on every node."""

from __future__ import annotations

import asyncio
import http.client
import json
import ssl
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime, timedelta

import pytest
from websockets.exceptions import ConnectionClosed, InvalidStatus

from pynori import limits
from pynori.protocol.hello import PROTOCOL
from pynori.replication.outgoing import EXTERNAL, INTERNAL
from pynori.runtime.net.channel import UPGRADE
from pynori.runtime.time.clock import ManualClock
from tests.access.conftest import CERTIFICATES, WAIT_S, Client, Node, definition, received_by, started
from tests.waiting import wait_until

READ = "/databases/own/docs?id=a"


def is_cut(client: Client) -> bool:
    with suppress(ConnectionError, ssl.SSLError):
        return client.connection.sock.recv(1) == b""
    return True


def wait_for_end(socket) -> None:
    with pytest.raises(ConnectionClosed):
        for _ in range(3):  # heartbeats
            socket.recv(WAIT_S)


def test_a_stranger_is_not_parsed(node: Node) -> None:
    """A large body and bytes that are no HTTP get the same answer, and count as no request."""
    before, client = node.listener.requests, Client(node, None)
    message = client.refusal("PUT", READ, bytes(5_000_000))
    assert "server requires client certificate" in message
    client.connection.send(b"\x00 no request")
    assert message.encode() in client.connection.sock.recv(4_096)
    assert node.listener.requests == before
    client.connection.close()


def test_a_refused_stranger_is_cut_after_its_time(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "STRANGER_TIME_MS", 1)
    stranger = Client(node, None)
    stranger.connection.connect()
    assert is_cut(stranger)


@pytest.mark.parametrize(
    ("line", "body", "left"),
    [
        (f"GET {READ}", "", {}),
        ("PUT /databases/own/docs?id=b", "{}", {"own": "Read"}),
        ("POST /databases/own/queries", '{"Query": "from Notes where Place = \'own\'"}', {}),
    ],
)
def test_repeated_requests_follow(node: Node, line: str, body: str, left: dict[str, str]) -> None:
    """A request that a connection has repeated is refused as soon as its permission is gone."""
    client = node.user(own="ReadWrite")

    def status() -> int:
        client.connection.send(
            f"{line} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
        )
        with http.client.HTTPResponse(client.connection.sock) as response:
            response.begin()
            response.read()
            return response.status

    assert {status() for _ in range(4)} <= {200, 201}
    node.edit(client, **left)
    assert status() == 403


def test_only_what_loses_a_permission_is_cut(node: Node) -> None:
    """A WebSocket, an upload and a download of the lost database end. Those of another one go on."""
    client = node.user(own="ReadWrite", other="Read")
    client.call("PUT", "/databases/own/attachments?id=a&name=large", bytes(24_000_000), 201)
    download = Client(node, client.credential).send("GET", "/databases/own/attachments?id=a&name=large")
    upload = Client(node, client.credential)
    upload.connection.request("POST", "/databases/own/bulk_insert?id=77", headers={"Content-Length": "1000"})
    wait_until(lambda: client.send("GET", "/databases/own/operations/state?id=77").read())
    with client.watch("own", "docs") as lost, client.watch("other", "docs") as kept:
        node.edit(client, other="ReadWrite")
        wait_for_end(lost)
        assert is_cut(upload)
        with download, pytest.raises((http.client.IncompleteRead, ConnectionError, ssl.SSLError)):
            download.read()
        client.call("PUT", "/databases/other/docs?id=gained", {}, 201)
        wait_until(lambda: "gained" in received_by(kept))


def test_disabling_and_expiry(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """Both cut what is open, and the next connection hears why."""
    end = datetime.now(UTC) + timedelta(hours=1)
    client = node.user(credential=node.certificates.client("brief", not_after=end), own="Read")
    client.call("GET", READ)
    node.root.call("POST", f"{CERTIFICATES}/edit", definition(client.credential) | {"Disabled": True}, 201)
    assert is_cut(client) and "is disabled" in Client(node, client.credential).refusal()
    node.edit(client, own="Read")
    with client.watch("own", "docs") as socket:
        monkeypatch.setattr(node.server, "clock", ManualClock(end + timedelta(seconds=1)))
        wait_for_end(socket)
    assert "expired on" in Client(node, client.credential).refusal()


def test_other_sites(node: Node) -> None:
    """What a browser sends for the page of another site is refused, but for a link to the Studio."""
    client = node.user("ClusterAdmin")
    for fields in (
        {"Origin": "https://example.invalid"}, {"Origin": "null"}, {"Origin": "https://127.0.0.1:1"},
        {"Origin": node.url.replace("https", "http")}, {"Sec_Fetch_Site": "same-site"},
        {"Sec_Fetch_Site": "cross-site", "Sec_Fetch_Dest": "document"},
    ):  # fmt: skip
        for _ in range(3):  # also as a repeated request
            assert "another site" in client.refusal("GET", READ, **fields)
        client.refusal("POST", "/databases/own/multi_get", {"Requests": []}, **fields)
    client.call("GET", "/studio/index.html", **fields)
    client.call("GET", READ, Origin=node.url, Sec_Fetch_Site="same-origin")
    with client.watch("own", "docs", origin=node.url), pytest.raises(InvalidStatus, match="403"):
        node.stack.enter_context(client.watch("own", "docs", origin="https://example.invalid"))


@pytest.fixture(scope="module")
def cluster(certificates) -> Iterator[tuple[Node, Node, Node]]:
    with started(certificates) as first, started(certificates) as second, started(certificates) as third:
        before_joining = second.user("ClusterAdmin")
        for other in (second, third):
            first.root.call("PUT", f"/admin/cluster/node?url={other.url}", status=204)
        Client(second, before_joining.credential).refusal()
        yield first, second, third


def test_all_nodes_follow(cluster: tuple[Node, Node, Node]) -> None:
    """A certificate works on every node as soon as one has registered it, and every node cuts it off."""
    first, second, third = cluster
    first.create("own")
    for _ in range(5):
        user = second.user(own="Read")
        clients = [Client(each, user.credential) for each in (third, first, second)]
        assert all(each.call("GET", "/databases?namesOnly=true") == {"Databases": ["own"]} for each in clients)
    with clients[0].watch("own", "docs") as socket:
        first.delete(user)
        wait_for_end(socket)
    assert all(map(is_cut, clients))
    assert user.thumbprint in Client(third, user.credential).refusal()


def test_a_node_that_is_behind(cluster: tuple[Node, Node, Node], monkeypatch: pytest.MonkeyPatch) -> None:
    """A new certificate waits until the node has caught up, and its request is not lost meanwhile."""
    node = cluster[2]
    credential, driver = node.certificates.client("early"), node.server.state.driver
    catch_up = driver.read_barrier

    async def registered_meanwhile() -> None:
        await asyncio.to_thread(cluster[0].user, credential=credential)
        await catch_up()

    wait_until(lambda: driver.leader_id and not driver.is_cut_off)
    monkeypatch.setattr(driver, "read_barrier", registered_meanwhile)
    assert Client(node, credential).call("GET", "/certificates/whoami")["Name"] == "early"


def test_an_operator_forces_an_election(node: Node, cluster: tuple[Node, Node, Node]) -> None:
    """The leader steps down, unless it is alone. An operator may ask for that, and may not remove a node."""
    assert "no other member" in node.root.call("POST", "/admin/cluster/reelect", status=400)["Message"]
    operator = cluster[0].user("Operator")
    operator.refusal("DELETE", "/admin/cluster/node?nodeTag=B")
    clients, driver = [Client(each, operator.credential) for each in cluster], cluster[0].server.state.driver
    term = driver.term

    def has_elected() -> bool:
        answers = [each.send("POST", "/admin/cluster/reelect").read() for each in clients]
        return b"" in answers and any(b"only the leader" in each for each in answers) and driver.term > term

    wait_until(has_elected)


def test_channels(node: Node) -> None:
    """Only a cluster admin speaks as a node. A database admin may replicate into that database, while it is one."""

    def fields(operation: str, **hello: str) -> dict[str, str]:
        said = json.dumps({"protocol": PROTOCOL, "source": "elsewhere", **hello})
        return {"Connection": "Upgrade", "Upgrade": UPGRADE, "Pynori_Operation": operation, "Pynori_Hello": said}

    def refusal(client: Client, operation: str, **hello: str) -> str:
        return Client(node, client.credential).refusal("GET", "/cluster/channel", **fields(operation, **hello))

    tenant = node.user(own="Admin", other="ReadWrite")
    for client in (tenant, node.user("Operator")):
        for operation in node.server.channels:
            kind = INTERNAL if operation == "replication" else EXTERNAL
            assert "cluster admin" in refusal(client, operation, kind=kind, database="own")
    for name in ("other", "missing", ""):
        assert "database admin" in refusal(tenant, "replication", kind=EXTERNAL, database=name)
    tenant.call("GET", "/cluster/channel", status=101, **fields("replication", kind=EXTERNAL, database="own"))
    replication = node.server.databases.find("own").replication
    assert replication.incoming
    node.edit(tenant, own="ReadWrite")
    wait_until(lambda: not replication.incoming)
