"""Cluster-wide batches cannot stop a strong database, and keep their checks when it is converted."""

import pytest

from tests.sharding.databases import Refused, put
from tests.strong.conversions import convert
from tests.strong.test_requests import save_cluster_wide


def test_an_index_that_the_cluster_cannot_encode_leaves_no_commit_pending(db):
    value = {"Type": "CompareExchangePUT", "Id": "lock", "Index": 2**64, "Document": {"Object": 1}}
    with pytest.raises(Refused, match="64 bits"):
        save_cluster_wide(db, put("things/1", {}), value)
    assert db.load("things/1") is None


def test_documents_that_were_written_while_strong_stay_protected(db):
    def loaded_version():
        return {"OriginalChangeVector": db.load("names/ada")["@metadata"]["@change-vector"]}

    save_cluster_wide(db, put("names/ada", {"owner": 1}))
    first_version = loaded_version()
    save_cluster_wide(db, put("names/ada", {"owner": 2}) | first_version)
    convert(db, "Eventual")
    for expectation in (first_version, {}):
        with pytest.raises(Refused, match="Failed to execute cluster transaction"):
            save_cluster_wide(db, put("names/ada", {"owner": 3}) | expectation)
    for owner in (4, 5):
        save_cluster_wide(db, put("names/ada", {"owner": owner}) | loaded_version())
    assert db.load("names/ada")["owner"] == 5
