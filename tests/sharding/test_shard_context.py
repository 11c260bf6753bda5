"""A query with a shard context reads only the shards of its ids."""

from dataclasses import dataclass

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


@dataclass
class Thing:
    Serial: int
    Kind: str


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


def test_a_selection_reads_and_writes_only_the_shards_of_its_context(db):
    db.store(DOCUMENTS)
    serials = sorted(document["Serial"] for document in documents_in(db, {2}).values())
    with pynori.open(f"{db.url}/{db.name}", topology_cache=False) as opened:
        things = opened.collection(Thing)
        thing = things.fields
        selected = things.where(shard_context=db.id_in(2)).where(thing.Serial >= 0)
        assert [match.Serial for match in selected.order_by(thing.Serial).limit(3).offset(1)] == serials[1:4]
        assert selected.count() == len(serials)
        assert selected.sum(thing.Serial) == sum(serials)
        assert sorted(selected.distinct(thing.Serial)) == serials
        assert sum(group["n"] for group in selected.group_by(thing.Kind, n=pynori.Count())) == len(serials)
        assert things.where("Serial = $shard_context", shard_context=3).count() == 1
        with opened.session() as session:
            assert session.where(Thing, shard_context=db.id_in(2)).count() == len(serials)
        assert selected.update(Kind="changed") == things.count("Kind = 'changed'") == len(serials)
        assert selected.delete() == len(serials)
        in_shard = opened.collection("Things").where(shard_context=db.id_in(1))
        with pytest.raises(pynori.errors.InvalidArgument, match="also needs a condition"):
            in_shard.delete()
        in_shard.where("true").delete()
    assert {id for id in DOCUMENTS if db.load(id)} == documents_in(db, {0}).keys()


def test_an_unsharded_database_ignores_the_context():
    with pynori.open("mem://") as opened:
        things = opened.collection(Thing)
        things.put_many([Thing(**document) for document in DOCUMENTS.values()])
        selected = things.where(things.fields.Serial < 5, shard_context="things/1")
        assert len(selected.all()) == selected.count() == selected.delete() == 5


def test_a_query_for_one_shard_gets_that_shards_own_response(db):
    fill(db, DOCUMENTS)
    query = {"Query": "from Things", "QueryParameters": {"__shardContext": db.id_in(1)}}
    direct = db.ask("POST", "/queries", query, shardNumber=1)
    assert db.ask("POST", "/queries", query)["ResultEtag"] == direct["ResultEtag"]
    assert db.ask("POST", "/streams/queries", query)["Results"] == direct["Results"]


def test_loads_and_includes_reach_beyond_the_context(db):
    near, far = db.id_in(0), db.id_in(1)
    db.store({near: {"Other": far}, far: {"Serial": 7}})
    for text in (
        "from Things as t load t.Other as o select o.Serial as Serial",
        "from Things as t select { Serial: load(t.Other).Serial }",
    ):
        assert [row["Serial"] for row in rows(db, text, near)] == [7]
    assert list(db.query("from Things include Other", QueryParameters={"__shardContext": near})["Includes"]) == [far]


def test_a_facet_setup_may_be_outside_the_context(db):
    fill(db, DOCUMENTS)
    context, setup = db.id_in(1), db.id_in(2, "facets/")
    db.store({setup: {"Facets": [{"FieldName": "Kind"}]}}, "FacetSetups")
    expected = rows(db, "from index ByKind select facet(Kind)", context)
    assert rows(db, f"from index ByKind select facet(id('{setup}'))", context) == expected


def test_a_query_works_while_another_shard_is_down(own_cluster):
    with own_cluster.database(3) as db:
        fill(db, DOCUMENTS)
        topology = db.server.ask("GET", "/topology", name=db.name, shards="true")
        id = db.id_in(next(shard["Number"] for shard in topology["Shards"] if shard["Url"] == own_cluster.nodes[1].url))
        expected = [rows(db, text, id) for text in TEXTS]
        own_cluster.nodes[2].kill()
        assert [rows(db, text, id) for text in TEXTS] == expected
        with pynori.open(f"{db.url}/{db.name}", topology_cache=False) as opened:
            serial = opened.collection(Thing).fields.Serial
            selected = opened.collection(Thing).where(serial >= 0, shard_context=id)
            assert selected.order_by(serial).limit(2).all().total == selected.count() > 0
            assert selected.sum(serial) == sum(thing.Serial for thing in selected)
            assert selected.update(Kind="changed") == selected.delete() > 0
        held = {"Query": "from Things", "QueryParameters": {"__shardContext": id}}
        assert db.ask("POST", "/queries/snapshots", {"Queries": [held]})["Id"]
        with pytest.raises(Refused, match="unavailable"):
            rows(db, TEXTS[0])
        own_cluster.nodes[2].start()
