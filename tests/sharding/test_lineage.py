"""How the change vectors of merged shards are combined."""

from pynori.cluster.model.lineage import common_vector


def test_an_id_counts_as_far_as_all_shards_that_can_have_its_versions_have_come():
    first = "A:9-ancestor, A:5-left, B:7-external, C:3-only"
    second = "A:4-ancestor, B:6-right, B:2-external, A:1-left"
    lineages = [{"ancestor", "left"}, {"ancestor", "right"}]
    assert common_vector([first, second], lineages) == "A:4-ancestor, A:5-left, B:2-external, B:6-right"


def test_a_shard_that_has_not_begun_holds_back_its_ancestors_only():
    assert common_vector(["A:9-ancestor, A:5-left", ""], [{"ancestor", "left"}, {"ancestor"}]) == "A:5-left"
