"""A member of a class may have the name of a type in its annotations, on every version of Python."""

import dataclasses
import datetime
import gc
import uuid
from datetime import date
from typing import Annotated, Generic, Literal, TypeVar

import attrs
import msgspec
import pytest

import pynori

DAY = date(2020, 1, 2)
Value = TypeVar("Value")


class Kind:
    """`Tagged` has its own type of this name."""


class Visit(msgspec.Struct):
    date: date


class Event(msgspec.Struct):
    datetime: datetime.datetime
    uuid: uuid.UUID | None


class Stay(msgspec.Struct):
    date: date | None


class Trip(msgspec.Struct):
    stays: list[Stay]


class Dated(msgspec.Struct):
    date: date


class Invoice(Dated):
    total: int


class Reading(msgspec.Struct, Generic[Value]):
    date: date
    value: Value


class Meter(msgspec.Struct):
    last: Reading[int]


@dataclasses.dataclass
class Shelf:
    days: list[date]

    def list(self):
        return self.days


@attrs.define
class Lease:
    start: date

    @property
    def date(self):
        return self.start


def with_note(model):
    model.__annotations__["note"] = str
    return model


@dataclasses.dataclass
@with_note
class Label:
    printed: date

    def date(self):
        return self.printed


@dataclasses.dataclass
class Tagged:
    Kind = Literal["new", "used"]
    range = (1, 3)

    kind: Kind
    code: Annotated[str, msgspec.Meta(max_length=range[1])]
    days: list[date]

    def list(self):
        return self.days


@pytest.fixture
def db():
    with pynori.open("mem://") as opened:
        yield opened


@pytest.mark.parametrize(
    "record",
    [
        Visit(DAY),
        Event(datetime.datetime(2020, 1, 2, 3, 4, 5), uuid.UUID(int=7)),
        Trip([Stay(DAY), Stay(None)]),
        Invoice(DAY, 5),
        Meter(Reading(DAY, 3)),
        Shelf([DAY]),
        Lease(DAY),
        Label(DAY, "today"),
        Tagged("new", "abc", [DAY]),
    ],
    ids=lambda record: type(record).__name__,
)
def test_an_object_is_read_as_it_was_stored(db, record):
    gc.collect()  # attrs has replaced its class by a copy with slots
    records = db.collection(type(record))
    records.put(record, id="records/1")
    assert records.get("records/1") == record


def test_the_types_and_constants_of_the_class_itself_still_count(db):
    for fields in ({"kind": "broken", "code": "abc"}, {"kind": "new", "code": "abcd"}):
        db.put("taggeds/1", {"days": [], **fields}, collection="Taggeds")
        with pytest.raises(pynori.errors.DocumentDoesNotFit):
            db.collection(Tagged).get("taggeds/1")
