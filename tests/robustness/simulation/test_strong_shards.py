"""Runs the simulation of strong shards in strong_shards_world.py."""

import os
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from pynori.server.sharding.read_cuts import ReadCut
from tests.robustness.simulation import strong_scenes
from tests.robustness.simulation.strong_shards_world import run

ROOT = Path(__file__).resolve().parents[3]
ACTS = dict.fromkeys(
    ("audit", "query", "sum", "put transfer", "patch transfer", "cluster transfer", "claim", "register", "note"), 1
)
PLAIN = replace(
    strong_scenes.PLAIN,
    armed=("kill", "power", "partition", "pause", "jump"),
    weights=ACTS | {"reshard": 0.3},
    shard_count=3,
    active_s=8.0,
    acts_per_s=15.0,
    faults_per_s=0.3,
)
# Each plan comes with something that must have happened in its run.
PLANS = {
    "reshardings": (PLAIN, "switch"),
    "one copy": (replace(PLAIN, factor=1, weights=ACTS | {"reshard": 1}, faults_per_s=0.15), "switch"),
    "moves of one copy": (replace(PLAIN, factor=1, weights=ACTS | {"move": 0.3}), "move"),
    "a division": (replace(PLAIN, shard_count=0), "switch"),
    "moves": (replace(PLAIN, machines=4, nodes=4, weights=ACTS | {"move": 0.3}), "move"),
}


@pytest.mark.parametrize("name", PLANS)
def test_the_history_is_strictly_serializable_and_no_lock_is_left(name: str) -> None:
    plan, event = PLANS[name]
    result = run(1, replace(plan, awaited_event=event))
    assert not result.failure
    assert result.counts[event]
    assert result.counts["put transfer committed"]


def test_a_seed_gives_the_same_history() -> None:
    """Runs are equal although queries leave the loop: traced or not, and in a process that orders sets otherwise."""
    script = "from tests.robustness.simulation.test_strong_shards import PLAIN, run; print(run(1, PLAIN).digest)"
    environment = os.environ | {"PYTHONHASHSEED": "1"}
    output = subprocess.check_output([sys.executable, "-c", script], text=True, timeout=300, cwd=ROOT, env=environment)
    assert output.strip() == run(1, PLAIN, is_traced=True).digest


@pytest.mark.parametrize("act", ["query", "sum"])
def test_the_checker_finds_reads_that_are_not_confirmed(act: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def accept(cut: ReadCut, surveys: object, call: str = "") -> bool:
        return True

    monkeypatch.setattr(ReadCut, "_confirm", accept)
    plan = replace(PLAIN, armed=(), weights={act: 1, "patch transfer": 1}, active_s=2.0, acts_per_s=100.0)
    assert ("adds up to" if act == "sum" else "query") in run(1, plan).failure
