"""A server that is not a member acknowledges nothing at an address that a running cluster counts as its member's."""

import os
import signal
import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import pynori
import pynori.kv
from pynori.cluster.recovery.claims import CLAIMED as CLAIM_TEXT
from pynori.cluster.recovery.high_water import HighWater
from pynori.cluster.recovery.member_marks import MemberMark, MemberMarks
from pynori.errors import PynoriError
from tests.ports import free_port
from tests.servers import RestartableServer
from tests.sharding.databases import Endpoint, Refused
from tests.strong.test_disasters import run_command
from tests.strong.test_returning_nodes import CLAIMED, create, read, write, write_key
from tests.waiting import wait_until

type Start = Callable[..., RestartableServer]
RESUME = "/admin/cluster/resume-voting"


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """Yield a function that starts a server on a new directory. All of them are killed after the test."""
    servers: list[RestartableServer] = []

    def start_server(*options: str, url: str = "") -> RestartableServer:
        server = RestartableServer(tmp_path / str(len(servers)), *options)
        server.url = url or server.url
        servers.append(server.start())
        return server

    yield start_server
    for server in servers:
        server.kill()


def start_cluster(start: Start, count: int, *options: str) -> list[RestartableServer]:
    nodes = [start(*options) for _ in range(count)]
    for node in nodes[1:]:
        nodes[0].ask("PUT", f"/admin/cluster/node?url={node.url}")
    wait_until(lambda: all(len(node.ask("GET", "/cluster/topology")["Topology"]["Members"]) == count for node in nodes))
    return nodes


@contextmanager
def suspended(*nodes: RestartableServer) -> Iterator[None]:
    """Keep nodes from calling, so that a test does not race with their first call."""
    for node in nodes:
        node.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        for node in nodes:
            node.process.send_signal(signal.SIGCONT)


def health(node: RestartableServer) -> bytes:
    return Endpoint(node.url).send("GET", "/health").body


def leave_mark(url: str, peer_url: str) -> None:
    """Leave the mark of a stopped member on another directory, whose peer has no mark on this machine."""
    marks = MemberMarks(Path("/elsewhere"))
    node_id = int.from_bytes(os.urandom(7))
    assert marks.hold(MemberMark(node_id, url, marks.own_folder, {node_id + 1: peer_url}))
    marks.release()


def test_a_member_on_a_new_directory_acknowledges_nothing_and_can_be_replaced(start: Start) -> None:
    first, second, lost = start_cluster(start, 3)
    assert create(first, "Shop").status == write(first, "Shop").status == 201
    lost.kill()
    with suspended(first, second):
        empty = start("--rpc-addr", "127.0.0.1:0", url=lost.url)
        with pytest.raises(PynoriError, match=CLAIMED.decode()), pynori.open(f"{empty.url}/Shop", timeout=2) as db:
            db.put("things/2", {})
        assert CLAIMED in write_key(empty).body
        with pytest.raises(Refused, match="calls this node as its member"):
            Endpoint(empty.url).ask("POST", RESUME)
        with pytest.raises(Refused, match=CLAIMED.decode()):
            Endpoint(empty.url).ask("PUT", "/admin/cluster/node", url=first.url)
    wait_until(lambda: first.ask("GET", "/cluster/topology")["Leader"] in ("A", "B"))
    run_command("cluster", "replace", "C", empty.url, "--url", first.url)
    wait_until(lambda: read(empty, "Shop", "things/1").status == 200)


@pytest.mark.parametrize(("host", "options"), [("localhost", ()), ("127.0.0.1", ("--run-in-memory",))])
def test_another_spelling_or_memory_does_not_hide_a_member(start: Start, host: str, options: tuple[str, ...]) -> None:
    peer, lost = start_cluster(start, 2, *options)
    lost.kill()
    with suspended(peer):
        assert CLAIMED in create(start(*options, url=lost.url.replace("127.0.0.1", host)), "Shop").body


def test_seed_nodes_on_new_directories_form_no_second_cluster_until_the_first_has_stopped(start: Start) -> None:
    *lost, survivor = start_cluster(start, 3)
    for node in lost:
        node.kill()
    seeds = ",".join(node.url for node in lost)
    with suspended(survivor):
        empty = [start("--seed-nodes", seeds, url=node.url) for node in lost]
        for node in empty:
            wait_until(lambda node=node: f"seed nodes: {CLAIM_TEXT}".encode() in health(node))
        assert all(create(node, "Shop").status >= 400 for node in empty)
        survivor.kill()
    wait_until(lambda: all(len(node.ask("GET", "/cluster/topology")["Topology"]["Members"]) == 2 for node in empty))
    wait_until(lambda: create(empty[0], "Shop").status == 201)


def test_a_claimed_seed_node_adds_no_node(start: Start) -> None:
    peer, lost = start_cluster(start, 2)
    lost.kill()
    with suspended(peer):
        empty = start(url=lost.url)
        seeker = start("--seed-nodes", empty.url)
        wait_until(lambda: CLAIMED in health(seeker))
        assert CLAIMED in create(empty, "Shop").body


def test_a_claimed_server_joins_no_other_cluster(start: Start) -> None:
    peer, lost = start_cluster(start, 2)
    lost.kill()
    other = start()
    with suspended(peer):
        empty = start(url=lost.url)
        with pytest.raises(Refused, match=CLAIMED.decode()):
            Endpoint(other.url).ask("PUT", "/admin/cluster/node", url=empty.url)
        assert CLAIMED in create(empty, "Shop").body

    claim_file = empty.directory / "Shards" / "claimed"
    wait_until(lambda: claim_file.exists() and claim_file.read_bytes())
    peer.kill()
    empty.kill()
    empty.start()
    with pytest.raises(Refused, match=CLAIMED.decode()):  # A call outlasts both processes.
        Endpoint(other.url).ask("PUT", "/admin/cluster/node", url=empty.url)
    assert empty.ask("POST", RESUME)["WasAbstaining"]
    other.ask("PUT", f"/admin/cluster/node?url={empty.url}")


def test_a_server_at_the_grpc_address_of_a_member_acknowledges_no_keys(start: Start) -> None:
    rpc_address = f"127.0.0.1:{free_port()}"
    peer = start("--rpc-addr", "127.0.0.1:0")
    lost = start("--rpc-addr", rpc_address, "--seed-nodes", peer.url)

    def is_marked_by_peer() -> bool:
        marks = [mark for mark, is_running in MemberMarks(None).read() if is_running and mark.url == peer.url]
        return any(f"http://{rpc_address}" in mark.rpc_urls.values() for mark in marks)

    wait_until(is_marked_by_peer)
    lost.kill()
    empty = start("--rpc-addr", rpc_address)
    assert CLAIMED in write_key(empty).body
    with pytest.raises(PynoriError), pynori.kv.connect(rpc_address, timeout=1) as keys:
        keys.put("lock", "owner")


def test_a_new_server_is_served_at_once_after_a_cluster_and_keeps_its_writes_if_that_returns(start: Start) -> None:
    peer, lost = start_cluster(start, 2)
    peer.kill()
    lost.kill()
    neighbour = start(url=peer.url)
    single = start(url=lost.url)
    assert create(single, "Shop").status == write(single, "Shop").status == 201

    single.kill()
    neighbour.kill()
    peer.start()
    with suspended(peer):
        single.start()
        assert CLAIMED in write(single, "Shop", "things/2").body, "Having data is no excuse."
        peer.kill()
    assert single.ask("POST", RESUME)["WasAbstaining"]
    assert read(single, "Shop", "things/1").status == 200


def test_the_address_of_a_removed_node_is_free_while_its_cluster_runs(start: Start) -> None:
    first, removed = start_cluster(start, 2)
    run_command("cluster", "remove", "B", "--yes", "--url", first.url)
    removed.kill()
    assert create(start(url=removed.url), "Shop").status == 201


def test_a_removed_node_that_still_runs_claims_no_address(start: Start) -> None:
    first, removed = start_cluster(start, 2)
    run_command("cluster", "remove", "B", "--yes", "--url", first.url)
    wait_until(lambda: removed.ask("GET", "/cluster/topology")["CurrentState"] == "Passive")
    first.kill()
    assert create(start(url=first.url), "Shop").status == 201


def test_a_peer_without_a_mark_counts_while_something_listens_at_its_port_and_is_not_called(start: Start) -> None:
    url = f"http://127.0.0.1:{free_port()}"
    with socket.create_server(("127.0.0.1", 0)) as listener:
        leave_mark(url, f"http://127.0.0.1:{listener.getsockname()[1]}")
        server = start(url=url)
        assert CLAIMED in create(server, "Shop").body
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()
        server.kill()
    assert create(server.start(), "Shop").status == 201


def test_a_member_outside_loopback_is_known_by_its_address_alone_until_an_operator_dismisses_it(start: Start) -> None:
    public_url = f"http://db1.example:{free_port()}"
    leave_mark(public_url, "http://db2.example:8080")
    local_url = f"http://127.0.0.1:{free_port()}"
    server = start("--public-url", public_url, url=local_url)
    server.url = local_url  # It announces the public one.
    assert CLAIMED in create(server, "Shop").body
    assert server.ask("POST", RESUME)["WasAbstaining"]
    server.kill()
    server.start().url = local_url
    assert create(server, "Shop").status == 201


def test_the_mark_of_an_earlier_release_still_claims_an_emptied_member(start: Start, tmp_path: Path) -> None:
    url = f"http://127.0.0.1:{free_port()}"
    HighWater(tmp_path / "0" / "Shards", f"member at {url}").note(7)
    server = start(url=url)
    assert CLAIMED in create(server, "Shop").body
    assert server.ask("POST", RESUME)["WasAbstaining"]
    server.kill()
    assert create(server.start(), "Shop").status == 201
