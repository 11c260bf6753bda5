"""The standard library's containers and pydantic's special forms are stored, also under a derived schema."""

import enum
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field, make_dataclass
from datetime import datetime
from typing import Literal

import pytest
from pydantic import BaseModel, Json, create_model, model_serializer, model_validator

from pynori.errors import DocumentDoesNotFit, SchemaViolation


class Kind(enum.Enum):
    cat = "cat"
    dog = "dog"


class OpenKind(enum.StrEnum):
    known = "known"

    @classmethod
    def _missing_(cls, value):
        member = str.__new__(cls, value)
        member._name_ = member._value_ = value
        return member


class Point(BaseModel):
    x: int

    @model_serializer
    def as_text(self):
        return str(self.x)

    @model_validator(mode="before")
    @classmethod
    def from_text(cls, value):
        return {"x": value} if isinstance(value, str) else value


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Literal[Kind.cat], Kind.cat),
        (Literal[Kind.cat, "other"] | None, "other"),
        (defaultdict[str, list[int]], defaultdict(list, a=[1])),
        (OrderedDict[str, int], OrderedDict(b=1, a=2)),
        (Counter[str], Counter("aab")),
        (Counter[int], Counter([1, 1, 2])),
        (deque[int] | None, deque([1, 2])),
    ],
)
def test_a_dataclass_field_is_read_back_with_its_type(memory, kind, value):
    model = make_dataclass("Row", [("value", kind)])
    rows = memory.collection(model)
    rows.set_schema()
    read = rows[rows.put(model(value))].value
    assert repr(read) == repr(value)


def test_containers_behave_like_the_defaults_of_their_fields(memory):
    @dataclass
    class Visitor:
        recent: deque[int] = field(default_factory=lambda: deque(maxlen=2))
        credits: defaultdict[str, int] = field(default_factory=lambda: defaultdict(lambda: 10))

    visitors = memory.collection(Visitor)
    visitor = visitors[visitors.put(Visitor())]
    visitor.recent.extend([1, 2, 3])
    assert list(visitor.recent) == [2, 3]
    assert visitor.credits["new"] == 10
    longer_id = memory.collection("Visitors").put({"recent": [1, 2, 3]})
    assert list(visitors[longer_id].recent) == [1, 2, 3]


def test_a_new_order_of_an_ordered_dict_is_stored(memory):
    model = make_dataclass("Row", [("value", OrderedDict[str, int])])
    rows = memory.collection(model)
    id = rows.put(model(OrderedDict(a=1, b=2)))
    rows.update(id, lambda row: row.value.move_to_end("a"))
    assert list(rows[id].value) == ["b", "a"]


def test_a_literal_refuses_another_member_of_its_enum(memory):
    id = memory.collection("Rows").put({"value": "dog"})
    with pytest.raises(DocumentDoesNotFit, match="cat"):
        memory.collection(make_dataclass("Row", [("value", Literal[Kind.cat])])).get(id)


@pytest.mark.parametrize(
    ("kind", "value"),
    [(Counter[str], {"a": 2}), (Json[list[int]], "[1]"), (Point, Point(x=1)), (OpenKind, "unlisted")],
)
def test_a_derived_schema_accepts_what_its_model_stores(memory, kind, value):
    model = create_model("Row", value=(kind, ...), number=(int, 0))
    rows = memory.collection(model)
    rows.set_schema()
    id = rows.put(model(value=value))
    assert rows[id] == model(value=value)
    with pytest.raises(SchemaViolation):
        memory.collection("Rows").update(id, number="one")


def test_the_last_nanosecond_of_a_year_is_read_in_that_year(memory):
    text = "2024-12-31T23:59:59.999999999"
    id = memory.collection("Rows").put({"at": text, "ends": [text], "text": text})
    model = make_dataclass("Row", [("at", datetime | None), ("ends", list[datetime]), ("text", str)])
    rows = memory.collection(model)
    end = datetime(2024, 12, 31, 23, 59, 59, 999_999)
    assert rows[id] == model(end, [end], text)
    assert rows.where(rows.fields.at < datetime(2025, 1, 1)).count() == 1
