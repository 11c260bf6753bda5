"""The folders of shards, when they outlive their database or are opened by a program."""

import pytest

import pynori
from pynori.errors import WrongShard
from tests.sharding.databases import Db


def test_kept_folders_outlive_a_later_database_of_their_name(cluster):
    db = cluster.create(3)
    own, foreign = db.id_in(0), db.id_in(1)
    db.store({own: {"Kept": True}, foreign: {}})
    db.server.ask("DELETE", "/admin/databases", {"DatabaseNames": [db.name], "HardDelete": False})

    later = Db(db.url, db.name)
    later.server.ask("PUT", "/admin/databases", {"Topology": {"Members": ["A"]}}, name=db.name)
    later.reshard("divide", shards=3)
    assert [shard["Number"] for shard in later.status()["Shards"] if shard["State"] == "Serving"] == [3, 4, 5]
    later.server.ask("DELETE", "/admin/databases", {"DatabaseNames": [db.name], "HardDelete": True})

    with pytest.warns(UserWarning, match="only a part of its documents"):
        folder = pynori.open(cluster.nodes[0].directory / "Databases" / f"{db.name}$0")
    with folder:
        assert folder.get(own)["Kept"]
        with pytest.raises(WrongShard):
            folder.get(foreign)
        with pytest.raises(WrongShard):
            folder.put(foreign, {})
