"""The engine evaluates field expressions within queries, with Python's results, and a page takes one request.

`python -m tests.api.test_field_filters FIRST_SEED LAST_SEED` compares more cases.
"""

import random
import sys
import warnings
from collections import Counter
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta, timezone

import msgspec
import pydantic
import pytest
from pynori_core.conditions import passes
from pynori_core.encoding import Document

import pynori
from pynori.api.backend import Query
from pynori.api.edit_types import NeedsClient
from pynori.api.querying import matching
from pynori.api.querying.edit_plans import filter_plan
from pynori.client.http import HttpClient
from pynori.errors import InvalidArgument, InvalidQuery
from tests.api.test_edits import Row, RowModel, random_condition, random_document, random_tree


@dataclass
class Item:
    shop: int
    price: float
    name: str
    tags: list[str] = field(default_factory=list)
    id: str | None = None


def fill(db, kind=dict, count=300):
    items = db.collection(kind, "Items")
    items.put_many(
        {"shop": number % 3, "price": number + 0.5, "name": f"n{number:03}", "tags": ["old"] * (number % 100 != 99)}
        for number in range(count)
    )
    return items


@pytest.fixture
def rows_read(monkeypatch):
    """A list with an entry for each document that a read by condition has received."""
    texts = []
    create = matching.Row

    def note(documents, text):
        texts.append(text)
        return create(documents, text)

    monkeypatch.setattr(matching, "Row", note)
    return texts


def verdict_of(plan, id, document):
    """Return whether the engine finds that a condition holds, or None if that is undecided."""

    def passes_with(**flags):
        return passes(Document.from_json(msgspec.json.encode(msgspec.structs.replace(plan, **flags))), id, document)

    return None if passes_with(passes_matches=False) else passes_with(passes_undecided=False)


def compare(db, kind, seeds):
    """Return how often the engine has given each verdict."""
    rows = db.collection(kind, "Rows")
    verdicts = Counter()
    for seed in seeds:
        rand = random.Random(seed)
        stored = db.backend.read(db.put(f"Rows/{seed % 3}", random_document(rand, seed)).id)
        record = matching.Row(rows.documents, stored.json).record
        for _ in range(20):
            try:
                condition = random_condition(rand, rows.fields)
                plan = filter_plan(rows.model, condition)
            except NeedsClient, InvalidArgument:
                continue
            verdict = verdict_of(plan, stored.id, Document.from_json(stored.json))
            assert verdict in (None, condition._holds(record, ())), f"seed {seed}: {condition} on {stored.json}"
            verdicts[verdict] += 1
    return verdicts


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("kind", [dict, Row, RowModel])
def test_a_verdict_of_the_engine_is_that_of_python(memory, kind):
    verdicts = compare(memory, kind, range(300))
    assert min(verdicts[True], verdicts[False]) > 1_000 and verdicts[None]


def test_only_matches_reach_the_program_and_a_count_reads_none(db, rows_read):
    items = fill(db)
    is_old = items.fields.tags.contains("old")
    assert items.where(is_old).count() == 297 and not rows_read
    assert [item["name"] for item in items.where(~is_old)] == ["n099", "n199", "n299"]
    assert len(rows_read) == 3


def test_the_program_decides_what_the_engine_leaves_undecided(db):
    items = fill(db, count=10)
    items.put_many([{"tags": [{"a": 1}, "old"]}, {"tags": [["old"]]}] * 600)
    assert items.where(items.fields.tags.contains("old")).count() == 610
    assert len(items.where(~items.fields.tags.contains("old")).all()) == 600


@pytest.mark.parametrize("options", [{}, {"allow_stale": True}], ids=["waiting", "stale"])
@pytest.mark.parametrize("kind", [dict, Item])
def test_a_sorted_page_with_its_total_is_one_request(url, requests_of, kind, options):
    with pynori.open(url, **options) as db:
        items = fill(db, kind)
        fields = items.fields
        of_shop = items.where(fields.shop == 1)
        sent = requests_of(db)
        for key in (-fields.price, -fields.name):
            page = of_shop.order_by(key).offset(1).limit(2).all()
            assert (page.ids, page.total) == (items.query("name in ('n295', 'n292') order by name desc").ids, 100)
        assert of_shop.limit(5).all().total == of_shop.count() == 100
        assert len(sent) == 6, sent


def test_conditions_on_ids_items_and_case_are_edited_in_one_request(url, requests_of):
    with pynori.open(url) as db:
        items = fill(db, count=2_000)
        fields = items.fields
        id = items.put({"name": "Spade", "stock": 1, "tags": ["old"], "lines": [{"count": 1}, {"count": 5}]})
        sent = requests_of(db)
        in_stock = items.where(fields.id == id, fields.stock > 0)
        assert [in_stock.update(stock=fields.stock - 1) for _ in range(2)] == [1, 0]
        assert items.where(fields.lines.any(lambda line: line.count > 4)).update(large=True) == 1
        assert items.where(fields.name.equals_ignoring_case("SPADE")).delete() == 1
        assert items.where(~fields.tags.contains("old")).delete() == 20
        assert sent == ["bulk_docs/edit"] * 5


def test_a_count_leaves_out_expired_documents_once_another_program_enables_expiration(late_first_sweep, url):
    with pynori.open(url) as db, pynori.open(url) as other:
        items = fill(db, Item, 3)
        metadata = {"@collection": "Items", "@expires": "2020-01-01T00:00:00Z"}
        db.put("items/old", {"shop": 1, "price": 1, "name": "n001", "@metadata": metadata})
        selections = [items.where(items.fields.shop == 1), items.where(items.fields.name.endswith("n001"))]
        assert [selection.count() for selection in selections] == [2, 2]
        other.backend.operations.configure("Expiration", {"Disabled": False, "DeleteFrequencyInSec": 3_600})
        assert [selection.count() for selection in selections] == [1, 1]


@pytest.mark.parametrize("read", [pynori.Selection.count, lambda selection: len(selection.all())], ids=["count", "all"])
@pytest.mark.parametrize(("tags", "expected"), [(["old"], [3]), (["new"], [3, 4]), ([["old"]], [3, 4])])
def test_only_a_new_match_outdates_a_transaction(url, read, tags, expected):
    with pynori.open(url) as db, pynori.open(url) as rival:
        items = fill(db)
        counts = []

        def report(session):
            counts.append(read(session.where(items, ~items.fields.tags.contains("old"))))
            if len(counts) == 1:
                rival.collection("Items").put({"tags": tags})
            session.put({"count": counts[-1]}, id="reports/1")

        db.transaction(report)
        assert counts == expected


@pytest.mark.parametrize("is_descending", [False, True])
def test_a_page_by_timestamp_strings_reads_few_documents(db, rows_read, is_descending):
    rand = random.Random(0)
    times = [datetime(2026, 3, 1, tzinfo=UTC) + timedelta(minutes=rand.randrange(600)) for _ in range(500)]
    times += [times[0].astimezone(timezone(timedelta(hours=hours))) for hours in (-12, 12)]
    expected = sorted(((time.isoformat(), serial) for serial, time in enumerate(times)), reverse=is_descending)
    events = db.collection("Events")
    events.put_many({"at": time.isoformat(), "serial": serial} for serial, time in enumerate(times))
    keys = [-key if is_descending else key for key in (events.fields.at, events.fields.serial)]
    assert [(event["at"], event["serial"]) for event in events.where().order_by(*keys).limit(5)] == expected[:5]
    assert len(rows_read) < 30


def test_dates_that_are_stored_with_zones_are_sorted_as_equal(memory):
    class Visit(pydantic.BaseModel):
        day: date
        rank: int

    days = ["2026-03-03T00:00:00-05:00", "2026-03-03", "2026-03-03T00:00:00+09:00"]
    memory.collection("Visits").put_many({"day": day, "rank": rank} for rank, day in enumerate(days))
    visits = memory.collection(Visit)
    assert visits.where().order_by(visits.fields.day, visits.fields.rank).first().rank == 0


@pytest.mark.parametrize("where", ["", "where shop < 9", "where startsWith(id(), 'items/')"])
@pytest.mark.parametrize(("page_size", "total"), [(0, 100), (5, 5), (500, 100)])
def test_both_forms_of_the_filter_count_what_has_passed(server, url, where, page_size, total):
    with pynori.open(url) as db, HttpClient(server.url) as client:
        items = fill(db)
        plan = msgspec.json.encode(filter_plan(items.model, items.fields.shop == 1)).decode()
        text = f"from Items {where} filter pynori.holds($plan)"
        body = {"Query": text, "QueryParameters": {"plan": plan}, "PageSize": page_size, "WaitForNonStaleResults": True}
        for is_native in ("true", "false"):
            response = client.call("POST", f"/databases/{db.name}/queries?nativeStages={is_native}", body)
            assert response["TotalResults"] == total
            assert [result["shop"] for result in response["Results"]] == [1] * min(page_size, total)


@pytest.mark.parametrize("read", [pynori.Selection.count, lambda selection: selection.limit(2).all().total])
def test_a_database_that_refuses_the_filter_gives_the_same_results(db, monkeypatch, read):
    ask = matching.Matching.query_for

    def with_unknown_function(self, lookup):
        text, query = ask(self, lookup)
        return text, Query(query.body.replace(b"pynori.holds", b"pynori.holdsNot"))

    monkeypatch.setattr(matching.Matching, "query_for", with_unknown_function)
    items = fill(db)
    assert read(items.where(~items.fields.tags.contains("old"))) == 3


def test_a_malformed_filter_is_refused_or_undecided(memory):
    memory.put("rows/1", {"n": [1, {"n": "a"}], "box": {"n": "a"}})
    query = "from Rows filter pynori.holds($plan)"
    for plan in (1, None, "{", "[]", " " * 70_000 + "{}"):
        with pytest.raises(InvalidQuery, match="plan"):
            memory.query(query, plan=plan)
    with pytest.raises(InvalidQuery, match=r"pynori\.holds"):
        memory.query(query + " and n = 1", plan="{}")
    rand = random.Random(0)
    for _ in range(2_000):
        tree = random_tree(rand)
        plan = {"Where": ["or", tree, ["not", tree]], "PassesMatches": True, "PassesUndecided": True}
        assert memory.query(query, plan=msgspec.json.encode(plan).decode()).ids == ["rows/1"]


if __name__ == "__main__":
    warnings.simplefilter("ignore")
    for compared in (dict, Row, RowModel):
        with pynori.open("mem://") as database:
            print(compared.__name__, compare(database, compared, range(*map(int, sys.argv[1:]))))
