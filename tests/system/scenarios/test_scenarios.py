"""Runs the four shortest scenarios on real servers. `ci/scenarios` runs all of them."""

from __future__ import annotations

import pytest

from tests.system.scenarios.catalog import run_scenario


@pytest.mark.parametrize(
    "name",
    [
        pytest.param("two-nodes", marks=pytest.mark.serial),  # allows one second for replication
        pytest.param("key-value-node", marks=pytest.mark.serial),  # allows three seconds for a start
        "manual-resolution",
        "backup-checklist",
    ],
)
def test_every_observation_is_as_expected(name: str) -> None:
    scenario = run_scenario(name, quiet=True)
    assert not scenario.failures, "\n".join(scenario.failures)
    assert scenario.observations > 15
