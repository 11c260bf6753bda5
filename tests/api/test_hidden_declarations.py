"""A query follows what a class declares behind a type alias, in a subclass, or by an earlier `base=`."""

from dataclasses import dataclass
from typing import Annotated, NewType

import pydantic
import pytest

import pynori
from pynori import Count

type Lowered = Annotated[str, pydantic.AfterValidator(str.lower)]
type Constrained = Annotated[str, pydantic.StringConstraints(to_lower=True)]
type Nested = Lowered | None
type Generic[T] = Annotated[T, pydantic.AfterValidator(str.lower)]
type Maybe[T] = Generic[T] | None
Named = NewType("Named", Annotated[str, pydantic.AfterValidator(str.lower)])


@pytest.mark.parametrize("kind", [Lowered, Constrained, Nested, Named, Lowered | None, Maybe[str]])
def test_a_query_does_not_miss_a_validator_behind_an_alias(db, kind):
    db.collection("Rows").put_many([{"word": "Ab"}, {"word": "ab"}])
    rows = db.collection(pydantic.create_model("Row", word=(kind, ...)))
    word = rows.fields.word
    assert rows.where().group_by(word, n=Count()) == [{"word": "ab", "n": 2}]
    assert rows.where(word == "ab").count() == 2


@dataclass
class Counter:
    n: int = 1


@dataclass
class LargeCounter(Counter):
    n: int = 100


@dataclass
class Holder:
    counter: Counter | None = None


def test_a_sum_does_not_take_the_default_of_a_subclass(db):
    db.collection("Counters").put_many([{}, {"n": 2}])
    counters = db.collection(Counter)
    assert counters.where().sum(counters.fields.n) == 3
    db.collection("Holders").put_many([{"counter": {}}, {"counter": {"n": 2}}, {"counter": None}])
    holders = db.collection(Holder)
    assert holders.where().sum(holders.fields.counter.n) == 3


@dataclass
class Event:
    user: str


@dataclass
class Paid(Event):
    cents: int = 0


def test_an_earlier_base_does_not_replace_the_one_that_a_rename_brings(url):
    with pynori.open(url) as db:
        db.collection(Paid, "Log", base=Paid).put(Paid("old", 1))
        db.collection(Event, "Staging", subclasses=[Paid]).put_many([Event("ada"), Paid("bob", 5)])
        db.collection("Log").drop()
        db.collection("Staging").rename("Log", full_ids=True)
        assert db.collection(Paid, "Log").where().all() == [Paid("bob", 5)]
    with pynori.open(url) as db:
        assert list(db.collection(Event, "Log")) == [Event("ada"), Paid("bob", 5)]
