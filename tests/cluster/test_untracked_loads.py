"""Nodes of different versions decide alike whether a sharded database can have an index."""

import json
from pathlib import Path

import pytest

from pynori.cluster.model.shardable import CORRECTIONS, find_corrections, index_refusals
from pynori.errors import NotSupportedInSharding
from tests.cluster import cluster_of_nodes

GOLDEN = Path(__file__).parents[1] / "compat" / "levels" / "5.json"
COMMENTED = {"Name": "A", "Type": "JavaScriptMap", "Maps": ["map('A', a => ({ n: a.n /* was noTracking.load */ }))"]}
COMPUTED = {"Name": "B", "Type": "JavaScriptMap", "Maps": ["map('A', a => ({ n: noTracking['load'](a.b).n }))"]}


def test_an_entry_without_corrections_is_decided_by_a_search_of_the_text() -> None:
    assert index_refusals(COMMENTED, {})
    assert not index_refusals(COMPUTED, {})


def test_a_correction_holds_only_for_the_texts_that_it_was_made_for() -> None:
    corrections = find_corrections([COMMENTED, COMPUTED])
    assert not index_refusals(COMMENTED, corrections)
    assert index_refusals({**COMMENTED, "Maps": ["map('A', a => noTracking.load(a.b))"]}, corrections)


@pytest.mark.parametrize(
    "value",
    [
        "noTracking['load'](a.b).n",
        "(quiet => quiet.load(a.b).n)(noTracking)",
        "(noTracking => noTracking ? 0 : load(a.b).n)(a.c)",
    ],
)
def test_no_index_that_the_search_accepts_is_refused(value: str) -> None:
    definition = {**COMPUTED, "Maps": [f"map('A', a => ({{ n: {value} }}))"]}
    assert not index_refusals(definition, find_corrections([definition]))


def test_the_golden_commands_need_their_corrections(tmp_path):
    async def steps(cluster):
        (node,) = await cluster.of(1)
        await node.server.databases.create({"DatabaseName": "db"}, 1)
        records = node.state.records
        propose = node.state.driver.propose
        golden = json.loads(GOLDEN.read_text().replace("GROUP", records.group_id("db")))
        put = golden["index.put"]
        begin = golden["sharding.begin"]
        assert find_corrections(put["definitions"]) == put[CORRECTIONS] == begin[CORRECTIONS]

        await propose("index.put", without_corrections(put), 2)
        with pytest.raises(NotSupportedInSharding):
            await propose("sharding.begin", without_corrections(begin))
        await propose("sharding.begin", begin)

        put["definitions"][0]["Name"] = "B"
        with pytest.raises(NotSupportedInSharding):
            await propose("index.put", without_corrections(put), 2)
        await propose("index.put", put, 2)
        assert node.state.definitions.index_tables("db")[0].keys() == {"A", "B"}

    cluster_of_nodes.run(tmp_path, steps)


def without_corrections(fields):
    return {name: value for name, value in fields.items() if name != CORRECTIONS}
