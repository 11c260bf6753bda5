"""Queries on a snapshot that each shard holds for a client."""

from functools import partial

import pytest

from pynori import limits
from pynori.queries.pipeline.held import joint_stamp
from tests.sharding.databases import Refused

QUERIES = (
    "from Things where Count > 0 order by Count limit 4",
    "from Things where search(Text, 'lamp') order by score(), Count",
    "from Things as t where t.Count > 0 order by t.Count load t.Owner as o select { Count: t.Count, Owner: o.Name }",
    "from Things where Count > 0 select facet(sum(Count))",
    "from Things group by Text select key(), sum(Count)",
    "from Things",
)


def things(count: int) -> dict[str, dict]:
    return {f"things/{number}": {"Count": count + number, "Text": "lamp", "Owner": "owners/1"} for number in range(9)}


def test_every_kind_of_query_reads_the_held_snapshots_through_any_node(cluster, db):
    db.store({"owners/1": {"Name": "Ada"}}, "Owners")
    db.store(things(1))
    expected = [db.query(text)["Results"] for text in QUERIES]
    id = db.ask("POST", "/queries/snapshots", {"Queries": [{"Query": text} for text in QUERIES]})["Id"]
    db.store(things(100))
    assert db.query(QUERIES[0])["Results"] != expected[0]
    ask_held = partial(db.through(cluster.nodes[1]).ask, "POST", "/queries/snapshots/query", id=id)
    assert [ask_held({"Query": text})["Results"] for text in QUERIES] == expected

    db.ask("POST", "/queries/snapshots/release", id=id)
    for text in QUERIES:
        with pytest.raises(Refused, match="412"):
            ask_held({"Query": text})


def test_the_stamp_of_many_shards_fits_the_header_buffer_of_a_proxy():
    stamps = [f"{number:022}/{2**40}" for number in range(limits.DATABASE_SHARDS_MAX)]
    assert max(len(joint_stamp(stamps[:count])) for count in range(len(stamps) + 1)) < 2 * limits.KIB
    assert joint_stamp(stamps) == joint_stamp(list(stamps)) != joint_stamp([*stamps[:-1], "other/1"])


def test_a_resharding_ends_the_held_snapshots(db):
    db.store(things(1))
    id = db.ask("POST", "/queries/snapshots", {"Queries": []})["Id"]
    db.reshard("divide", shards=2)
    with pytest.raises(Refused, match="412"):
        db.ask("POST", "/queries/snapshots/query", {"Query": "from Things"}, id=id)
