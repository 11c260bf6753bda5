"""A handful of power cuts on a real ext4; `ci/powercut` makes hundreds."""

from pathlib import Path

import pytest

from tests.robustness.faults import powercut
from tests.robustness.faults.tools import missing, volume


@pytest.mark.parametrize(
    ("options", "stores"),
    [("", False), ("data=writeback,commit=1000", False), ("data=writeback,commit=1000", True)],
    ids=["ordered", "writeback", "stores"],
)
def test_power_cuts_lose_nothing_acknowledged(tmp_path: Path, options: str, stores: bool) -> None:
    """What was acknowledged before the cut is there after it, whole; a plain file that was not synced is gone."""
    with volume(tmp_path, powercut.VOLUME_MB, options) as ext4:
        try:
            lost = powercut.cut_without_sync(ext4)
        except OSError as error:
            missing(f"shutting an ext4 down: {error}")
        assert lost, "a cut loses nothing that was not synced: the instrument is blind"
        assert powercut.run(ext4, 6, seed=7, stores=stores) > 0
