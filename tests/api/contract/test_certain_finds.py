"""A page of which the database is certain is neither tested nor sorted again, and any other one is."""

import sys
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from enum import Enum

import pydantic
import pytest

import pynori
from pynori.errors import DocumentDoesNotFit


class Size(Enum):
    SMALL = "s"
    LARGE = "l"


@dataclass
class Item:
    name: str
    rank: int | None = None
    price: Decimal = Decimal(0)
    size: Size = Size.SMALL
    day: date = date(2020, 1, 1)


class Lax(pydantic.BaseModel):
    rank: int


def test_calls_of_one_shape_use_their_own_values(db: pynori.Database) -> None:
    items = db.collection(Item)
    names = ["100%", "%b", "%(0)b", "\0", "0\0", '"', "é", ""]
    stored = [
        Item(name, rank, Decimal(rank) / 4, list(Size)[rank % 2], date(2020, 1, 1 + rank))
        for rank, name in enumerate(names)
    ]
    items.put_many([*stored, Item("none")])
    stored.append(Item("none"))
    P = items.fields
    for item in stored[:-1] * 2:
        for condition, holds in [
            (P.name == item.name, lambda other, item=item: other.name == item.name),
            (P.rank.is_in([None, item.rank]), lambda other, item=item: other.rank in (None, item.rank)),
            (P.rank.is_in([item.rank, None]), lambda other, item=item: other.rank in (None, item.rank)),
            (
                (P.price < item.price + 1) & (P.size == item.size) & (P.price >= item.price),
                lambda other, item=item: item.price <= other.price < item.price + 1 and other.size == item.size,
            ),
            (P.day > item.day, lambda other, item=item: other.day > item.day),
        ]:
            expected = sorted(filter(holds, stored), key=lambda other: other.name)
            selection = items.where(condition).order_by(P.name)
            assert selection.count() == len(expected)
            assert selection.first() == next(iter(expected), None)
            assert list(selection.offset(1).limit(2)) == expected[1:3]
            assert (page := selection.offset(1).limit(2).all()) == expected[1:3]
            assert page.total == len(expected)


def test_a_value_that_the_engine_cannot_take_does_not_spoil_its_shape(db: pynori.Database) -> None:
    items = db.collection(Item)
    prices = [Decimal("1.5"), Decimal("1234567890123456789.25"), Decimal("1234567890123456789.26")]
    items.put_many([Item("a", price=price) for price in prices])
    for price in prices * 2:
        assert [item.price for item in items.where(items.fields.price == price).limit(5)] == [price]


def test_an_uncertain_result_is_judged_by_its_class(db: pynori.Database) -> None:
    db.collection("Ranks").put_many([{"rank": rank} for rank in (5, "7", 1, "2", 9, "30", 4, 8)])
    ranks = db.collection(Lax, "Ranks")
    selection = ranks.where(ranks.fields.rank > 3).order_by(ranks.fields.rank)
    for _ in range(4):  # The index is built meanwhile.
        assert selection.first() == Lax(rank=4)
        assert [row.rank for row in selection.offset(2).limit(3)] == [7, 8, 9]
        assert selection.count() == selection.limit(2).all().total == 6


def test_a_field_with_a_descriptor_is_judged_by_its_class(db: pynori.Database) -> None:
    class Lowering:
        def __get__(self, instance, owner):
            return "" if instance is None else instance._word

        def __set__(self, instance, value):
            instance._word = value.lower()

    @dataclass
    class Word:
        text: str = Lowering()

    db.collection("Words").put_many({"text": text} for text in "BacD")
    words = db.collection(Word)
    assert [word.text for word in words.where(words.fields.text < "b").all()] == ["a"]
    assert [word.text for word in words.where().order_by(words.fields.text).all()] == list("abcd")


def test_a_match_that_does_not_fit_is_reported(db: pynori.Database) -> None:
    db.collection("Items").put({"rank": 1})
    items = db.collection(Item)
    with pytest.raises(DocumentDoesNotFit):
        items.where(items.fields.rank == 1).first()


def test_a_find_in_a_folder_starts_no_thread_and_makes_few_calls(tmp_path) -> None:
    with pynori.open(tmp_path) as db:
        db.collection("Users", indexes=["name"]).put_many({"name": f"user {number}"} for number in range(100))
        for _ in range(4):
            db.collection("Users").where(db.collection("Users").fields.name == "user 1").first()
    calls = []
    with pynori.open(tmp_path) as db:
        users = db.collection("Users")
        selection = users.where(users.fields.name == "user 7")
        selection.first()
        sys.setprofile(lambda frame, event, _: calls.append(frame.f_code.co_name) if event == "call" else None)
        try:
            user = selection.first()
        finally:
            sys.setprofile(None)
        assert user == {"name": "user 7"}
        assert len(calls) <= 15, calls
        assert not db.backend.has_parts
