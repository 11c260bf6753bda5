"""Runs the simulation of a strong database in strong_world.py, and checks that it is deterministic and able to fail."""

from dataclasses import replace

import pytest

from tests.planting import ask
from tests.robustness.simulation import strong_scenes, world
from tests.robustness.simulation.strong_world import run

PLAIN = replace(
    strong_scenes.PLAIN,
    armed=("kill", "power", "partition", "pause", "jump"),
    weights=dict.fromkeys(
        ("audit", "put transfer", "patch transfer", "cluster transfer", "claim", "register", "note"), 1
    ),
    active_s=8.0,
    acts_per_s=20.0,
    faults_per_s=0.4,
)
SLIPS = dict.fromkeys(("remove instance", "add instance again", "repair everywhere"), 0.1)
# A database with a unique rule cannot become multi-master.
WITHOUT_RULE = {name: weight for name, weight in PLAIN.weights.items() if name != "register"}
# Each plan comes with something that must have happened in its run.
PLANS = {
    "three members": (PLAIN, "cluster transfer committed"),
    "a witness": (replace(PLAIN, factor=2), "registration outdated"),
    "an old copy": (replace(PLAIN, armed=("old copy",)), "fault: set back"),
    "a lost disk": (replace(PLAIN, is_operated=True, mishap="emptied node"), "fault: emptied node"),
    "an operator": (replace(PLAIN, is_operated=True, weights=PLAIN.weights | SLIPS), "operator done"),
    "conversions": (replace(PLAIN, weights=WITHOUT_RULE | {"convert": 0.15}), "conversion"),
}


@pytest.mark.parametrize("name", PLANS)
def test_the_history_is_strictly_serializable_and_the_members_are_equal(name: str) -> None:
    plan, event = PLANS[name]
    result = run(1, replace(plan, awaited_event=event))
    assert not result.failure
    assert result.counts[event]
    assert result.counts["patch transfer committed"]


@pytest.mark.parametrize("scene", strong_scenes.SCENES)
def test_a_scripted_scene_passes(scene) -> None:
    assert not strong_scenes.run(strong_scenes.SCENES.index(scene)).failure


def test_a_sum_leaves_out_the_accounts_that_were_written_in_multi_master_mode() -> None:
    plan = replace(strong_scenes.PLAIN, weights={"convert": 1}, rule="latest")
    assert not world.run(0, plan, kind=strong_scenes.LateTransfers).failure


def test_a_seed_gives_the_same_history_although_writers_have_threads() -> None:
    assert run(2, PLAIN).digest == run(2, PLAIN, is_traced=True).digest


def test_a_missing_read_barrier_is_found() -> None:
    outcome = ask("tests.robustness.simulation.mutants", "--hunt", "a strong read passes no barrier", seconds=600)
    assert outcome is not None and ("cycle" in outcome or "lost write" in outcome)
