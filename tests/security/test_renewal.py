"""Secured clusters over real sockets and files: who may join, and how certificates change while they run."""

import asyncio
import base64
import itertools
import json
import os
import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from pynori import limits
from pynori.errors import InvalidArgument, OperationFailed, Unavailable
from pynori.replication.relay import relay
from pynori.security.certificates import read_certificates
from pynori.security.credentials import Credential
from pynori.security.issuing import issue, make_authority
from pynori.server import health
from tests.cluster.cluster_of_nodes import Cluster, Node, roles, run
from tests.secured import HOSTS, Certificates, call
from tests.waiting import until

REPLACE = "/admin/certificates/replace-cluster-cert"
WAIT_S = 45


@pytest.fixture(autouse=True)
def without_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CERTIFICATE_WATCH_MS", 50)
    monkeypatch.setattr(limits, "CERTIFICATE_GRACE_MS", 100)
    monkeypatch.setenv("SSL_CERT_FILE", os.devnull)  # each start and each renewal would read the system's authorities


class Admin:
    """Whoever runs the nodes: writes their files, and calls them with a well-known certificate."""

    def __init__(self, certificates: Certificates, folder: Path) -> None:
        self.context = certificates.context(certificates.admin)
        self._own = certificates.admin
        self._paths = (folder / f"{number}.pem" for number in itertools.count())

    def settings(self, credential: Credential, *well_known: Credential) -> dict[str, Any]:
        """For a node that has a file of its own."""
        path = next(self._paths)
        path.write_bytes(credential.pem())
        thumbprints = tuple(each.certificate.thumbprint for each in (self._own, *well_known))
        return {"certificate_path": path, "admin_thumbprints": thumbprints}

    async def ask(self, node: Node, method: str, target: str, body: Any = None, status: int = 201) -> Any:
        answer = await asyncio.to_thread(call, node.server.url, self.context, method, target, body)
        assert answer[0] == status, answer
        return json.loads(answer[1] or b"null")

    async def replace(self, node: Node, credential: Credential, status: int = 201, at_once: bool = True) -> Any:
        body = {"Certificate": base64.b64encode(credential.pfx()).decode()}
        return await self.ask(node, "POST", f"{REPLACE}?replaceImmediately={at_once}", body, status)

    async def create(self, node: Node, copies: int = 1) -> None:
        await self.ask(node, "PUT", f"/admin/databases?name=db&replicationFactor={copies}", {"DatabaseName": "db"})

    async def finds(self, node: Node, id: str) -> None:
        target = f"/databases/db/docs?id={id}"
        while (await asyncio.to_thread(call, node.server.url, self.context, "GET", target))[0] != 200:
            await asyncio.sleep(0.02)


@pytest.fixture
def admin(certificates: Certificates, tmp_path: Path) -> Admin:
    return Admin(certificates, tmp_path)


async def joined(cluster: Cluster, settings: list[dict[str, Any]]) -> list[Node]:
    nodes = [await cluster.add(**each) for each in settings]
    for node in nodes[1:]:
        await nodes[0].server.nodes.add(node.server.url)
    await until(lambda: all(len(roles(node, "Members")) == len(nodes) for node in nodes), WAIT_S)
    await until(lambda: not any(node.server.tls.held.introduced for node in nodes), WAIT_S)
    return nodes


async def serve(nodes: list[Node], credential: Credential) -> None:
    """Wait until clients of the nodes see this certificate."""
    await until(lambda: all(node.server.tls.credential == credential for node in nodes), WAIT_S)
    for node in nodes:
        shown = await asyncio.to_thread(ssl.get_server_certificate, ("127.0.0.1", node.port))
        assert read_certificates(shown.encode()) == [credential.certificate]


async def retire(nodes: list[Node], credential: Credential) -> None:
    """Wait until a certificate no longer counts, and the nodes reach each other without it."""
    der = credential.certificate.der
    await until(lambda: not any(node.server.tls.is_node(der) or node.state.away() for node in nodes), WAIT_S)


def problems(node: Node) -> str:
    return "\n".join(health.full(node.server)["problems"])


def test_three_nodes_change_certificates_under_load(certificates: Certificates, admin: Admin, tmp_path: Path) -> None:
    """By the route, then by one node's file. No request fails, each write reaches all, and the state has no key."""
    first, second, third = (certificates.client("node", hosts=HOSTS) for _ in range(3))
    done = asyncio.Event()

    async def load(node: Node) -> str:
        for number in itertools.count():
            id = f"{node.port}-{number}"
            await admin.ask(node, "PUT", f"/databases/db/docs?id={id}", {})
            agreed = await admin.ask(node, "PUT", f"/databases/db/cmpxchg?key={id}&index=0", {"Object": 1}, 200)
            assert agreed["Successful"]
            if done.is_set():
                break
        return id

    async def steps(cluster: Cluster) -> None:
        nodes = await joined(cluster, [admin.settings(first) for _ in range(3)])
        await admin.create(nodes[0], 3)
        await admin.ask(nodes[0], "PUT", "/databases/db/docs?id=first", {})
        await asyncio.gather(*(admin.finds(node, "first") for node in nodes))
        async with asyncio.TaskGroup() as group:
            loads = [group.create_task(load(node)) for node in nodes]
            await admin.replace(nodes[1], second)
            await serve(nodes, second)
            await retire(nodes, first)
            nodes[2].settings["certificate_path"].write_bytes(third.pfx())
            await serve(nodes, third)
            await retire(nodes, second)
            done.set()
        for node, each in itertools.product(nodes, loads):
            await admin.finds(node, each.result())
        refused = await asyncio.to_thread(call, nodes[0].server.url, certificates.context(first), "GET", "/databases")
        assert refused[0] == 403
        assert "PRIVATE" not in str(nodes[0].state.tables)

    run(tmp_path, steps)


def test_a_node_that_was_down_follows(certificates: Certificates, admin: Admin, tmp_path: Path) -> None:
    """It has missed two renewals by authorities that it does not know, and the others have restarted since."""
    old = certificates.server
    missed, new = (issue("node", make_authority(name), hosts=HOSTS) for name in ("Second", "Third"))

    async def steps(cluster: Cluster) -> None:
        a, b, c = await joined(cluster, [admin.settings(old) for _ in range(3)])
        await cluster.stop(c)
        await admin.replace(a, missed)
        await serve([a, b], missed)
        await b.stop()
        b.settings["certificate_path"].write_bytes(new.pem())
        await serve([a, await b.start()], new)
        await a.stop()
        await serve([await a.start()], new)
        await until(lambda: "know the new one: C" in problems(a), WAIT_S)
        cluster.nodes.append(await c.start())
        await serve([c], new)
        await retire([a, b, c], old)
        assert "certificate" not in problems(a)
        assert (a.directory / "certificates.json").stat().st_mode & 0o077 == 0

    run(tmp_path, steps)


def test_a_replacement_waits_for_all_nodes(certificates: Certificates, admin: Admin, tmp_path: Path) -> None:
    """Without `replaceImmediately`, also over a restart. A later renewal cancels it, and a near expiry hurries it."""
    cancelled, hurried, last = (certificates.client("node", hosts=HOSTS) for _ in range(3))
    expiring = certificates.client("node", hosts=HOSTS, not_after=datetime.now(UTC) + timedelta(2))

    async def steps(cluster: Cluster) -> None:
        a, b = [await cluster.add(**admin.settings(certificates.server)) for _ in range(2)]
        await a.server.nodes.add(b.server.url, is_watcher=True)
        await until(lambda: not b.server.tls.held.introduced, WAIT_S)
        await cluster.stop(b)
        await until(a.state.away, WAIT_S)
        await admin.replace(a, cancelled, at_once=False)
        a.settings["certificate_path"].write_bytes(expiring.pem())
        await serve([a], expiring)
        assert a.server.tls.held.waiting is None
        await admin.replace(a, hurried, at_once=False)
        await admin.replace(a, last, at_once=False)
        await a.stop()
        await serve([await a.start()], hurried)
        assert "until these nodes are back: B" in problems(a)
        cluster.nodes.append(await b.start())
        await serve([a, b], last)

    run(tmp_path, steps)


def test_no_authority_vouches_for_a_node(certificates: Certificates, admin: Admin, tmp_path: Path) -> None:
    """Another server takes over a node's address, with a valid certificate. The cluster sends it nothing."""
    own, other = certificates.server, certificates.client("node", hosts=HOSTS)

    async def steps(cluster: Cluster) -> None:
        a, b = await joined(cluster, [admin.settings(own) for _ in range(2)])
        await admin.create(a, 2)
        with pytest.raises(OperationFailed, match="no handler"):
            await relay(b.server.url, a.state.tls, "/nothing", {})
        await b.stop()
        shown, decide = [], a.state.tls.is_node
        a.state.tls.is_node = lambda der: shown.append(der) or decide(der)
        b.directory, b.settings = tmp_path / "other", admin.settings(other, own)
        await b.start()
        assert await relay(b.server.url, a.state.tls, "/nothing", {}) is None
        await until(lambda: len(shown) > 5 or b.listener.requests, WAIT_S)
        assert not b.listener.requests

    run(tmp_path, steps)


def test_the_settings_can_vouch_for_a_node(certificates: Certificates, admin: Admin, tmp_path: Path) -> None:
    """Two nodes sign their own certificates, and name each other. A named client's certificate is no node's."""
    one, other = (issue(name, None, hosts=HOSTS) for name in ("one", "other"))

    async def steps(cluster: Cluster) -> None:
        node, _ = await joined(cluster, [admin.settings(one, other), admin.settings(other, one)])
        assert not node.state.tls.is_node(certificates.admin.certificate.der)

    run(tmp_path, steps)


def test_nodes_with_certificates_of_their_own(certificates: Certificates, admin: Admin, tmp_path: Path) -> None:
    """A new node trusts the one that invites it, and learns the rest. Each renews alone; a removed one is out."""
    first, *own = (certificates.client("node", hosts=HOSTS, for_clients=False) for _ in range(4))

    async def steps(cluster: Cluster) -> None:
        a, b, c = await joined(cluster, [admin.settings(each, first) for each in (first, *own[:2])])
        b.settings["certificate_path"].write_bytes(own[2].pem())
        await retire([a, b, c], own[0])
        assert [node.server.tls.credential for node in (a, b, c)] == [first, own[2], own[1]]
        await a.server.nodes.remove("C")
        await retire([a, b], own[1])

    run(tmp_path, steps)


def test_both_sides_are_checked(certificates: Certificates, admin: Admin, tmp_path: Path) -> None:
    """A node does not join when either side does not trust the other, and the error says why."""
    own = certificates.server

    async def steps(cluster: Cluster) -> None:
        node, plain = await cluster.add(**admin.settings(own)), await cluster.add()
        for settings, words in (
            (admin.settings(issue("node", None, hosts=HOSTS), own), "is refused: self.signed"),
            (admin.settings(certificates.client("node", hosts=["other.example"]), own), "IP address mismatch"),
            (admin.settings(certificates.client("node", hosts=HOSTS)), own.certificate.thumbprint),
        ):
            other = await cluster.add(**settings)
            with pytest.raises(Unavailable, match=words):
                await node.server.nodes.add(other.server.url)
            assert other.state.is_passive
        for one, other in itertools.permutations([node, plain]):
            with pytest.raises(InvalidArgument, match="must begin with http"):
                await one.server.nodes.add(other.server.url)

    run(tmp_path, steps)


def test_an_unsecured_cluster_gets_certificates(certificates: Certificates, admin: Admin, tmp_path: Path) -> None:
    """Its nodes start again on their ports, find each other, and correct the topology."""

    async def steps(cluster: Cluster) -> None:
        nodes = await cluster.of(2)
        for node in nodes:
            await node.stop()
            node.settings = admin.settings(certificates.server)
            await node.start()
        await until(lambda: str(nodes[0].state.topology).count("https://") == 2, WAIT_S)

    run(tmp_path, steps)


def test_external_replication(certificates: Certificates, admin: Admin, tmp_path: Path) -> None:
    """The source trusts the destination's authority, and the destination knows the source's certificate."""
    other = make_authority("Other")
    own = issue("source", other, hosts=HOSTS)
    admin.context.load_verify_locations(cadata=other.certificate.der)

    async def steps(cluster: Cluster) -> None:
        source = await cluster.add(**admin.settings(own), certificate_authority_path=certificates.authority_path)
        target = await cluster.add(**admin.settings(certificates.server, own))
        await asyncio.gather(admin.create(source), admin.create(target))
        string = {"Type": "Raven", "Name": "far", "Database": "db", "TopologyDiscoveryUrls": [target.server.url]}
        await admin.ask(source, "PUT", "/databases/db/admin/connection-strings", string, 200)
        task = {"Watcher": {"ConnectionStringName": "far"}}
        await admin.ask(source, "POST", "/databases/db/admin/tasks/external-replication", task, 200)
        await admin.ask(source, "PUT", "/databases/db/docs?id=a", {})
        await admin.finds(target, "a")

    run(tmp_path, steps)


def test_a_node_keeps_its_certificate_until_one_fits(certificates: Certificates, admin: Admin, tmp_path: Path) -> None:
    """The route and the health check say what is wrong, and the health check tells of the expiry."""
    now = datetime.now(UTC)
    old = certificates.client("old", hosts=HOSTS, not_before=now - timedelta(80), not_after=now + timedelta(10))
    unfit = {
        "expired on": certificates.client("node", hosts=HOSTS, not_after=now - timedelta(1)),
        "is for other.example, and not for 127.0.0.1": certificates.client("node", hosts=["other.example"]),
    }

    async def steps(cluster: Cluster) -> None:
        node = await cluster.add(**admin.settings(old))
        path = node.settings["certificate_path"]
        assert "expires on" in problems(node) and health.full(node.server)["certificate"]["days_left"] == 9
        expiry = node.server.metrics.render().partition(b"\npynori_certificate_expiry_timestamp_seconds ")[2]
        assert float(expiry.split()[0]) == old.certificate.not_after.timestamp()
        assert "Unable to load" in (await admin.ask(node, "POST", REPLACE, {"Certificate": "AQID"}, 400))["Message"]
        for words, credential in unfit.items():
            assert words in (await admin.replace(node, credential, 400))["Message"]
            path.write_bytes(credential.pem())
            await until(lambda words=words: words in problems(node), WAIT_S)
        path.write_bytes(certificates.server.pem()[:100])
        await until(lambda: "truncated" in problems(node), WAIT_S)
        await serve([node], old)
        path.write_bytes(certificates.server.pem())
        await retire([node], old)
        assert not problems(node) and not (node.directory / "certificates.json").exists()

    run(tmp_path, steps)
