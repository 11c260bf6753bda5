"""The atomic guards that a strong database has from a time of eventual consistency."""

from tests.sharding.databases import put
from tests.strong.conversions import convert
from tests.strong.test_requests import save_cluster_wide
from tests.waiting import wait_until


def test_no_guard_refuses_a_write_after_a_time_of_strong_consistency(cluster):
    with cluster.database(0, 3) as database:

        def replace(id, **metadata):
            metadata["@collection"] = "Things"
            vector = database.load(id)["@metadata"]["@change-vector"]
            save_cluster_wide(
                database, put(id, {}) | {"Document": {"@metadata": metadata}, "OriginalChangeVector": vector}
            )

        save_cluster_wide(database, put("deleted/1", {}), put("expired/1", {}), put("changed/1", {}))
        convert(database, "Strong")
        save_cluster_wide(database, {"Type": "DELETE", "Id": "deleted/1"})
        replace("changed/1")
        replace("expired/1", **{"@expires": "2020-01-01T00:00:00.0000000Z"})
        database.ask("POST", "/admin/expiration/config", {"Disabled": False, "DeleteFrequencyInSec": 1})
        wait_until(lambda: len(database.ask("GET", "/cmpxchg")["Results"]) == 1)
        convert(database, "Eventual")
        save_cluster_wide(database, put("deleted/1", {}), put("expired/1", {}))
        replace("changed/1")
