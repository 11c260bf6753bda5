"""Runs the simulation of a sharded database in sharded_world.py, and checks that it is able to fail."""

import random
from dataclasses import replace
from unittest import mock

import pytest
from pynori_core.documents import Batch

from pynori.sharding.eventual.commit import Coordinator
from pynori.sharding.eventual.intents import Intents
from tests.robustness.simulation.plan import Plan
from tests.robustness.simulation.sharded_world import run

SEEDS_MAX = 40  # within which a planted bug must be found
CALM = replace(
    Plan.draw_sharded(random.Random(0)),
    machines=3,
    nodes=3,
    factor=1,
    rule="none",
    armed=(),
    weights={"patch transfer": 4.0, "put transfer": 3.0, "cluster transfer": 1.0, "reshard": 1.0},
    active_s=5.0,
    acts_per_s=5.0,
    shard_count=0,
    imbalance="",
    isolates=False,
)
LOSING = replace(
    CALM,
    factor=2,
    rule="latest",
    shard_count=3,
    weights={"patch transfer": 4.0, "put transfer": 3.0},
    active_s=3.0,
    loses_node=True,
)


def test_no_request_fails_during_reshardings() -> None:
    result = run(1, CALM, is_traced=True)
    assert not result.failure
    assert not [line for line in result.lines if "warning replication" in line]
    assert result.counts["switch"] >= 2 and result.counts["patch transfer"] > 20


@pytest.mark.parametrize(("factor", "rule"), ((1, "none"), (2, "latest")))
def test_transfers_are_whole_after_crashes_and_partitions(factor: int, rule: str) -> None:
    result = run(2, replace(CALM, factor=factor, rule=rule, shard_count=3, armed=("kill", "power", "partition")))
    assert not result.failure
    assert any(name.startswith("fault") for name in result.counts) and result.counts["patch transfer"] > 5


def test_the_only_copy_of_a_shard_takes_no_writes_beside_its_successors() -> None:
    """The source of a conversion is cut off at the switch, for longer than a fence of several copies lasts."""
    result = run(3, replace(CALM, armed=("jump",), isolates=True))
    assert not result.failure
    assert result.counts["fault: isolation"] and result.counts["switch"]


def test_the_only_copy_of_a_shard_takes_writes_on_one_node_while_it_moves() -> None:
    """The node that a shard leaves is cut off before it hears of that."""
    moving = replace(CALM, shard_count=2, imbalance="nodes", weights={"patch transfer": 1.0}, active_s=7.0)
    result = run(4, replace(moving, armed=("jump",), isolates=True))
    assert not result.failure
    assert result.counts["fault: isolation"] and result.counts["move"]


@pytest.mark.parametrize("seed", range(4))
def test_transfers_are_whole_after_a_node_is_lost_for_good(seed: int) -> None:
    result = run(seed, LOSING)
    assert not result.failure
    assert result.counts["lost node"] and result.counts["patch transfer"] > 5


def is_found(plan: Plan) -> bool:
    return any("only one of its records" in run(seed, plan).failure for seed in range(SEEDS_MAX))


def test_a_batch_that_is_half_applied_for_lack_of_a_standby_is_found() -> None:
    with mock.patch.object(Coordinator, "_copy_parts", mock.AsyncMock()):
        assert is_found(LOSING)


def test_a_batch_that_is_half_applied_for_lack_of_a_stored_intent_is_found() -> None:
    crashing = replace(LOSING, factor=1, rule="none", loses_node=False, armed=("kill",), faults_per_s=1.0)
    with mock.patch.object(Intents, "_note_batch", mock.AsyncMock(side_effect=lambda intent: Batch())):
        assert is_found(crashing)


def test_writes_that_wait_do_not_hold_up_the_instance_that_a_shard_leaves() -> None:
    """In this history it closes while one write waits for its successor, and later while one waits for a lock."""
    result = run(1159)
    assert not result.failure
    assert not result.plan.armed and result.counts["move"]
