"""Tests how gossip between real nodes affects the supervision of database groups.

A node that only the leader cannot reach keeps its role for longer, while a dead node is "set aside", which means
moved to rehabilitation.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from pynori import limits
from pynori.cluster.consensus import channels
from pynori.cluster.consensus.transport import _GOSSIP, Transport
from pynori.cluster.membership import gossip
from pynori.cluster.membership.swim_types import Liveness, SwimKind, SwimMessage
from pynori.cluster.model.database_topology import Topology
from pynori.runtime.net.channel import Channel, ChannelClosed
from tests.cluster import cluster_of_nodes
from tests.cluster.cluster_of_nodes import Cluster, Node, run
from tests.robustness.faults.tools import missing
from tests.system.scenarios.network import Network, why_not
from tests.system.scenarios.scenario import Scenario
from tests.waiting import until

PERIODS = {
    "rotate_after_seconds": 2, "rehab_after_seconds": 2, "replace_after_seconds": 5, "probe_period_ms": 100,
}  # fmt: skip


class Links:
    """The links between nodes of one process, which can be cut: channels end, and no new ones come about."""

    def __init__(self) -> None:
        self.cuts: set[tuple[int, str]] = set()  # raft id of the caller, address
        self.tries: list[tuple[float, str]] = []  # when somebody wanted to open a channel, and to whom

    async def connect(self, url: str, operation: str, hello: dict[str, Any], *rest: Any) -> Channel:
        self.tries.append((time.monotonic(), url))
        if (hello["id"], url) in self.cuts:
            raise ChannelClosed("cut")
        return await CONNECT(url, operation, hello, *rest)

    def cut(self, one: Node, other: Node) -> None:
        for node, peer in ((one, other), (other, one)):
            self.cuts.add((node.state.driver.node_id, peer.server.url))
            channel = node.state.driver.transport.channel(peer.state.driver.node_id)
            if channel is not None:
                channel.close("cut")

    def heal(self) -> None:
        self.cuts.clear()


CONNECT = channels.connect


@pytest.fixture(autouse=True)
def links(monkeypatch: pytest.MonkeyPatch) -> Iterator[Links]:
    """Reports come often, and no documents travel."""
    monkeypatch.setattr(limits, "REPORT_MS", 50)
    monkeypatch.setattr(limits, "REPORT_FRESH_MS", 1_000)
    monkeypatch.setattr(Topology, "destinations", lambda topology, tag: [])
    cuttable_links = Links()
    monkeypatch.setattr(channels, "connect", cuttable_links.connect)
    yield cuttable_links


def shape(node: Node) -> str:
    """Return the tags of the database's nodes as "Members/Promotables/Rehabs", such as "BD//C"."""
    topology = node.topology()
    return "/".join("".join(topology[field]) for field in ("Members", "Promotables", "Rehabs"))


async def group_of(cluster: Cluster, count: int, members: str) -> list[Node]:
    """Start `count` nodes, and create the database `db` on those whose tags are the letters of `members`."""
    nodes = await cluster.of(count)
    record = {"DatabaseName": "db", "Topology": {"Members": list(members)}}
    await nodes[0].server.databases.create(record, 1)
    await until(lambda: nodes[0].state.files.unmade_on("db") == [])
    return nodes


def seen(node: Node, tag: str) -> dict[str, Any]:
    """Return what a node reports about the status of the node with this tag."""
    status: dict[str, Any] = node.state.shapes.cluster_topology(node.server.url)["Status"][tag]
    return status


def test_a_cut_between_leader_and_one_node_sets_nobody_aside(tmp_path: Path, links: Links) -> None:
    """The leader hears nothing of the preferred node for longer than both periods, others do: all stays as it is.

    It is left alone for the replacement period and no longer; then it is set aside, and taken back after the heal.
    """

    async def steps(cluster: Cluster) -> None:
        nodes = await group_of(cluster, 4, "CBD")
        leader, victim = nodes[0], nodes[2]
        assert leader.state.driver.is_leader
        links.cut(leader, victim)
        await asyncio.sleep(4)
        assert [shape(node) for node in (leader, nodes[1])] == ["CBD//"] * 2 and leader.state.decisions.last() == []
        told = leader.server.supervision.health()["C"]
        assert told["Status"] == "NotSeen" and told["SilentForMs"] > 3_000 and "reach" in told["OthersSay"]
        status = seen(leader, "C")
        assert not status["Connected"] and status["Gossip"]["State"] == "Alive"
        assert status["Gossip"]["ReachedBy"] and seen(nodes[1], "C")["Connected"]
        await until(lambda: shape(leader) == "BD//C")
        reason = leader.topology()["DemotionReasons"]["C"]
        assert reason.startswith("its node has not responded for 5.") and reason.endswith(("reaches it", "reach it"))
        links.heal()
        await until(lambda: shape(leader) == "BDC//")

    # A helper has 0.3 periods to reach the node, and its word counts for four. Both must outlast a pause of the loop.
    run(tmp_path, steps, **PERIODS | {"probe_period_ms": 500})


def test_a_witness_counts_only_while_it_is_reached_and_for_the_present_outage(tmp_path: Path) -> None:
    """Otherwise `pynori cluster status` would count a dead node as live. The test speaks for the witness."""

    async def steps(cluster: Cluster) -> None:
        a, b, c = await cluster.of(3)
        own_id, witness_id, subject_id = (node.state.driver.node_id for node in (a, b, c))
        testimony = gossip.encode(SwimMessage(SwimKind.ACK, own_id, witness_id, 0, subject_id))

        def witnesses() -> list[str]:
            return list(seen(a, "C")["Gossip"]["ReachedBy"])

        await until(lambda: not a.state.away())
        a.state.driver.transport.on_gossip(testimony)
        assert witnesses() == ["B"]
        await asyncio.sleep(0.01)  # the loop's clock counts whole milliseconds
        await cluster.stop(c)
        await until(lambda: seen(a, "C")["SilentForMs"])
        assert witnesses() == []
        await until(lambda: seen(a, "C")["SilentForMs"] > 10)
        a.state.driver.transport.on_gossip(testimony)
        assert witnesses() == ["B"]
        await cluster.stop(b)
        await until(lambda: a.state.away() == ["B", "C"])
        assert witnesses() == []

    run(tmp_path, steps, probe_period_ms=60_000)


@pytest.mark.serial
def test_a_dead_node_is_set_aside_as_before(tmp_path: Path) -> None:
    """A node that nobody reaches is rotated and set aside when its periods are over, and all know that it failed."""

    async def steps(cluster: Cluster) -> None:
        nodes = await group_of(cluster, 4, "CBD")
        await nodes[2].stop()
        begun = time.monotonic()
        await until(lambda: shape(nodes[0]) == "BD//C")
        assert time.monotonic() - begun < 2 + 1.5
        reason = nodes[0].topology()["DemotionReasons"]["C"]
        assert reason.endswith("cannot reach it either")
        others = (nodes[0], nodes[1], nodes[3])
        await until(lambda: all(seen(node, "C")["Gossip"]["State"] == "Failed" for node in others))
        assert 'pynori_swim_nodes{state="failed"} 1.0' in nodes[0].server.metrics.render().decode()
        await nodes[2].start()
        await until(lambda: all(seen(node, "C")["Gossip"]["State"] == "Alive" for node in others))
        await until(lambda: shape(nodes[0]) == "BDC//")

    run(tmp_path, steps, **PERIODS)


def test_who_is_back_is_connected_to_at_once(tmp_path: Path, links: Links, monkeypatch: pytest.MonkeyPatch) -> None:
    """The pause between two tries is long, but a node that is heard of is connected to before it ends."""
    monkeypatch.setattr(limits, "PEER_RETRY_MS_MIN", 30_000)
    monkeypatch.setattr(limits, "PEER_RETRY_MS_MAX", 60_000)

    async def steps(cluster: Cluster) -> None:
        nodes = await cluster.of(3)
        await nodes[2].stop()
        await until(lambda: all(seen(node, "C")["Gossip"]["State"] == "Failed" for node in nodes[:2]))
        assert not seen(nodes[0], "C")["Connected"]
        begun = time.monotonic()
        await nodes[2].start()
        await until(lambda: seen(nodes[0], "C")["Connected"] and seen(nodes[1], "C")["Connected"])
        assert time.monotonic() - begun < 10

    run(tmp_path, steps, **PERIODS)


def test_a_node_that_starts_slowly_accuses_nobody(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It probes only once it listens, however long its databases take to open."""
    listen = cluster_of_nodes.listen

    async def listen_late(server: Any, address: Any) -> Any:
        await asyncio.sleep(5 * PERIODS["probe_period_ms"] / 1_000)
        assert server.state.gossip.sent == 0 and server.state.gossip.sights()["A"].state is Liveness.ALIVE
        return await listen(server, address)

    async def steps(cluster: Cluster) -> None:
        _, second = await cluster.of(2)
        await second.stop()
        monkeypatch.setattr(cluster_of_nodes, "listen", listen_late)
        await second.start()
        await until(lambda: second.state.gossip.counts.answered)

    run(tmp_path, steps, **PERIODS)


def test_a_node_alone_is_silent(tmp_path: Path) -> None:
    """A cluster of one sends nothing and sets no timer; removed nodes are forgotten, and a tag that returns is new."""

    async def steps(cluster: Cluster) -> None:
        nodes = await cluster.of(2)
        await until(lambda: nodes[0].state.gossip.sights()["B"].round_trip_ms is not None)
        assert nodes[0].state.gossip.sights()["B"].state is Liveness.ALIVE
        await nodes[0].server.nodes.remove("B")
        await until(lambda: nodes[1].state.is_passive)
        before = [node.state.gossip.sent for node in nodes]
        await asyncio.sleep(0.5)
        assert [node.state.gossip.sent for node in nodes] == before
        assert nodes[0].state.gossip.sights() == {} == nodes[1].state.gossip.sights()
        await nodes[0].server.nodes.add(nodes[1].server.url)
        await until(lambda: nodes[0].state.gossip.sights()["B"].round_trip_ms is not None)

    run(tmp_path, steps, **PERIODS)


def test_processes_in_a_network_with_a_cut() -> None:
    """Server processes, packets dropped between the leader and one node, past its periods: the node stays."""
    if reason := why_not():
        missing(f"a network of namespaces: {reason}")
    network = Network(3)
    try:
        scenario = Scenario("gossip", quiet=True, network=network)
        try:
            _walk(scenario, network)
        finally:
            scenario.end()
    finally:
        network.close()
    assert not scenario.failures


def _walk(scenario: Scenario, network: Network) -> None:
    """Cut the leader off from node C for longer than the grace periods, and expect C to keep its place in the group."""
    scenario.start(1, 2, 3)
    scenario.create(1, "First")
    scenario.join(1, 2, 3)
    scenario.create(1, "Spade", 2, ["C", "B"])
    scenario.wait("C answers probes", lambda: scenario.cluster(1)["Status"]["C"]["Gossip"]["RoundTripMs"] is not None)
    scenario.expect("A leads", "A", scenario.cluster(1)["Leader"])
    network.deafen(1, 3)
    network.deafen(3, 1)
    time.sleep(7)
    health = scenario.ask(1, "GET", "/admin/cluster/maintenance-stats")["C"]
    scenario.expect("the leader does not hear of C", True, health["SilentForMs"] > 5_500)
    scenario.expect("B does", "B reaches it", health["OthersSay"])
    there = {"Member": ["C", "B"], "Rehab": [], "Promotable": []}
    scenario.expect("C stays where it was", [there] * 2, [scenario.group(node, "Spade") for node in (1, 2)])
    network.heal()
    scenario.wait("the leader hears of C again",
               lambda: scenario.ask(1, "GET", "/admin/cluster/maintenance-stats")["C"]["Status"] == "OK")  # fmt: skip
    scenario.expect(
        "C was never moved",
        (there, []),
        (scenario.group(1, "Spade"), scenario.ask(1, "GET", "/admin/cluster/observer/decisions")["ObserverLog"]),
    )


def test_a_joining_node_responds_to_probes_before_it_has_the_topology(tmp_path, monkeypatch):
    async def steps(cluster):
        founder = await cluster.add()
        joiner = await cluster.add()
        take = Transport._take
        is_deaf = True

        def take_only_gossip(transport, kind, payload):
            if not is_deaf or transport is founder.state.driver.transport or kind == _GOSSIP:
                take(transport, kind, payload)

        monkeypatch.setattr(Transport, "_take", take_only_gossip)
        adding = asyncio.create_task(founder.server.nodes.add(joiner.server.url))
        await until(lambda: any(sight.answered_ms for sight in founder.state.gossip.sights().values()))
        assert not joiner.state.gossip.sights()
        is_deaf = False
        await adding

    run(tmp_path, steps, probe_period_ms=100)
