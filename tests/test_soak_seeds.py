"""Long runs go on with the seeds that none of them has tried."""

import re
from pathlib import Path

import pytest

from tests import soak_seeds

ROOT = Path(__file__).resolve().parent.parent
WITHOUT_SEEDS = {"faults", "state"}  # they do the same each time


def test_a_run_moves_its_own_line_on(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only its seed changes; old seeds that are repeated do not set it back, and no seed is left out."""
    copy = tmp_path / "seeds.txt"
    copy.write_text("# raft 1 is a comment\nraft 100\nreplication 7\n")
    monkeypatch.setattr(soak_seeds, "PATH", copy)
    soak_seeds.move_on("raft", 100, 150)
    soak_seeds.move_on("raft", 1, 20)
    soak_seeds.move_on("raft", 500, 600)
    assert soak_seeds.first_seed("raft") == 150
    assert copy.read_text() == "# raft 1 is a comment\nraft 150\nreplication 7\n"
    with pytest.raises(ValueError, match="no line for 'rafts'"):
        soak_seeds.first_seed("rafts")


def test_every_kind_of_run_has_its_seed() -> None:
    """The kinds that `ci/soak` offers and the lines of the file are the same."""
    offered = set(re.findall(r"^#   ci/soak ([\w-]+)", (ROOT / "ci" / "soak").read_text(), re.MULTILINE))
    kept = set(re.findall(r"^([\w-]+) \d+$", soak_seeds.PATH.read_text(), re.MULTILINE))
    assert offered == kept | WITHOUT_SEEDS
