"""Reports and exports of a strong database."""

from pynori.queries.exports import DOCUMENTS_MIN
from tests.api.exports import in_json, is_columnar
from tests.strong.test_client import client_of


def test_each_member_shows_the_last_acknowledged_write(cluster, db):
    with client_of(cluster.nodes[0], db) as writer:
        items = writer.collection("Items")
        items.put_many({"n": 0} for _ in range(DOCUMENTS_MIN))
        for number, node in enumerate(cluster.nodes, 1):
            with client_of(node, db) as reader:
                items.put({"n": -number})
                assert reader.query("from Items select min(n) as least") == [{"least": -number}]
                items.put({"n": number})
                results = reader.query("from Items select n")
                assert is_columnar(results)
                assert results.to_pandas()["n"].max() == number
                assert list(results.texts()) == list(in_json(reader, "from Items select n").texts())
