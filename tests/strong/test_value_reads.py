"""Reads that need the cluster's state beside the documents of a strong database."""

from itertools import product

from tests.sharding.databases import put
from tests.strong.test_conversion import repeating
from tests.strong.test_requests import put_value, save_cluster_wide
from tests.waiting import wait_until


def test_a_read_sees_the_value_of_a_batch_together_with_its_document(cluster, db):
    results = [{"@change-vector": None}, {"Index": 0}]

    def write(number):
        document = put("things/1", {"key": "key", "n": number}) | {"OriginalChangeVector": results[0]["@change-vector"]}
        results[:] = save_cluster_wide(db, document, put_value(results[1]["Index"], number))

    lazy_load = {"Requests": [{"Url": f"/databases/{db.name}/docs", "Query": "?id=things/1&cmpxchg=key"}]}
    reads = [
        lambda view: view.ask("GET", "/docs", id="things/1", cmpxchg="key"),
        lambda view: view.ask("POST", "/multi_get", lazy_load)["Results"][0]["Result"],
        lambda view: view.query("from Things include cmpxchg(key)"),
    ]
    with repeating(write) as advance:
        for node, read in product(cluster.nodes * 2, reads):
            result = read(db.through(node))
            assert result["CompareExchangeValueIncludes"]["key"]["Value"]["Object"] == result["Results"][0]["n"]
            advance()


def test_every_node_names_the_address_at_which_a_subscription_is_served(cluster, db):
    db.ask("PUT", "/subscriptions", {"Name": "all", "Query": "from Things", "MentorNode": "B"})
    query = {"database": db.name, "remote-task": "all", "verify-database": "true"}
    servers = [db.through(node).server for node in cluster.nodes]
    expected = servers[1].ask("GET", "/info/tcp")
    wait_until(lambda: all(server.ask("GET", "/info/remote-task/tcp", **query) == expected for server in servers))
