"""Queries and indexes of a database whose shards have different kinds of documents, compared with an unsharded one."""

import pytest

from tests.sharding.databases import Pair, Refused
from tests.sharding.test_queries import same
from tests.waiting import wait_until

INDEXES = [
    {"Name": "Plain", "Maps": ["from t in docs.Things select new { t.Serial, t.At, t.Took, t.Day }"]},
    {"Name": "Dynamic", "Maps": ["from t in docs.Things select new { t.Serial, _ = CreateField(t.Key, t.Serial) }"]},
    {
        "Name": "Latest",
        "Maps": ["from t in docs.Things select new { t.Serial, t.At }"],
        "Reduce": "from r in results group r by r.Serial into g select new { Serial = g.Key, At = g.First().At }",
    },
]
USUAL = {"At": "2021-01-01T00:00:00.0000000Z", "Took": "02:00:00", "Key": "Color", "Color": 1, "Latitude": 45}
ODD = {"At": "n/a", "Took": "n/a", "Key": "color", "color": 1, "Vector": [1, 0]}


@pytest.fixture(scope="module")
def skewed(cluster):
    """Shard 0 has usual documents, shard 1 has a single odd one, and shard 2 is empty."""
    with cluster.database() as plain, cluster.database(3) as sharded:
        pair = Pair(plain, sharded)
        first = sharded.id_in(0)
        common = {"Day": "2021-01-01 noon", "Longitude": 5}
        for serial in range(8):
            pair.store({f"{serial}${first}": {**USUAL, **common, "Serial": serial, "Vector": [1, serial, 0]}})
        pair.store({sharded.id_in(1): {**ODD, **common, "Serial": 8}})
        for database in pair:
            database.ask("PUT", "/admin/indexes", {"Indexes": INDEXES})
        yield pair


@pytest.mark.parametrize(
    "text",
    [
        "from index Plain where At > '2020-01-01' order by Serial",
        "from index Plain where At between '2020-01-01T00:00:00Z' and 'NULL' order by Serial",
        "from index Plain where Serial > 2 and not At >= '2022-01-01' order by Serial",
        "from index Plain where Took > '01:00:00' order by Serial",
        "from index Plain where At > '01:00:00' order by Serial",
        "from index Plain where At > '2020-99-99' order by Serial",
        "from index Plain where Day > '2020-01-01' order by Serial",
        "from index Plain where lucene(At, '[2020-01-01 TO NULL]') order by Serial",
        "from index Plain where At > '2020-01-01' select facet(Serial)",
        "from index Plain select facet(At > '2020-01-01', At > '2022-01-01')",
        "from index Latest where Serial = 8 and At > '2020-01-01'",
        "from Things where exact(At > '2020-01-01') order by Serial",
        "from Things group by At where At > '2022-01-01' select At, count()",
        "from Things group by At where exists(At) and not At > '2022-01-01' order by At select At, count()",
        "from index Dynamic where Color > 5 order by Serial",
        "from index Dynamic where color > 5 order by Serial",
        "from index Dynamic where SERIAL > 5 order by Color desc, Serial",
        "from index Dynamic select facet(Color)",
        "from Things where Color = 1 or color = 2 order by Serial",
        "from Things where Color != 1 order by Serial",
        "from Things where vector.search(Vector, $vector, 0.1, 3)",
        "from Things where spatial.within(spatial.point(Latitude, Longitude), spatial.circle(9, 45, 5)) order by id()",
        "from Things order by spatial.distance(spatial.point(Latitude, Longitude), spatial.point(4, 5)) desc, Serial",
    ],
)
def test_no_shard_decides_by_its_own_documents(skewed, text):
    for _ in range(3):  # a repeated query has a cached pipeline
        same(skewed, text, QueryParameters={"vector": [1, 2, 0]})


def test_the_dimensions_of_most_vectors_count(skewed):
    same(skewed, f"from Things where vector.search(Vector, embedding.forDoc('2${skewed.sharded.id_in(0)}'), 0.1, 3)")
    with pytest.raises(Refused, match="has 3 dimensions"):
        skewed.sharded.query("from Things where vector.search(Vector, $vector)", QueryParameters={"vector": [1, 0]})


def test_the_limit_of_errors_counts_the_documents_of_all_shards(db):
    good, bad = db.id_in(0), db.id_in(1)
    db.store({f"{number}${good}": {"Name": "a"} for number in range(20)} | {bad: {}})
    index = {"Name": "Lengths", "Maps": ["map('Things', t => { if (!t.Name) throw new Error('no'); return t })"]}
    db.ask("PUT", "/admin/indexes", {"Indexes": [index]})
    assert db.query("from index Lengths")["TotalResults"] == 20
    db.store({f"more${bad}": {"Name": "b"}})
    assert db.query("from index Lengths")["TotalResults"] == 21

    db.store({f"{number}${bad}": {} for number in range(4)})
    wait_until(lambda: db.ask("GET", "/indexes/stats")["Results"][0]["State"] == "Error")
    with pytest.raises(Refused, match="5 of 26 documents"):
        db.query("from index Lengths")


def test_a_shard_that_has_refused_the_usual_vectors_fails_the_search(db):
    odd, usual = db.id_in(0), db.id_in(1)
    db.store({odd: {"Vector": [1, 0]}})
    db.store({f"{number}${usual}": {"Vector": [1, number, 0]} for number in range(20)})
    db.store({f"more${odd}": {"Vector": [1, 1, 1]}})
    with pytest.raises(Refused, match="first one of a shard has 2"):
        db.query("from Things where vector.search(Vector, $vector)", QueryParameters={"vector": [1, 1, 1]})
