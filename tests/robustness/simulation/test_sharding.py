"""Runs the simulation of a sharded database in sharded_world.py, and checks that it is able to fail."""

import random
from dataclasses import replace
from unittest import mock

from pynori.sharding.strong.participant import Participant
from tests.robustness.simulation.plan import Plan
from tests.robustness.simulation.sharded_world import run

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


def test_no_request_fails_during_reshardings() -> None:
    result = run(1, CALM, is_traced=True)
    assert not result.failure
    assert not [line for line in result.lines if "warning replication" in line]
    assert result.counts["switch"] >= 2 and result.counts["patch transfer"] > 20


def test_transfers_are_whole_after_crashes_and_partitions() -> None:
    result = run(2, replace(CALM, shard_count=3, armed=("kill", "power", "partition")))
    assert not result.failure
    assert any(name.startswith("fault") for name in result.counts) and result.counts["patch transfer"] > 5


def test_the_only_copy_of_a_shard_takes_no_writes_beside_its_successors() -> None:
    """The source of a conversion is cut off at the switch."""
    result = run(3, replace(CALM, armed=("jump",), isolates=True))
    assert not result.failure
    assert result.counts["fault: isolation"] and result.counts["switch"]


def test_the_only_copy_of_a_shard_takes_writes_on_one_node_while_it_moves() -> None:
    """The node that a shard leaves is cut off before it hears of that."""
    moving = replace(CALM, shard_count=2, imbalance="nodes", weights={"patch transfer": 1.0}, active_s=7.0)
    result = run(4, replace(moving, armed=("jump",), isolates=True))
    assert not result.failure
    assert result.counts["fault: isolation"] and result.counts["move"]


def test_a_batch_that_is_half_applied_is_found() -> None:
    transfers = replace(CALM, shard_count=3, weights={"patch transfer": 1.0}, active_s=1.0)

    async def drop_part(participant: Participant, id: bytes, timestamp: int, is_late: bool) -> None:
        await participant.drop(id)

    with mock.patch.object(Participant, "apply", drop_part):
        assert run(1, transfers).failure
