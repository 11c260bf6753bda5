"""Loads, includes, lists and extensions give the answers of an unsharded database."""

import json
import random

import pytest

from tests.sharding.databases import Pair, Refused, stable

ORDERS = [f"orders/{number}" for number in range(1, 41)]


def fill(database):
    generator = random.Random(1)
    database.ask("POST", "/admin/revisions/config", {"Default": {"Disabled": False}})
    database.store({f"Users/{number}": {"Name": f"user {number}"} for number in range(20)}, "Users")
    for id in ORDERS:
        lines = [{"User": generator.randrange(25)} for _ in range(2)]
        database.store({id: {"User": f"users/{generator.randrange(25)}", "Lines": lines, "Key": "taken"}}, "Orders")
    for number, id in enumerate(ORDERS[:6]):
        increment = {"Type": "Increment", "CounterName": "Likes", "Delta": number + 1}
        database.ask("POST", "/counters", {"Documents": [{"DocumentId": id, "Operations": [increment]}]})
        appends = [
            {"Timestamp": f"2020-01-0{day}T00:00:00Z", "Values": [day], "Tag": f"users/{day}"} for day in range(1, 7)
        ]
        database.ask("POST", "/timeseries", {"Name": "Rate", "Appends": appends}, docId=id)
        database.ask("PUT", "/attachments", generator.randbytes(number * 90_000), id=id, name='a"}]}')
    database.ask("PUT", "/cmpxchg", {"Object": 1}, key="taken", index=0)
    for id in ORDERS[-5:]:
        database.ask("DELETE", "/docs", id=id)


@pytest.fixture(scope="module")
def filled(cluster):
    with cluster.database() as plain, cluster.database(3) as sharded:
        fill(plain)
        fill(sharded)
        yield Pair(plain, sharded.through(cluster.nodes[1]))


@pytest.mark.parametrize(
    "query",
    [
        {"id": [*ORDERS, "missing/1", "ORDERS/3", ""]},
        {"id": ORDERS, "metadataOnly": "true", "include": "User"},
        {"id": ORDERS[0], "include": ["User", "Lines[].User(users/)"]},
        {"id": [*ORDERS, "users/3"], "include": ["User", "Lines[].User(users/)"]},
        {"id": "missing/1", "include": "User"},
        {"id": ORDERS[:9], "counter": ["Likes", "Other"]},
        {"id": ORDERS[:9], "timeseries": "Rate", "from": "", "to": "", "include": "User"},
        {"id": ORDERS[:9], "cmpxchg": "Key"},
        {"startsWith": "orders/"},
        {"startsWith": "", "start": 7, "pageSize": 40, "metadataOnly": "true"},
        {"startsWith": "orders/", "matches": "1*|2?", "exclude": "15", "startAfter": "orders/11"},
        {"start": 3, "pageSize": 20},
        {"pageSize": 0},
    ],
    ids=str,
)
def test_documents(filled, query):
    filled.same("GET", "/docs", ignored=["Index"], **query)


@pytest.mark.parametrize(
    ("path", "query"),
    [
        ("/streams/docs", {"startsWith": "users/", "start": 2}),
        ("/collections/docs", {"name": "orders", "start": 1, "pageSize": 12}),
        ("/collections/preview", {"name": "Orders"}),
        ("/collections/stats", {}),
        ("/revisions", {"id": "orders/2"}),
        ("/revisions/bin", {"start": 1}),
        ("/revisions/resolved", {}),
        ("/replication/conflicts", {}),
        ("/timeseries", {"docId": "orders/1", "name": "Rate", "includeTags": "true"}),
    ],
    ids=str,
)
def test_lists_and_extensions(filled, path, query):
    filled.same("GET", path, **query)


def test_statistics_are_those_of_the_whole_database(filled):
    filled.same("GET", "/stats/essential", ignored=["CountOfUniqueAttachments"])
    assert filled.sharded.ask("GET", "/stats/detailed")["CountOfCompareExchange"] == 1


def test_counters_of_many_documents_are_read_in_one_request(filled):
    for operation in ({"Type": "Get", "CounterName": "Likes"}, {"Type": "GetAll"}):
        filled.same(
            "POST", "/counters", {"Documents": [{"DocumentId": id, "Operations": [operation]} for id in ORDERS[:6]]}
        )


def test_attachments_come_in_the_order_of_the_request(filled):
    named = [{"DocumentId": id, "Name": 'A"}]}'} for id in reversed(ORDERS[:8])]

    def downloaded(database):
        body = database.send("POST", "/attachments/bulk", {"Attachments": named}).body
        listing, end = json.JSONDecoder().raw_decode(body.decode("latin-1"))
        return stable(listing), body[end:]

    assert downloaded(filled.sharded) == downloaded(filled.plain)


def test_revisions_are_found_by_change_vector(filled):
    db = filled.sharded
    vectors = [db.ask("GET", "/revisions", id=id)["Results"][0]["@metadata"]["@change-vector"] for id in ORDERS[:8]]
    found = db.ask("GET", "/revisions", changeVector=[*vectors, "A:9999-AAAAAAAAAAAAAAAAAAAAAA"])["Results"]
    assert [revision and revision["@metadata"]["@id"] for revision in found] == [*ORDERS[:8], None]


def test_json_that_is_not_strict_is_read_as_without_shards(pair):
    pair.store({f"things/{number}": {"Size": number} for number in range(6)})
    query = b"""{'Query': 'from Things where Size < $most order by Size as long', 'WaitForNonStaleResults': true,
        'QueryParameters': {'most': 4}}"""
    for database in pair:
        assert [thing["Size"] for thing in database.ask("POST", "/queries", query)["Results"]] == [0, 1, 2, 3]
    assert len(pair.same("POST", "/docs", b"{'Ids': ['things/1', 'things/2', 'things/3']}")["Results"]) == 3


def test_a_cached_load_is_refreshed_when_an_included_document_changes(db):
    order, user = db.id_in(0), db.id_in(1, "users/")
    db.store({order: {"User": user}, user: {}})
    query = {"id": order, "include": "User"}
    cached = {"If-None-Match": db.send("GET", "/docs", **query).headers["ETag"]}
    assert db.send("GET", "/docs", headers=cached, **query).status == 304
    db.store({user: {"Changed": True}})
    assert db.send("GET", "/docs", headers=cached, **query).json["Includes"][user]["Changed"]


def test_large_loads_and_lists_are_streamed_whole(pair):
    ids = [f"things/{number}" for number in range(4_000)]
    pair.store({id: {"Text": "x" * (5_000_000 if number < 6 else 10)} for number, id in enumerate(ids)})
    assert len(pair.same("POST", "/docs", {"Ids": ids})["Results"]) == 4_000
    lines = pair.sharded.send("GET", "/streams/docs", startsWith="things/", format="jsonl").body.splitlines()
    assert [json.loads(line)["@metadata"]["@id"] for line in lines] == sorted(ids)


def test_documents_of_several_shards_are_reverted_together(db):
    db.ask("POST", "/admin/revisions/config", {"Default": {"Disabled": False}})
    ids = [db.id_in(shard) for shard in range(3)]
    vectors = {result["@id"]: result["@change-vector"] for result in db.store({id: {"Count": 1} for id in ids})}
    db.store({id: {"Count": 2} for id in ids})
    with pytest.raises(Refused, match="doesn't exist"):
        db.ask("POST", "/revisions/revert/docs", {"IdToChangeVector": {**vectors, ids[2]: vectors[ids[0]]}})
    assert [db.load(id)["Count"] for id in ids] == [2, 2, 2]
    db.ask("POST", "/revisions/revert/docs", {"IdToChangeVector": vectors})
    assert [db.load(id)["Count"] for id in ids] == [1, 1, 1]
    assert db.ask("DELETE", "/admin/revisions", {"DocumentIds": ids}) == {"TotalDeletes": 9}


def test_operations_on_revisions_and_schemas_cover_all_shards(pair):
    def finished(path, body, ignored=()):
        expected, found = (stable(database.finish(database.ask("POST", path, body)), ignored) for database in pair)
        assert found == expected
        return found

    ids = [f"things/{number}" for number in range(12)]
    for database in pair:
        database.ask("POST", "/admin/revisions/config", {"Default": {"Disabled": False}})
        database.store({id: {"Count": 1} for id in ids})
    moment = pair.sharded.store({"mark/1": {}}, "Marks")[0]["@last-modified"]
    pair.store({id: {"Count": "two"} for id in ids[:9]})

    schema = json.dumps({"properties": {"Count": {"type": "integer"}}})
    order = {"Collection": "Things", "SchemaDefinition": schema}
    assert finished("/schema-validation/validate", order, ["LastEtag"])["ErrorCount"] == 9
    assert finished("/revisions/revert", {"Time": moment, "Collections": ["Things"]})["RevertedDocuments"] == 9
    assert [pair.sharded.load(id)["Count"] for id in ids] == [1] * 12
    for database in pair:
        database.ask("POST", "/admin/revisions/config", {"Default": {"MinimumRevisionsToKeep": 1}})
    assert finished("/admin/revisions/config/enforce", {"Collections": ["Things"]})["RemovedRevisions"] == 18
