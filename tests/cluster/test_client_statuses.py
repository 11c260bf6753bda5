"""Responses name the status of an instance as the .NET client's enumeration does, which fails on any other name."""

from pynori.cluster.model import database_topology
from pynori.cluster.supervision import supervisor
from tests.sharding.databases import running_cluster
from tests.waiting import wait_until

# The members of `DatabasePromotionStatus`, without those about the memory and the CPU of a node.
CLIENT_NAMES = {
    "WaitingForFirstPromotion",
    "NotResponding",
    "IndexNotUpToDate",
    "ChangeVectorNotMerged",
    "WaitingForResponse",
    "Ok",
    "RaftIndexNotUpToDate",
}


def test_each_status_has_a_name_that_the_client_knows():
    statuses = {*supervisor._SENTENCES, database_topology.WAITING, database_topology.RETIRED, database_topology.DRAINED}
    assert set(map(database_topology.status_for_clients, statuses)) <= CLIENT_NAMES


def test_a_record_can_be_read_and_sent_back_while_a_node_is_drained(tmp_path):
    with running_cluster(tmp_path, 2) as cluster:
        plain = cluster.create(factor=2)
        sharded = cluster.create(1, factor=2)
        server = plain.server
        server.ask("POST", "/admin/cluster/drain", nodeTag="B")

        def are_drained():
            groups = server.ask("GET", "/databases", shards="true")["Databases"]
            return [group["NodesTopology"]["Status"]["B"].get("Detail") for group in groups] == ["Drained"] * 2

        wait_until(are_drained)
        status = server.ask("GET", "/databases", name=plain.name)["NodesTopology"]["Status"]["B"]
        assert (status["LastStatus"], status["Detail"]) == ("Ok", "Drained")
        for db in (plain, sharded):
            record = server.ask("GET", "/admin/databases", name=db.name)
            topology = record["Topology"] if db is plain else record["Sharding"]["Shards"]["0"]
            assert topology["PromotablesStatus"] == {"B": "Ok"}
            changed = {**record, "Settings": {"Limits.Priority": "low"}}
            reply = server.send("PUT", "/admin/databases", changed, {"ETag": str(record["Etag"])}, name=db.name)
            assert reply.status == 201, reply.body
        assert are_drained()
