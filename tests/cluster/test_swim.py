"""SWIM in simulation: who is dead is known, who lives is not taken to be dead, and it costs the same in any cluster."""

from __future__ import annotations

from collections.abc import Callable

import msgspec
import pytest

from pynori import limits
from pynori.cluster.membership import gossip
from pynori.cluster.membership.swim import Swim
from pynori.cluster.membership.swim_types import Liveness, News, SwimKind, SwimMessage
from tests.cluster import swim_checks

PERIOD_MS = 1_000


@pytest.mark.parametrize("check", swim_checks.CHECKS.values(), ids=list(swim_checks.CHECKS))
@pytest.mark.parametrize("seed", range(3))
def test_checks(check: Callable[[int], object], seed: int) -> None:
    """Each check of `swim_checks` holds; its own sentence says what it proves."""
    check(seed)


@pytest.mark.parametrize("seed", range(6))
def test_a_killed_node_is_known_to_all(seed: int) -> None:
    """Of 50 nodes that lose a tenth of their messages one is killed: all others know within ten seconds."""
    assert swim_checks.killed(seed) <= swim_checks.KNOWN_S


def test_an_hour_without_a_false_failure() -> None:
    """In an hour of 50 nodes that lose a tenth of their messages, nobody who lives is taken to have failed."""
    swim_checks.quiet(0, seconds=3_600)


def new_swim(node_id: int) -> Swim:
    return Swim(gossip.options(lambda count: 0, PERIOD_MS), node_id, 0.0)


def exchange(nodes: dict[int, Swim], now_ms: float) -> None:
    while messages := [message for node in nodes.values() for message in node.take_messages()]:
        for message in messages:
            nodes[message.target].step(message, now_ms)


@pytest.mark.parametrize("silent_periods", [0, 10])
def test_a_joining_node_that_knows_no_member_yet_counts_as_alive(silent_periods: int) -> None:
    founder = new_swim(1)
    joiner = new_swim(2)
    founder.set_members([2], 0.0)
    while (now_ms := founder.next_ms) < 20 * PERIOD_MS:
        founder.tick(now_ms)
        if now_ms < silent_periods * PERIOD_MS:
            founder.take_messages()
        exchange({1: founder, 2: joiner}, now_ms)
    assert founder.members[2].state is Liveness.ALIVE
    assert founder.members[2].incarnation == bool(silent_periods)
    assert not joiner.members


def test_a_probe_from_before_a_refutation_raises_no_new_suspicion() -> None:
    node = new_swim(1)
    node.set_members([2], 0.0)
    node.tick(node.next_ms)
    node.step(SwimMessage(SwimKind.PING, 1, 2, 1, 0, (News(2, Liveness.ALIVE, 1, 0),)), 1.0)
    while node.next_ms <= PERIOD_MS:
        node.tick(node.next_ms)
    assert node.members[2].state is Liveness.ALIVE


def test_frames() -> None:
    """A message comes out of its frame as it was; what a later version has added is passed over; others are refused."""
    message = SwimMessage(SwimKind.REQUEST, 5, 2**56 - 1, 7, 9, (News(9, Liveness.SUSPECT, 3, 2),))
    payload = gossip.encode(message)
    assert gossip.decode(payload, 5) == message and len(payload) < 30
    fields = msgspec.msgpack.decode(payload)
    fields[4][0].append("later")
    assert gossip.decode(msgspec.msgpack.encode([*fields, "later"]), 5) == message
    for wrong in ([9, *fields[1:]], fields[:4], [*fields[:4], [[9, 3, 0, 0]]], [*fields[:4], [[9, 1, -1, 0]]], ["x"]):
        with pytest.raises(msgspec.MsgspecError):
            gossip.decode(msgspec.msgpack.encode(wrong), 5)
    many = [[9, 1, 0, 0]] * (limits.CLUSTER_NODES_MAX + 1)
    with pytest.raises(ValueError, match="too many updates"):
        gossip.decode(msgspec.msgpack.encode([*fields[:4], many]), 5)
