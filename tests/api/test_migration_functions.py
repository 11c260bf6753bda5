"""What the function of a migration may do with the values that it receives."""

import asyncio
import copy
import json
from dataclasses import dataclass
from decimal import Decimal

import msgspec
import pytest

import pynori
from pynori import Migration
from pynori.errors import InvalidArgument

EXACT = Decimal("1234567890123456.78")


@dataclass
class Row:
    price: Decimal


@dataclass
class FloatRow:
    price: float
    count: int


def test_a_function_of_a_collection_gets_plain_floats_that_keep_their_digits(memory):
    rows = memory.collection("Rows")
    id = rows.put({"old": [EXACT], "small": 0.00001})

    def move(row):
        assert msgspec.json.decode(msgspec.json.encode(row)) == row
        assert pynori.decimal_of(row["old"][0]) == EXACT
        return {"price": copy.deepcopy(row)["old"][0]}

    assert rows.migrate(move) == 1
    assert memory.collection(Row)[id] == Row(EXACT)


@pytest.mark.parametrize(
    "function",
    [
        lambda row: json.loads(json.dumps(row)) | {"count": 1},
        lambda row, step: json.dumps({**row, "count": 1}),
        lambda row: FloatRow(row["price"], 1),
    ],
)
def test_a_returned_document_keeps_the_digits_that_it_has_not_changed(memory, function):
    id = memory.collection(Row).put(Row(EXACT))
    assert memory.collection("Rows").migrate(function, name="count") == 1
    assert memory.collection(Row)[id] == Row(EXACT)


@pytest.mark.parametrize(
    ("keep", "change"),
    [
        (lambda row, step: row, lambda kept: kept.update(more=1)),
        (lambda row, step: step.get("totals/1"), lambda kept: kept["rows"].append(1)),
        (lambda row, step: step.get("totals/1")["rows"], lambda kept: kept.append(1)),
        (lambda row, step: step.get("totals/1").setdefault("new", {"rows": []})["rows"], lambda kept: kept.append(1)),
    ],
)
def test_a_change_to_a_document_of_an_earlier_call_is_refused(memory, keep, change):
    memory.put("totals/1", {"rows": []})
    rows = memory.collection("Rows")
    rows.put_many([{}, {}])
    kept = []
    copies = []

    def fold(row, step):
        if not kept:
            kept.append(keep(row, step))
            return
        own_copy = copy.deepcopy(kept[0])
        change(own_copy)
        copies.append(own_copy)
        step.delete(row.id)
        change(kept[0])

    with pytest.raises(InvalidArgument, match="read-only"):
        memory.migrate([Migration("fold", "Rows", fold)])
    assert len(copies) == 1
    assert len(rows) == 2


def test_a_field_moves_into_a_counter_once(db):
    pages = db.collection("Pages")
    ids = pages.put_many([{"views": 10}] * 3)

    def to_counter(page):
        pages.counters(page.id).increment("views", page.pop("views"))

    assert pages.migrate(to_counter) == 3
    assert [(pages[id], pages.counters(id).all()) for id in ids] == [({}, {"views": 10})] * 3


def test_a_replaced_document_can_still_be_read(memory):
    memory.put("rows/1", {"old": 1})

    def archive(row, step):
        step.put(row.id, {"new": 2}, replace=True)
        step.put("archives/1", row)

    memory.migrate([Migration("archive", "Rows", archive)])
    assert (memory.get("rows/1"), memory.get("archives/1")) == ({"new": 2}, {"old": 1})


def test_a_returned_document_does_not_discard_a_change_through_the_step(memory):
    memory.put("rows/1", {"count": 0})

    def count(row, step):
        result = {**row, "version": 2}
        step.get("rows/1")["count"] += 1
        return result

    with pytest.raises(InvalidArgument, match="in place"):
        memory.migrate([Migration("count", "Rows", count)])


def test_a_function_cannot_use_an_asyncio_handle(memory):
    memory.put("rows/1", {"city": "Ulm"})
    db = pynori.AsyncDatabase(memory)

    def split(row):
        db.put("addresses/1", {"city": row.pop("city")})

    with pytest.raises(InvalidArgument, match="cannot await"):
        asyncio.run(db.migrate([Migration("split", "Rows", split)]))
    assert memory.get("rows/1") == {"city": "Ulm"}


def test_a_number_that_is_read_through_the_database_keeps_its_digits(db):
    db.put("prices/1", {"price": EXACT})
    db.put("rows/1", {})
    db.migrate([Migration("copy", "Rows", lambda row: row.update(price=db.get("prices/1")["price"]))])
    assert db.collection(Row)[1] == Row(EXACT)
    assert type(db.get("prices/1")["price"]) is float


def test_the_first_migration_does_not_run_again_under_another_name(memory):
    memory.put("rows/1", {"price": 1})

    def to_cents(row):
        row["price"] *= 100

    memory.migrate([Migration("cents", "Rows", to_cents)])
    with pytest.raises(InvalidArgument, match="which the list lacks"):
        memory.migrate([Migration("to cents", "Rows", to_cents)])
    assert memory.get("rows/1") == {"price": 100}
