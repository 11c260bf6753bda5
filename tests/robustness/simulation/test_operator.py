"""No slip of an operator loses an acknowledged write or the majority, also beside faults."""

import subprocess
import sys

import pytest

from tests.robustness.simulation.test_nodes import ROOT
from tests.robustness.simulation.world import OPERATED_FROM, run

SEEDS_PER_PART = 5


@pytest.mark.parametrize("part", range(2))
def test_administrative_commands_lose_nothing(part: int) -> None:
    """Random commands are done or refused, and every write is there unless an override has named its node."""
    done = 0
    for number in range(part * SEEDS_PER_PART, (part + 1) * SEEDS_PER_PART):
        result = run(OPERATED_FROM + number)
        assert not result.failure, f"seed {result.seed}: {result.failure}"
        done += result.counts["operator done"]
    assert done > 3 * SEEDS_PER_PART


def test_a_removal_without_a_hand_over_is_found() -> None:
    """The operator's runs can fail."""
    command = [
        sys.executable,
        "-m",
        "tests.robustness.simulation.mutants",
        "--seeds",
        "30",
        "an instance goes without a hand-over",
    ]
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, cwd=ROOT, check=False)
    assert done.returncode == 0 and "| - |" not in done.stdout, done.stdout
