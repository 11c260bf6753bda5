"""Crash images of the engine: sequences in full, random histories, lives after crashes, crashes inside recovery.

A finding names the image; `python -m tests.core.crash_explorer replay PROFILE 'PATH'` builds it again.
"""

from collections.abc import Iterator

import pytest
from pynori_core.storage import MODES, limit_journals

from tests.core.crash_explorer import Cut, Finding, Totals, explore_seed, root
from tests.core.crash_jobs import run_jobs

SAMPLE_JOBS = [
    ["sequences", "trees", "2", "0", "16"],
    ["sequences", "documents", "2", "0", "16"],
    ["seeds", "trees", "1000", "10", "700"],
    ["seeds", "documents", "2000", "8", "500"],
    ["seeds", "extensions", "3000", "4", "300"],
    ["seeds", "values", "9000", "4", "300"],
    ["seeds", "encrypted", "4000", "4", "400"],
    ["seeds", "loads", "5000", "4", "200"],
    ["seeds", "stores", "6000", "5", "200"],
    ["seeds", "encrypted_stores", "7000", "3", "150"],
]
ALL_JOBS = [
    *(["sequences", "trees", "2", str(part), "4"] for part in range(4)),
    *(["sequences", "documents", "2", str(part), "4"] for part in range(4)),
    *(["seeds", "trees", str(first), "30", "700"] for first in (1000, 1030)),
    ["seeds", "documents", "2000", "20", "500"],
    ["seeds", "extensions", "3000", "8", "300"],
    ["seeds", "values", "9000", "8", "300"],
    ["seeds", "encrypted", "4000", "8", "400"],
    ["seeds", "loads", "5000", "8", "200"],
    ["seeds", "stores", "6000", "10", "200"],
    ["seeds", "encrypted_stores", "7000", "3", "150"],
]


@pytest.fixture(autouse=True)
def _ordinary_journals_again() -> Iterator[None]:
    """A history may make journals small for its whole process, and the tests after these share it."""
    yield
    limit_journals()


@pytest.mark.parametrize(
    ("jobs", "images_min"),
    [pytest.param(SAMPLE_JOBS, 25_000, id="sample"), pytest.param(ALL_JOBS, 200_000, id="all", marks=pytest.mark.long)],
)
def test_no_crash_loses_or_changes_anything(jobs: list[list[str]], images_min: int) -> None:
    """Each crash image opens with exactly one of the transactions that may be there."""
    totals = run_jobs(jobs)
    print(totals)
    assert not totals.findings, "\n".join(totals.findings)
    assert totals.images >= images_min
    assert set(totals.modes) == set(MODES), "a mode was never used"
    assert totals.lives > images_min // 100
    assert totals.inside_recovery > images_min // 20 and totals.checked > images_min // 20


def test_a_wrong_model_is_a_finding() -> None:
    """When the model expects one value more than was written, the explorer says so and names the image."""
    node = root("trees", "blind")
    last = max(node.states)
    node.states[last] = {**node.states[last], (b"first", b"never written"): b"x"}
    with pytest.raises(Finding, match="never written"):
        node.crash(Cut(node.disk.calls, 1), Totals())


def test_a_seed_repeats_itself() -> None:
    """The same seed gives the same images: a finding can be built again."""
    totals = [Totals(), Totals()]
    for run in totals:
        explore_seed("trees", "same", 150, run)
    assert totals[0] == totals[1]
