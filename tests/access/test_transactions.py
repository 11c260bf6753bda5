"""A client that may only read cannot hold up writers, and its transaction still sees one moment."""

import pytest

import pynori
from tests.access.conftest import started

READS = {
    "count": lambda session: session.where("Seats").count(),
    "query": lambda session: len(session.query("Seats")),
    "get": lambda session: int(session.get("Seats", 1) is not None),
}


@pytest.mark.parametrize("read", READS)
def test_a_reader_confirms_its_reads_without_a_write(certificates, read):
    with started(certificates) as node:
        node.create("shop")
        reader = node.bearer(shop="Read")
        reader.call("POST", "/databases/shop/bulk_docs/precedence", {"DurationMs": 1, "WaitMs": 1}, 403)
        counts = []

        def count_seats(session):
            counts.append(READS[read](session))
            if len(counts) == 1:
                node.root.call("PUT", "/databases/shop/docs?id=Seats/1", {"@metadata": {"@collection": "Seats"}}, 201)

        options = {"token": reader.token, "authority": certificates.authority_path, "topology_cache": False}
        with pynori.open(f"{node.url}/shop", **options) as db:
            db.transaction(count_seats)
        assert counts == [0, 1]
