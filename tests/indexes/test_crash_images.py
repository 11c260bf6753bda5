"""Crash images of indexes: each opens with what a commit left, goes on from there, and comes to equal the documents.

A finding names the image; `python -m tests.core.crash_explorer replay indexes 'PATH'` builds it again.
"""

import random

import pytest
from pynori_core.index import IndexStore
from pynori_core.storage import SimDisk

from pynori.limits import MIB
from tests.core.crash_explorer import GARBAGE, NONE, RANDOM, Finding, Node, Totals, root
from tests.core.crash_history import NEVER
from tests.core.crash_jobs import run_jobs
from tests.indexes.crash_world import IndexWorld

SAMPLE_JOBS = [["seeds", "indexes", "3000", "8", "300"], ["sequences", "indexes", "2", "5", "42"]]
ALL_JOBS = [["seeds", "indexes", str(first), "14", "300"] for first in (3000, 3014)]
ALL_JOBS += [["sequences", "indexes", "2", str(part), "42"] for part in (5, 20)]


@pytest.mark.parametrize(
    ("jobs", "images_min"),
    [pytest.param(SAMPLE_JOBS, 2_500, id="sample"), pytest.param(ALL_JOBS, 10_000, id="all", marks=pytest.mark.long)],
)
def test_no_crash_loses_a_document_of_an_index(jobs: list[list[str]], images_min: int) -> None:
    """Each image is some commit's, and a tenth of them go on to catch up with what the database became."""
    totals = run_jobs(jobs)
    print(totals)
    assert not totals.findings, "\n".join(totals.findings)
    assert totals.images >= images_min and totals.lives >= images_min // 10 and totals.checked > images_min // 10


@pytest.mark.parametrize("seed", range(3))
def test_an_index_that_does_not_catch_up_is_a_finding(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """When an index that was opened again believes to have read everything, the explorer says so."""
    load = IndexWorld.load

    def load_wrongly(world: IndexWorld) -> None:
        load(world)
        snapshot = world.documents.snapshot()
        last_etag = snapshot.counts()[2]
        snapshot.close()
        for each in world.progress.collections.values():
            each.document_etag = each.tombstone_etag = last_etag

    node: Node = root("indexes", f"blind {seed}")
    monkeypatch.setattr(IndexWorld, "load", load_wrongly)
    with pytest.raises(Finding, match="in place of"):
        for life in range(20):
            last = sorted(node.states)[2]
            Node("indexes", node.disk, {last: node.states[last]}, last, "blind").live(str(life), Totals())


def test_crashes_around_a_journal_that_is_only_allocated() -> None:
    """A large commit and the one behind it are whole or absent after each crash, and whole once acknowledged."""
    disk, values = SimDisk(), [b"before", random.Random(1).randbytes(2 * MIB), b"after"]
    acknowledged_at = []
    with IndexStore.create(disk, checkpoint_bytes=NEVER) as store:
        for value in values:
            with store.write() as writer:
                writer.set_meta("value", value)
            acknowledged_at.append(disk.calls)
    for point in range(acknowledged_at[0], acknowledged_at[-1] + 1):
        last = sum(each <= point for each in acknowledged_at) - 1
        for mode in (NONE, RANDOM, GARBAGE):
            with IndexStore.open(disk.crash(point, mode, seed=point)) as store, store.read() as snapshot:
                assert snapshot.meta("value") in values[last : last + 2], (point, mode)
