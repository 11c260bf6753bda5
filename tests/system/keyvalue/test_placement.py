"""Plans spread replicas over zones and nodes and leaders over nodes, and move no more than that needs."""

import random
from collections import Counter

import pytest

from pynori.cluster.model.keyvalue import moving, shard_key
from pynori.server.keyvalue.placement import next_goal, place, zones_missing

SHARDS = 256


def unlabelled(count: int) -> dict[int, str]:
    return dict.fromkeys(range(1, count + 1), "")


def moved(before: list[list[int]], after: list[list[int]]) -> int:
    return sum(len(set(new) - set(old)) for old, new in zip(before, after, strict=True))


def spread(counts: Counter[int]) -> int:
    return max(counts.values()) - min(counts.values())


def test_a_new_node_gets_its_share_and_nothing_else_moves() -> None:
    plan = place([()] * SHARDS, unlabelled(3), 3)
    for count in (4, 5, 6, 12, 13):
        before, plan = plan, place(plan, unlabelled(count), 3)
        held = Counter(node for replicas in plan for node in replicas)
        new = held.keys() - {node for replicas in before for node in replicas}
        assert spread(held) <= 1 and spread(Counter(replicas[0] for replicas in plan)) <= 2
        assert moved(before, plan) == sum(held[node] for node in new)


def test_a_shard_is_moving_while_a_holder_is_not_a_replica_yet() -> None:
    table = {shard_key(0): {"replicas": [1], "holders": [1]}, shard_key(1): {"replicas": [1], "holders": [1, 2]}}
    assert moving(table, [0, 1]) == [1]


def test_only_the_replicas_of_a_node_that_leaves_move() -> None:
    before = place([()] * SHARDS, unlabelled(6), 3)
    after = place(before, unlabelled(5), 3)
    assert moved(before, after) == sum(6 in replicas for replicas in before)
    assert spread(Counter(node for replicas in after for node in replicas)) <= 1


def test_the_shards_of_one_node_have_their_other_replicas_everywhere() -> None:
    plan = place([()] * SHARDS, unlabelled(9), 3)
    assert {node for replicas in plan if 1 in replicas for node in replicas} == set(range(1, 10))


@pytest.mark.parametrize("seed", range(12))
def test_zones_are_spread_as_evenly_as_their_nodes_allow(seed: int) -> None:
    """Through random changes of nodes and labels; a plan that is made again from itself stays."""
    chance, plan = random.Random(seed), [[] for _ in range(32)]
    factor = chance.choice((1, 2, 3, 5))
    for _ in range(6):
        zones = {node: chance.choice(("a", "b", "c", "")) for node in chance.sample(range(1, 12), chance.randint(1, 9))}
        plan = place(plan, zones, factor)
        sizes = Counter(zone or node for node, zone in zones.items())
        for replicas in plan:
            crowds = Counter(zones[node] or node for node in replicas)
            assert len(set(replicas)) == len(replicas) == min(factor, len(zones))
            assert all(crowds[zone] >= max(crowds.values()) - 1 for zone in sizes if crowds[zone] < sizes[zone])
            assert (len(crowds) < len(replicas)) == bool(zones_missing(zones, factor))
        assert place(plan, zones, factor) == plan


@pytest.mark.parametrize(
    ("replicas", "planned", "down", "goal"),
    [
        ([1, 2, 3], [3, 2, 1], set(), None),
        ([1], [1, 2, 3], set(), [1, 2]),
        ([1, 2, 3], [1, 4, 5], set(), [1, 3, 4]),
        ([1, 2, 3], [1, 4, 5], {3}, [1, 2, 4]),  # the dead replica goes first
        ([1, 2, 3], [1, 2, 4], {4}, None),  # a live one does not go before its successor can come
        ([1, 2, 3], [1, 2], set(), [1, 2]),
        ([1, 2, 3], [1, 2], {2}, None),  # the rest would have no majority
    ],
)
def test_a_step_exchanges_one_replica(replicas: list[int], planned: list[int], down: set[int], goal: list[int]) -> None:
    assert next_goal(replicas, planned, frozenset(down)) == goal
