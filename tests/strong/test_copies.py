"""Instances and nodes join and leave strong databases, and backups are taken of them."""

import os

import pytest

from tests.sharding.databases import Db, Refused, put
from tests.strong.clusters import STRONG, strong_database
from tests.strong.operations import documents_of, record_of, recover, save_when_served, wait_for_members, writing
from tests.waiting import wait_until


def add_node(database, tag):
    database.server.ask("PUT", "/admin/databases/node", name=database.name, node=tag)


def remove_node(database, tag, **fields):
    order = {"DatabaseNames": [database.name], "HardDelete": True, "FromNodes": [tag], **fields}
    database.server.ask("DELETE", "/admin/databases", order)


def filled_database(cluster, **record):
    """Return a database on node A whose first documents are in no log, so that a new member needs a copy."""
    database = cluster.create(0, 1, **record)
    database.store({f"things/{number}": {"Text": os.urandom(1_500).hex()} for number in range(2_000)})
    return database


def test_a_member_that_joins_under_load_gets_everything_and_can_replace_its_source(cluster):
    database = filled_database(cluster)
    content = os.urandom(3_000_000)
    database.ask("PUT", "/attachments", content, id="things/1", name="photo")
    reserved = database.ask("GET", "/hilo/next", tag="things")
    second = database.through(cluster.nodes[1])
    with writing(database) as acknowledged:
        add_node(database, "B")
        wait_for_members(database, "AB")
    expected = documents_of(database)
    assert expected.keys() >= set(acknowledged)

    remove_node(second, "A")
    assert documents_of(second) == expected
    assert second.send("GET", "/attachments", id="things/1", name="photo").body == content
    assert second.ask("GET", "/hilo/next", tag="things")["Low"] > reserved["High"]
    second.save(put("things/2", {}, change_vector=expected["things/2"]["@metadata"]["@change-vector"]))
    wait_until(lambda: not list(cluster.nodes[0].directory.glob(f"Databases/{database.name}")))


def test_a_new_member_compresses_its_copy_of_compressed_documents(cluster):
    database = filled_database(cluster, DocumentsCompression={"CompressAllCollections": True})
    add_node(database, "B")
    wait_for_members(database, "AB")
    second = database.through(cluster.nodes[1])
    assert documents_of(second) == documents_of(database)
    collections = second.ask("GET", "/collections/stats/detailed")["Collections"]
    assert 0 < sum(collection["Size"]["SizeInBytes"] for collection in collections.values()) < 2_000 * 3_000


def test_a_repair_and_a_drain_under_load_fail_no_write(cluster, db):
    third = db.through(cluster.nodes[2])
    with writing(db):
        assert third.server.ask("POST", "/admin/databases/repair", name=db.name)["Losses"] == []
        wait_for_members(db, "ABC")
        for is_drained in ("true", "false"):
            assert db.server.ask("POST", "/admin/cluster/drain", nodeTag="C", value=is_drained)
        wait_for_members(db, "ABC")
    assert documents_of(third) == documents_of(db)


def test_a_compacted_instance_continues_its_sequence(cluster):
    with strong_database(cluster, 2) as database:
        database.save(put("things/1", {}))
        order = {"DatabaseName": database.name, "Documents": True}
        database.server.finish(database.server.ask("POST", "/admin/compact", order))
        database.save(put("things/2", {}))
        assert documents_of(database).keys() == {"things/1", "things/2"}


def test_a_restored_backup_has_all_writes_and_a_sequence_of_its_own(cluster, db, tmp_path):
    db.save(put("things/1", {}))
    follower = db.through(cluster.nodes[1])
    order = {"BackupType": "Backup", "LocalSettings": {"FolderPath": str(tmp_path)}}
    follower.finish(follower.ask("POST", "/admin/backup", order))
    (folder,) = tmp_path.iterdir()
    restored = Db(db.url, f"{db.name}-restored")
    order = {"DatabaseName": restored.name, "BackupLocation": str(folder)}
    db.server.finish(db.server.ask("POST", "/admin/restore/database", order))
    wait_until(lambda: "StrongSequence" in record_of(restored))
    assert record_of(restored)["StrongSequence"]["Group"] != record_of(db)["StrongSequence"]["Group"]
    restored.save(put("things/2", {}))
    assert documents_of(restored).keys() == {"things/1", "things/2"}
    assert documents_of(db).keys() == {"things/1"}


def test_files_that_a_deletion_has_kept_become_a_new_strong_database(cluster, db):
    db.save(put("things/1", {}))
    db.server.ask("DELETE", "/admin/databases", {"DatabaseNames": [db.name], "HardDelete": False})
    record = {"DatabaseName": db.name, "Settings": STRONG}
    db.server.ask("PUT", "/admin/databases", record, name=db.name, replicationFactor=3)
    wait_until(lambda: "StrongSequence" in record_of(db))
    for node in cluster.nodes:
        assert documents_of(db.through(node)).keys() == {"things/1"}


def test_a_database_with_its_majority_is_not_recovered(db):
    with pytest.raises(Refused, match="nothing to recover"):
        recover(db, "B", force="true")


def test_a_cluster_shrinks_to_one_node_under_load_but_keeps_enough_copies(own_cluster):
    first, second, third = own_cluster.nodes
    of_three = own_cluster.create(0, 3, Settings=STRONG)
    with_witness = own_cluster.create(0, 2, Settings=STRONG)
    third.kill()
    save_when_served(of_three, "things/1")
    with pytest.raises(Refused, match="too few copies, because node C"):
        remove_node(of_three, "B")
    third.start()
    assert "things/1" in documents_of(of_three.through(third))

    with writing(of_three) as acknowledged, writing(with_witness):
        for tag in "CB":
            of_three.server.ask("DELETE", "/admin/cluster/node", nodeTag=tag)
    first.kill()
    first.start()
    assert documents_of(of_three).keys() >= set(acknowledged)
    with_witness.save(put("things/1", {}))
    assert second.ask("GET", "/cluster/topology")["CurrentState"] == "Passive"
