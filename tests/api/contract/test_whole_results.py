"""An index never changes a result: a query sees all documents, or raises an error that names one which it cannot."""

import pytest

import pynori
from pynori.errors import IncompleteResult, OperationFailed
from tests.waiting import wait_until

WITHIN = "spatial.within(spatial.point(lat, lon), spatial.circle(50, 48, 11))"


def test_an_invalid_location_costs_only_its_own_field(db):
    shops = db.collection("Shops")
    S = shops.fields
    shops.put_many({"owner": 1, "lat": 48.1, "lon": 11.1} for _ in range(20))
    shops.put({"owner": 2, "lat": 139.7, "lon": 35.7})
    assert len(shops.query(f"owner = 1 and {WITHIN}")) == 20
    assert len(shops.query(f"owner = 2 or {WITHIN}")) == 21
    for _ in range(4):
        assert shops.count("owner = 2") == len(shops.where(S.owner == 2).all()) == 1
    assert shops.where(S.owner == 2).claim(owner=3) is not None
    assert shops.where(S.owner == 3).delete() == 1


def test_a_collection_of_invalid_locations_can_be_queried(db):
    shops = db.collection("Shops")
    shops.put_many({"owner": 1, "lat": 139.7, "lon": 35.7} for _ in range(200))
    assert len(shops.query(WITHIN)) == 0
    assert len(shops.query(f"owner = 1 or {WITHIN}")) == 200


def test_a_grouping_that_cannot_count_a_document_is_refused_until_that_is_gone(db):
    lists = db.collection("L")
    lists.put_many({"l": [1, 2]} for _ in range(10))
    text = "from L group by l[] select l[] as item, count() as n"
    for _ in range(4):
        assert [row["n"] for row in db.query(text)] == [10, 10]
    large = lists.put({"l": [1] * 70_000})
    for _ in range(3):
        with pytest.raises(IncompleteResult, match=large):
            db.query(text)
    lists.delete(large)
    assert [row["n"] for row in db.query(text)] == [10, 10]


@pytest.mark.parametrize("deleted_size", [4, 3])
def test_vectors_of_another_size_leave_no_trace(db, deleted_size):
    points = db.collection("Points")
    P = points.fields
    points.put_many({"size": 3, "v": [1.0, n, 0.0]} for n in range(20))
    assert len(points.nearest([1.0, 0.0, 0.0], 50, field=P.v)) == 20
    points.put_many({"size": 4, "v": [1.0, n, 0.0, 0.0]} for n in range(10))
    either = "size = 4 or vector.search(v, $v, 0, 50)"
    assert len(points.query(either, v=[1.0, 0.0, 0.0])) == 30
    assert len(points.nearest([1.0, 0.0, 0.0], 50, field=P.v)) == 20
    points.where(P.size == deleted_size).delete()
    left = points.nearest([1.0] * (7 - deleted_size), 50, field=P.v)
    assert len(left) == len(points) == (20 if deleted_size == 4 else 10)


@pytest.mark.parametrize(
    "map", ["map('Users', u => ({ n: 'a'.repeat(u.age - 1) }))", "from u in docs.Users select new { n = 1 / u.age }"]
)
def test_a_static_index_that_lacks_a_document_refuses_queries_until_it_is_corrected(db, map):
    users = db.collection("Users")
    users.put_many({"name": "Ada", "age": 1} for _ in range(40))
    db.put_index("Users/All", map)
    text = "from index 'Users/All'"
    assert len(db.query(text)) == 40
    first, second = users.put({"age": 0}), users.put({"age": 0})
    for _ in range(3):
        with pytest.raises(IncompleteResult, match=r"'users/.*allow_partial=True"):
            db.query(text)
    users.delete(first)
    with pytest.raises(IncompleteResult, match=f"(?i){second}"):
        db.query(text)
    users.update(second, name="Bob", age=2)
    assert len(db.query(text)) == 41


def test_a_new_definition_that_fails_is_not_hidden_by_the_old_one(db):
    db.collection("Rows").put_many({"n": number % 2} for number in range(40))
    text = "from index Rows where v = 1"
    db.put_index("Rows", "from r in docs.Rows select new { v = r.n }")
    assert len(db.query(text)) == 20
    db.put_index("Rows", "from r in docs.Rows select new { v = 10 / (int)r.n }")
    with pytest.raises(OperationFailed, match=r"new definition.*ReplacementOf/Rows"):
        wait_until(lambda: len(db.query(text)) != 20, 60)
    db.delete_index("ReplacementOf/Rows")
    assert len(db.query(text)) == 20


def test_a_corrected_reference_completes_an_index_and_partial_results_can_be_asked_for(tmp_path):
    text = "from index Bosses"
    with pynori.open(tmp_path) as db:
        db.put("bosses/1", {"name": "Ada"}, collection="Bosses")
        db.collection("Users").put_many({"boss": f"bosses/{1 + (n == 0)}"} for n in range(40))
        db.put_index("Bosses", "map('Users', u => { if (!load(u.boss, 'Bosses')) throw 1; return { n: 1 }; })")
        with pytest.raises(IncompleteResult):
            db.query(text)
    with pynori.open(tmp_path, allow_partial=True) as db:
        assert len(db.query(text)) == 39
    with pynori.open(tmp_path) as db:
        with pytest.raises(IncompleteResult):
            db.query(text)
        db.put("bosses/2", {"name": "Bob"}, collection="Bosses")
        assert len(db.query(text)) == 40
