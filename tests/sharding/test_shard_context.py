"""A query with a shard context reads only the shards of its ids."""

import pytest

import pynori
from pynori.errors import InvalidArgument
from tests.sharding.databases import Refused
from tests.sharding.test_indexes import BY_KIND, COUNTS

DOCUMENTS = {f"things/{n}": {"Serial": n, "Kind": f"k{n % 3}"} for n in range(30)}
TEXTS = (
    "from Things where Serial > 5 order by Serial as long desc select Serial limit 2, 9",
    "from Things where id() in ('things/1', 'things/2', 'things/3', 'things/4') order by Serial select Serial",
    "from Things group by Kind order by Kind select Kind, count()",
    "from Things group by Kind order by Kind select Kind, avg(Serial)",
    "from index ByKind select facet(Kind)",
    "from index Counts order by Kind",
)


def fill(database, documents):
    database.store(documents)
    database.ask("PUT", "/admin/indexes", {"Indexes": [BY_KIND, COUNTS]})


def documents_in(db, shards):
    return {id: document for id, document in DOCUMENTS.items() if db.shard_of(id) in shards}


def rows(database, text, context=None):
    response = database.query(text, QueryParameters={"__shardContext": context})
    return [row | {"@metadata": None} for row in response["Results"]]


def test_results_are_those_of_a_database_with_only_the_selected_shards(cluster, db):
    fill(db, DOCUMENTS)
    ids = [db.id_in(shard) for shard in range(3)]
    for context, shards in (
        (ids[0], {0}),
        ({"DocumentIds": [f"absent/1${ids[1].upper()}"], "Prefixes": []}, {1}),
        ([ids[2], ids[0], ids[2]], {0, 2}),
        ({"DocumentIds": ids[:1], "Prefixes": ["things/"]}, {0, 1, 2}),
    ):
        with cluster.database() as plain:
            fill(plain, documents_in(db, shards))
            for text in TEXTS:
                assert rows(db, text, context) == rows(plain, text), (text, context)
    with pytest.raises(Refused, match="must name document ids"):
        rows(db, TEXTS[0], {"DocumentIds": [3]})


def test_a_deletion_spares_the_other_shards(db):
    db.store(DOCUMENTS)
    query = {"Query": "from Things", "QueryParameters": {"__shardContext": db.id_in(1)}}
    db.finish(db.ask("DELETE", "/queries", query))
    assert {id for id in DOCUMENTS if db.load(id)} == documents_in(db, {0, 2}).keys()


def test_python_queries_take_a_shard_context(db):
    db.store(DOCUMENTS)
    expected = documents_in(db, {2})
    with pynori.open(f"{db.url}/{db.name}", topology_cache=False) as opened:
        things = opened.collection("Things")
        results = things.query("Serial >= $least", least=0, shard_context=db.id_in(2))
        assert {thing.id for thing in results} == expected.keys()
        assert things.count(shard_context=[db.id_in(2)]) == len(expected)
        assert len(things.query(shard_context=db.id_in(2)).to_pandas()) == len(expected)
        assert len(things.query("Serial = $shard_context", shard_context=3)) == 1
        with pytest.raises(InvalidArgument, match="shard_context"):
            things.query(shard_context=[])


def test_a_query_works_while_another_shard_is_down(own_cluster):
    with own_cluster.database(3) as db:
        fill(db, DOCUMENTS)
        topology = db.server.ask("GET", "/topology", name=db.name, shards="true")
        id = db.id_in(next(shard["Number"] for shard in topology["Shards"] if shard["Url"] == own_cluster.nodes[1].url))
        expected = [rows(db, text, id) for text in TEXTS]
        own_cluster.nodes[2].kill()
        assert [rows(db, text, id) for text in TEXTS] == expected
        with pytest.raises(Refused, match="unavailable"):
            rows(db, TEXTS[0])
        own_cluster.nodes[2].start()
