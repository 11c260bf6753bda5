"""The Raft groups of strong databases on servers."""

import pytest

from tests.sharding.databases import Refused, put
from tests.strong.clusters import STRONG, strong_database
from tests.waiting import wait_until


def sequence_of(database):
    return database.server.ask("GET", "/admin/databases", name=database.name)["StrongSequence"]


def test_a_change_vector_holds_on_every_member(cluster, db):
    vector = ""
    for node in cluster.nodes * 2:
        (result,) = db.through(node).save(put("things/1", {}, change_vector=vector))
        with pytest.raises(Refused, match="409"):
            db.save(put("things/1", {}, change_vector=vector))
        vector = result["@change-vector"]


def test_the_group_of_a_deleted_database_serves_a_new_one_without_its_documents(cluster):
    used_groups = []

    def reuses_a_group():
        with strong_database(cluster) as database:
            database.through(cluster.nodes[1]).save(put("things/1", {}, change_vector=""))
            used_groups.append(sequence_of(database)["Group"])
        return used_groups[-1] in used_groups[:-1]

    wait_until(reuses_a_group)


@pytest.mark.parametrize("factor", [2, 3])
def test_writes_survive_the_leader_and_a_minority_says_why_it_refuses(own_cluster, factor):
    first, second, third = own_cluster.nodes
    database = own_cluster.create(0, factor, Settings=STRONG)
    (created,) = database.save(put("things/1", {}))
    first.kill()
    (changed,) = database.through(second).save(put("things/1", {}, change_vector=created["@change-vector"]))
    third.kill()
    with pytest.raises(Refused, match="no majority of the nodes A, B, C"):
        database.through(second).save(put("things/2", {}))
    first.start()
    database.save(put("things/1", {}, change_vector=changed["@change-vector"]))
    third.start()


def test_members_give_out_different_operation_ids(cluster, db):
    members = [db.through(node) for node in cluster.nodes]
    assert len({member.ask("GET", "/operations/next-operation-id")["Id"] for member in members}) == 3
