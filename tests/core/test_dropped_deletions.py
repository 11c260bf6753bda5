"""Deletions are dropped once every instance has accepted them, and nothing that arrives late undoes them."""

from collections.abc import Iterator

import pytest
from pynori_core.documents import Batch, compare_vectors

from pynori.documents.kinds import Flag
from tests.core.instance import Instance, meet


@pytest.fixture
def instances() -> Iterator[list[Instance]]:
    made = [Instance(tag) for tag in "AB"]
    yield made
    for instance in made:
        instance.close()


def drop_deletions(instance: Instance) -> None:
    """Forget all tombstones, as when the others have accepted them."""
    batch = Batch()
    batch.purge_tombstones(instance.store.last_etag, 1000)
    instance.writer.execute(batch)
    assert instance.store.counts()[1] == 0


def test_what_a_sender_has_seen_counts_after_the_items_it_comes_with(instances: list[Instance]) -> None:
    """Counted before them, it would make documents look like ones that were deleted and dropped here."""
    a, b = instances
    a.put("x", n=1)
    sent = a.outgoing(0, b.vector)
    b.apply(sent.frame, sent.vector)
    assert b.get("x") is not None


def test_a_dropped_deletion_is_heard_of_again_when_it_is_in_conflict_elsewhere(instances: list[Instance]) -> None:
    """Its instance would otherwise take the other version for the only one."""
    a, b = instances
    a.put("x", n=1)
    b.pull(a)
    a.delete("x")
    b.put("x", n=2)
    b.pull(a)
    a.put("y", n=1)
    drop_deletions(a)
    a.pull(b)
    vectors = [sorted(version.change_vector for version in one.versions("x")) for one in instances]
    assert vectors[0] == vectors[1] and len(vectors[0]) == 2


def test_a_dropped_document_does_not_come_back_beside_its_deletion(instances: list[Instance]) -> None:
    """Both come once more, the deletion first: the document was settled, and is not in conflict with it again."""
    a, b = instances
    a.put("x", n=1)
    document = a.outgoing(0, "").frame
    b.put("x", n=2)
    b.delete("x")
    deletion = b.outgoing(0, "").frame
    meet(a, b)
    a.resolve("x", None, [version.change_vector for version in a.versions("x")])
    b.pull(a)
    b.put("y", n=1)
    drop_deletions(b)
    b.apply(deletion)
    b.apply(document)
    assert b.get("x") is None and b.store.conflict_counts() == (0, 0)


def test_of_two_resolutions_made_at_once_the_deletion_wins(instances: list[Instance]) -> None:
    """Both count the same versions, so one must win everywhere, also where the deletion is dropped already."""
    a, b = instances
    a.put("x", n=1)
    b.put("x", n=2)
    meet(a, b)
    versions = [version.change_vector for version in a.versions("x")]
    a.resolve("x", {"n": 3}, versions)
    b.resolve("x", None, versions)
    b.put("y", n=1)
    a.pull(b)
    drop_deletions(b)
    b.pull(a)
    assert a.get("x") is None and b.get("x") is None


def test_a_cluster_wide_deletion_does_not_delete_a_document_that_is_created_after_its_purge(
    instances: list[Instance],
) -> None:
    a, b = instances
    a.put("x", n=1)
    b.pull(a)
    for instance in instances:
        batch = Batch()
        batch.flags = Flag.FROM_CLUSTER
        batch.delete("x", source_change_vector=f"RAFT:1-{'R' * 21}A", exact=True)
        instance.writer.execute(batch)
    b.put("y", n=1)
    meet(a, b)
    drop_deletions(b)
    b.put("x", n=2)
    meet(a, b)
    for instance in instances:
        assert instance.get("x")["n"] == 2
    assert a.items() == b.items()


def test_a_cluster_wide_deletion_is_in_conflict_with_a_document_whose_author_has_not_heard_of_this_instance(
    instances: list[Instance],
) -> None:
    """The target of an external replication is such an instance."""
    source, target = instances
    source.put("x", n=1)
    batch = Batch()
    batch.flags = Flag.FROM_CLUSTER
    batch.delete("x", source_change_vector=f"RAFT:1-{'R' * 21}A", exact=True)
    source.writer.execute(batch)
    source.put("y", n=1)
    target.pull(source)
    drop_deletions(source)
    source.put("x", n=2)
    target.pull(source)
    assert sorted(version.json is None for version in target.versions("x")) == [False, True]


def test_a_cluster_wide_transaction_has_seen_the_version_whose_place_it_takes(instances: list[Instance]) -> None:
    """Otherwise that version would be in conflict with it wherever both arrive, and instances would differ."""
    a, b = instances
    replaced = a.put("x", n="plain")
    frame = a.outgoing(0, "").frame
    a.cluster_put("x", 7, n="cluster")
    assert compare_vectors(a.get("x")["@metadata"]["@change-vector"], replaced) == "newer"
    before = a.items()
    a.apply(frame)
    assert a.items() == before
    b.apply(frame)
    b.pull(a)
    assert b.items() == before
