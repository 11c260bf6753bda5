"""A load that is too large to be confirmed after it is read needs only its own documents. Time is virtual."""

from unittest import mock

import pytest
from pynori_core.documents import Batch

from pynori.http.core.stream import read_whole
from pynori.http.sharding import load_sources, loads
from pynori.sharding.strong.participant import Participant
from tests.robustness.simulation.requests import NAME, simulated_cluster, simulated_logs
from tests.robustness.simulation.sharded_batches import create
from tests.sharding.test_strong_batches import A, B, C, start_transfer, stopping_before


@pytest.fixture
def cluster(tmp_path):
    with simulated_logs(), simulated_cluster(tmp_path, 3, idle_s=5) as simulated:
        yield simulated


@pytest.fixture
def stored(cluster):
    """A database with a shard on each of B, A and C, and a document in each. The one on A has a large neighbour."""
    db, (on_b, on_a, on_c) = create(cluster, "B", "A", "C")
    db.store({on_a: {"Other": on_c}, on_b: {}, on_c: {}, f"large${on_a}": {"Text": "x" * 1_000_000}})
    return db, on_a, on_b, on_c


def load_with_large(db, id):
    load = loads._load_from_shards

    async def load_whole(*arguments):  # The simulated client cannot read chunks.
        return await read_whole(await load(*arguments))

    with mock.patch.object(loads, "_load_from_shards", load_whole):
        return db.ask("POST", "/docs", {"Ids": [id, *[f"large${id}"] * 6]}, include="Other")


@pytest.mark.parametrize("has_lock", [False, True])
def test_it_works_while_another_shard_is_down(cluster, stored, has_lock):
    db, on_a, on_b, on_c = stored
    if has_lock:
        db.store({f"locked${on_c}": {}})
        with stopping_before(cluster, Participant, "apply"):
            start_transfer(cluster, db, on_b, f"locked${on_c}")
    cluster.nodes[B].crash(lost_power=False)
    assert list(load_with_large(db, on_a)["Includes"]) == [on_c]
    assert cluster.nodes[C].find(f"{NAME}$2").shard.instance.intent_count == has_lock


def test_it_sees_whole_batches_that_come_between_its_snapshots(cluster, stored):
    db, on_a, on_b, on_c = stored
    confirm = load_sources.HeldDocuments.confirm
    others = [on_b, on_c, on_b]

    async def write_and_confirm(held, wanted):
        batch = Batch()
        other = others.pop(0).encode()
        for id in (on_a, on_b, on_c):
            batch.put(id, b'{"Other": "%b", "@metadata": {"@collection": "Things"}}' % other)
        await cluster.nodes[A].find(f"{NAME}$1").database.submit(batch)
        return await confirm(held, wanted)

    with mock.patch.object(load_sources.HeldDocuments, "confirm", write_and_confirm):
        loaded = load_with_large(db, on_a)
    assert loaded["Results"][0]["Other"] == loaded["Includes"][on_c]["Other"] == on_c
