"""Four short walkthroughs on real servers; `ci/walk` runs all."""

from __future__ import annotations

import pytest

from tests.walk.__main__ import perform

# W2 allows a second for replication, and W16 three for a start.
TIMED = [pytest.param(name, marks=pytest.mark.serial) for name in ("W2", "W16")]


@pytest.mark.parametrize("name", [*TIMED, "W10", "W18"])
def test_it_goes_as_it_is_told(name: str) -> None:
    """One of two nodes is lost; a conflict is resolved by hand; keys are served; backups are checked."""
    stage = perform(name, quiet=True)
    assert stage.observations > 15 and not stage.failures, "\n".join(stage.failures)
