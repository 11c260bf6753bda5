"""Instances that are written or compared where no annotation describes them."""

import asyncio
from collections import OrderedDict
from dataclasses import dataclass, make_dataclass
from decimal import Decimal
from typing import Any

import attrs
import msgspec
import pandas as pd
import pydantic
import pytest

import pynori


@pynori.marked("inflow")
@dataclass
class Inflow:
    amount: Decimal


@pynori.marked("outflow", formerly=["Payment"])
@dataclass
class Outflow:
    amount: Decimal


@dataclass
class Fee(Outflow):
    pass


@dataclass
class Posting:
    entry: Inflow | Outflow


@dataclass
class Parcel:
    content: Any


@dataclass
class Shipment:
    parcel: Parcel


@pynori.marked("attrs-note")
@attrs.define
class AttrsNote:
    text: str


@pynori.marked("struct-note")
class StructNote(msgspec.Struct):
    text: str


class Memo(pydantic.BaseModel):
    pass


@pynori.marked("model-note")
class ModelNote(Memo):
    text: str


class Binder(pydantic.BaseModel, extra="allow"):
    memo: Memo


AMOUNT = Decimal("1234567890123456.70")


@pytest.mark.parametrize("entry", [Outflow(AMOUNT), Fee(AMOUNT)], ids=["marked", "subclass"])
def test_each_writer_keeps_the_class_and_the_digits(db, entry):
    rows = db.collection("Postings")
    db.put("postings/instance", Posting(entry))
    db.put("postings/dict", {"entry": entry})
    with db.batch() as batch:
        batch.put("postings/batch", {"entry": entry})
    rows.put(Posting(entry))
    rows.put({"entry": entry})
    rows.put_many([{"entry": entry}, {"entry": entry}])
    rows.put_many(pd.DataFrame({"entry": [entry]}))
    db.collection("Postings", unique=["way"]).upsert({"way": "upsert", "entry": entry}, on="way")
    keys = [rows.put({"way": way, "entry": Inflow(AMOUNT)}) for way in ("field", "function", "session", "condition")]
    rows.update(keys[0], entry=entry)
    rows.update(keys[1], lambda row: row.update(entry=entry))
    with db.session() as session:
        session.get(rows, keys[2])["entry"] = entry
    rows.where(rows.fields.way == "condition").update(entry=entry)

    postings = list(db.collection(Posting))
    assert postings == [Posting(entry)] * 13
    assert {str(posting.entry.amount) for posting in postings} == {str(AMOUNT)}


def test_asyncio_stores_marks():
    async def store_and_load():
        async with pynori.aopen("mem://") as db:
            await db.put("postings/1", {"entry": Outflow(Decimal(1))})
            return await db.get("postings/1")

    assert asyncio.run(store_and_load()) == {"entry": {"@class": "outflow", "amount": 1}}


def test_an_instance_equals_its_stored_form_with_any_of_its_marks_or_none(db):
    rows = db.collection("Postings")
    for mark in ("outflow", "Payment", None, "inflow"):
        entry = {"amount": 1} if mark is None else {"@class": mark, "amount": 1}
        rows.put({"mark": mark, "entry": entry, "postings": [{"entry": entry}]})
    wanted = Outflow(Decimal(1))

    assert rows.where(rows.fields.entry == wanted).count() == 3
    assert rows.where(rows.fields.entry == Outflow(Decimal(2))).count() == 0
    assert rows.where(rows.fields.postings.contains(Posting(wanted))).count() == 3
    assert rows.where(rows.fields.entry != wanted).delete() == 1
    assert {row["mark"] for row in rows} == {"outflow", "Payment", None}


def test_an_instance_without_a_declared_mark_equals_what_a_union_stores(memory):
    rows = memory.collection("Rows")
    rows.put({"item": {"@class": "Parcel", "content": 1}})
    assert rows.where(rows.fields.item != Parcel(1)).count() == 0
    assert rows.where(rows.fields.item == {"content": 1}).count() == 0


@pytest.mark.parametrize(
    ("note", "mark"),
    [(AttrsNote("a"), "attrs-note"), (StructNote("a"), "struct-note"), (ModelNote(text="a"), "model-note")],
)
def test_marks_are_stored_at_any_depth(memory, note, mark):
    stored = {"@class": mark, "text": "a"}
    reordered = OrderedDict(first=note, second={"text": "b"})
    reordered.move_to_end("first")
    cases = [
        (note, stored),
        ({"notes": ({1: [note]},)}, {"notes": [{"1": [stored]}]}),
        ({"notes": reordered}, {"notes": {"first": stored, "second": {"text": "b"}}}),
        (Shipment(Parcel([note])), {"parcel": {"content": [stored]}}),
    ]
    for value, expected in cases:
        memory.put("rows/1", value, collection="Rows")
        assert memory.get("rows/1") == expected


def test_a_model_keeps_the_fields_and_marks_of_subclasses_and_extras(memory):
    memory.put("binders/1", Binder(memo=ModelNote(text="a"), loose=ModelNote(text="b")))
    assert memory.get("binders/1") == {
        "memo": {"@class": "model-note", "text": "a"},
        "loose": {"@class": "model-note", "text": "b"},
    }


def test_classes_without_a_declared_mark_are_stored_without_one(memory):
    memory.put("rows/1", {"shipment": Shipment(Parcel(1))})
    assert memory.get("rows/1") == {"shipment": {"parcel": {"content": 1}}}


def test_an_instance_equals_what_each_writer_stores_for_it(memory):
    class Reminder(Memo):
        day: int

    @dataclass
    class Shelf:
        binder: Binder

    binder = Binder(memo=Reminder(day=1))
    rows = memory.collection("Rows")
    alone = rows.put({"binder": binder})
    beside_marked = rows.put({"binder": binder, "note": StructNote("a")})
    memory.collection(Shelf, "Rows").put(Shelf(binder))
    assert rows[alone]["binder"] == rows[beside_marked]["binder"]
    assert rows.where(rows.fields.binder == binder).count() == 3


def test_marks_need_no_resolvable_annotations(memory):
    envelope = pynori.marked("envelope")(make_dataclass("Envelope", [("content", "NeverImported")]))
    memory.put("rows/1", envelope(StructNote("a")))
    assert memory.get("rows/1") == {"@class": "envelope", "content": {"@class": "struct-note", "text": "a"}}
