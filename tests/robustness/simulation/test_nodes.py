"""Runs a few seeds of the cluster simulation in world.py, and checks that it is deterministic and able to fail."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.robustness.simulation.world import run
from tests.samples import sampled

ROOT = Path(__file__).resolve().parents[3]
PARTS = 8
SEEDS_PER_PART = 12


@pytest.mark.parametrize("part", sampled(range(PARTS), in_suite=1))
def test_histories_are_right(part: int) -> None:
    """Under faults of all kinds everything holds that clients were told; after them every node is in order again."""
    acts = 0
    for seed in range(part * SEEDS_PER_PART, (part + 1) * SEEDS_PER_PART):
        result = run(seed)
        assert not result.failure, f"seed {seed}: {result.failure}"
        acts += result.counts["write"] + result.counts["write value"] + result.counts["transact"]
    # A history in which nothing happens proves nothing.
    assert acts > 20 * SEEDS_PER_PART


@pytest.mark.parametrize("seed", sampled((5004, 3, 11), in_suite=1))  # in 5004, a node stops with many open connections
def test_a_seed_gives_the_same_history(seed: int) -> None:
    """Runs of a seed are equal event for event: traced or not, and in a process that orders its sets otherwise."""
    first, second = run(seed), run(seed, is_traced=True)
    assert first.digest == second.digest and len(second.lines) > 500
    script = f"from tests.robustness.simulation.world import run; print(run({seed}).digest)"
    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, timeout=120, cwd=ROOT, check=True,
        env={**os.environ, "PYTHONHASHSEED": "12345"},
    )  # fmt: skip
    assert done.stdout.strip() == first.digest


def test_a_planted_bug_is_found() -> None:
    """The simulation can fail: it notices a state that is told before it is durable."""
    bug = "entries are published before they are durable"
    done = subprocess.run(
        [sys.executable, "-m", "tests.robustness.simulation.mutants", "--seeds", "20", bug],
        capture_output=True, text=True, timeout=300, cwd=ROOT, check=False,
    )  # fmt: skip
    assert done.returncode == 0 and "| - |" not in done.stdout, done.stdout
