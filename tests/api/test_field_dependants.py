"""The rename of a field takes its declared indexes along, and stops at anything else that would miss it."""

from dataclasses import dataclass
from typing import Annotated

import msgspec
import pytest

from pynori import Formerly, Migration, Rename
from pynori.errors import MissedRename


@dataclass
class Page:
    hits: Annotated[int, Formerly("visits")] = 0


RENAME = [Migration("visits to hits", "Pages", Rename("visits", "hits"))]


def subscribe(db, condition, collection="Pages"):
    db.subscribe("busy", collection, condition).close()


def schema_of(*names):
    return {"type": "object", "properties": {name: {"type": "integer"} for name in names}}


MISSING = {
    "subscription": lambda db: subscribe(db, "visits > 5"),
    "field expression": lambda db: subscribe(db, db.collection("Pages").fields.visits > 5),
    "negated field expression": lambda db: subscribe(db, ~(db.collection("Pages").fields["visits[].a*/"] == 5)),
    "projection": lambda db: subscribe(db, "true select visits as hits"),
    "string": lambda db: subscribe(db, "visits > 5 and title != 'hits' and site.hits > 0"),
    "quoted argument": lambda db: subscribe(db, "exists('visits')"),
    "pattern": lambda db: db.collection("Pages").set_schema({"patternProperties": {"^visits$": {"type": "integer"}}}),
    "filter": lambda db: subscribe(db, "true filter visits > 5"),
    "loaded": lambda db: subscribe(db, "true select { seen: load(this.page).visits }", "Orders"),
    "one clause": lambda db: subscribe(db, "visits > 5 or hits > 5 select visits"),
    "index": lambda db: db.put_index("Busy", "map('Pages', page => ({v: page.visits, h: page.cache?.hits}))"),
    "index with a result of the new name": lambda db: db.put_index("Busy", "map('Pages', p => ({hits: p.visits}))"),
    "C# index": lambda db: db.put_index("Busy", "from page in docs.Pages select new { hits = page.visits }"),
    "index of all documents": lambda db: db.put_index("Busy", "from page in docs select new { page.visits }"),
    "schema": lambda db: db.collection("Pages").set_schema(schema_of("visits")),
    "nested schema": lambda db: db.collection("Pages").set_schema(
        {"properties": {"visits": {"type": "integer"}, "site": schema_of("hits")}}
    ),
}
FOLLOWING = {
    "subscription": lambda db: subscribe(db, "visits > 5 or hits > 5"),
    "field expression of the class": lambda db: subscribe(db, db.collection(Page).fields.hits > 5, Page),
    "field expression of another field": lambda db: subscribe(db, db.collection("Pages").fields.site.visits > 5),
    "quoted arguments": lambda db: subscribe(db, "exists('visits') or exists('hits')"),
    "result of the old name": lambda db: subscribe(db, "true select hits as visits"),
    "subscription of the class": lambda db: db.subscribe("busy", Page, "hits > 5").close(),
    "subscription of another collection": lambda db: subscribe(db, "visits > 5", "Shops"),
    "subscription of another field": lambda db: subscribe(db, "revisits > 5"),
    "index": lambda db: db.put_index("Busy", "map('Pages', page => ({hits: page.hits}))"),
    "schema": lambda db: db.collection("Pages").set_schema(schema_of("visits", "hits")),
    "schema of the class": lambda db: db.collection(Page).set_schema(),
}


@pytest.fixture
def pages(db):
    pages = db.collection("Pages")
    pages.put({"visits": 10}, id=1)
    return pages


@pytest.mark.parametrize("define", MISSING.values(), ids=MISSING)
def test_a_rename_stops_at_what_uses_only_the_old_name(db, pages, define):
    define(db)
    for is_dry in (True, False):
        with pytest.raises(MissedRename, match=r"the (subscription 'busy'|index 'Busy'|schema of 'Pages')"):
            db.migrate(RENAME, dry_run=is_dry)
    assert list(pages) == [{"visits": 10}]


@pytest.mark.parametrize("define", FOLLOWING.values(), ids=FOLLOWING)
def test_a_rename_passes_what_follows_it(db, pages, define):
    define(db)
    db.collection(Page).put(Page(3), id=2)
    db.migrate(RENAME)
    assert (pages[1], pages[2]) == ({"hits": 10}, {"hits": 3})


def test_a_keyword_of_a_schema_is_not_a_field(db, pages):
    pages.set_schema(schema_of("visits"))
    with pytest.raises(MissedRename):
        db.migrate([Migration("to a keyword", pages, Rename("visits", "type"))])
    pages.update(1, type="home")
    db.migrate([Migration("from a keyword", pages, Rename("type", "kind"))])
    assert pages[1] == {"visits": 10, "kind": "home"}


def test_a_subscription_and_an_index_can_follow_a_field_into_an_object(db, pages):
    subscribe(db, "visits > 5 or counts.visits > 5")
    db.put_index("Busy", "map('Pages', page => ({count: page.counts?.visits}))")
    db.migrate([Migration("into counts", pages, Rename("visits", "counts.visits"))])
    assert pages[1] == {"counts": {"visits": 10}}


def test_a_keyword_of_a_query_is_not_a_field(db, pages):
    pages.update(1, {"from": "ada", "id": "x"})
    subscribe(db, "id() != null")
    db.migrate([Migration("a", pages, Rename("from", "sender")), Migration("b", pages, Rename("id", "key"))])
    assert pages[1] == {"visits": 10, "sender": "ada", "key": "x"}


def test_a_refused_rename_runs_after_its_obstacle_is_gone(db, pages):
    subscribe(db, "visits > 5")
    with pytest.raises(MissedRename):
        db.migrate(RENAME)
    db.delete_subscription("busy")
    db.migrate(RENAME)
    assert pages[1] == {"hits": 10}


def test_a_new_database_replays_a_rename_whose_old_name_is_in_use_again(db):
    subscribe(db, "visits > 5")
    db.migrate(RENAME)
    assert [state.name for state in db.migrations() if state.finished] == ["visits to hits"]


def test_a_declared_index_follows_a_rename(db):
    db.collection("Pages", indexes=[("site", "-visits")]).put({"site": "a", "visits": 10})
    db.migrate(RENAME)
    assert list(db.catalog()["Pages"].indexes.values()) == [("site", "-hits")]


def test_a_subscription_keeps_its_position_and_its_workers_when_its_class_gains_the_new_name(db, pages):
    class Old(msgspec.Struct):
        hits: int = msgspec.field(name="visits")

    def start(kind):
        source = db.collection(kind, "Pages")
        return db.subscribe("busy", source, source.fields.hits > 5, timeout=0)

    old_worker = start(Old)
    assert [len(batch) for batch in old_worker] == [1]
    with pytest.raises(MissedRename):
        db.migrate(RENAME)
    new_worker = start(Page)
    assert list(new_worker) == list(old_worker) == []
    db.migrate(RENAME)
    assert [page for batch in new_worker for page in batch] == [Page(10)]
