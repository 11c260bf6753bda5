"""`pynori copy` from and into sharded databases."""

import subprocess
import sys

import pytest

import pynori
from pynori.cli.copy_items import copy_items
from tests.sharding.databases import Refused
from tests.sharding.test_indexes import BY_KIND
from tests.sharding.test_transfer import exported, filled  # noqa: F401  (a fixture)
from tests.waiting import wait_until


def address(db):
    return f"{db.url}/{db.name}"


def run(*words):
    return subprocess.run([sys.executable, "-m", "pynori", *words], capture_output=True, text=True)


def test_every_kind_of_item_survives_a_folder_and_other_shards(cluster, filled, tmp_path):  # noqa: F811
    source = filled[1]
    source.ask("PUT", "/admin/indexes", {"Indexes": [BY_KIND]})
    with cluster.database(2, 2) as target:
        for places in ((address(source), tmp_path / "copy"), (tmp_path / "copy", address(target))):
            result = run("copy", *places)
            assert result.returncode == 0, result.stderr
        assert exported(target) == exported(source)
        assert target.load("things/5") == source.load("things/5")
        target.query("from index ByKind")
        assert "already been written to" in run("copy", address(source), address(target)).stderr
        with pytest.raises(Refused, match="earlier response"):
            source.ask("GET", "/admin/items", position='[{"a":-1}]')


def copy_around(source, target, disturb):
    """Copy, and call `disturb` and change the source after the first few parcels."""
    source.store({f"things/{n}": {"Serial": n} for n in range(60)})
    for n in range(20):
        source.ask("PUT", "/attachments", b"content %d" % n, id=f"things/{n}", name="file")
    with (
        pynori.open(address(source), topology_cache=False) as origin,
        pynori.open(address(target), topology_cache=False) as copy,
    ):
        put_parcel = copy.backend.put_parcel
        parcels = []

        def put_and_disturb(parcel):
            put_parcel(parcel)
            parcels.append(parcel)
            if len(parcels) == 4:
                source.save(*({"Type": "DELETE", "Id": f"things/{n}"} for n in range(15, 30)))
                disturb()

        copy.backend.put_parcel = put_and_disturb
        copy_items(origin.backend, copy.backend)
    assert len(parcels) > 4
    assert exported(target) == exported(source)


def test_a_copy_goes_on_when_the_source_splits(db, plain):
    copy_around(db, plain, lambda: db.reshard("split", shard=0))


def test_a_copy_goes_on_when_the_target_splits(cluster, db):
    with cluster.database(2) as target:
        copy_around(db, target, lambda: target.reshard("split", shard=0))


def test_a_copy_goes_on_when_a_node_dies(own_cluster):
    source = own_cluster.create(3, 3)

    def kill():
        def count(tag):
            return source.ask("GET", "/stats", shardNumber=1, nodeTag=tag)["CountOfDocuments"]

        wait_until(lambda: count("B") == count("C"))
        own_cluster.nodes[1].kill()

    copy_around(source, own_cluster.create(3, 3), kill)
    own_cluster.nodes[1].start()
