"""Nodes of different versions decide alike whether a sharded database can have an index."""

import pytest

from pynori.cluster.model.shardable import find_corrections, index_refusals
from pynori.cluster.state import cluster_state
from tests.cluster import cluster_of_nodes

COMMENTED = {"Name": "A", "Type": "JavaScriptMap", "Maps": ["map('A', a => ({ n: a.n /* was noTracking.load */ }))"]}
COMPUTED = {"Name": "B", "Type": "JavaScriptMap", "Maps": ["map('A', a => ({ n: noTracking['load'](a.b).n }))"]}


def test_an_entry_without_corrections_is_decided_as_by_version_0_3() -> None:
    assert index_refusals(COMMENTED, {})
    assert not index_refusals(COMPUTED, {})


def test_a_correction_holds_only_for_the_texts_that_it_was_made_for() -> None:
    corrections = find_corrections([COMMENTED, COMPUTED])
    assert not index_refusals(COMMENTED, corrections)
    assert index_refusals(COMPUTED, corrections)
    assert index_refusals({**COMMENTED, "Maps": ["map('A', a => noTracking.load(a.b))"]}, corrections)


@pytest.mark.parametrize("level", [4, 5])
def test_corrections_wait_for_all_nodes(tmp_path, monkeypatch, level):
    monkeypatch.setattr(cluster_state, "LEVEL", level)

    async def steps(cluster):
        nodes = await cluster.of(2)
        corrections = await nodes[0].state.definitions.corrections_for([COMMENTED])
        assert list(corrections.values()) == ([False] if level == 5 else [])

    cluster_of_nodes.run(tmp_path, steps)
