"""Four short walkthroughs on real servers; `ci/walk` runs all."""

from __future__ import annotations

import pytest

from tests.walk.__main__ import perform


@pytest.mark.parametrize("name", ["W2", "W10", "W16", "W18"])
def test_it_goes_as_it_is_told(name: str) -> None:
    """One of two nodes is lost; a conflict is resolved by hand; keys are served; backups are checked."""
    stage = perform(name, quiet=True)
    assert stage.observations > 15 and not stage.failures, "\n".join(stage.failures)
