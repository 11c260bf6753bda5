"""Documents that another version of a class has written."""

from dataclasses import dataclass
from typing import Annotated

import pydantic
import pytest

import pynori


@dataclass
class Lease:
    days: Annotated[int, pynori.Formerly("ttl")] = 0


@dataclass
class LongLease(Lease):
    days: int = 30


class Rule(pydantic.BaseModel):
    days: Annotated[int, pynori.Formerly("ttl")] = 0


class LongRule(Rule):
    days: int = 30


@dataclass
class Parcel:
    weight: int


@pytest.mark.parametrize("subclass", [LongLease, LongRule])
def test_a_subclass_that_changes_a_default_keeps_the_former_names(subclass):
    with pynori.open("mem://") as db:
        id = db.collection("Things").put({"ttl": 365})
        things = db.collection(subclass, "Things", base=subclass)
        assert things[id].days == 365
        assert things.where(things.fields.days == 365).count() == 1


def test_the_sum_of_an_integer_field_keeps_the_fractions_that_were_stored():
    with pynori.open("mem://") as db:
        db.collection("Parcels").put_many([{"weight": 0.75} for _ in range(3)])
        parcels = db.collection(Parcel)
        assert parcels.where().sum(parcels.fields.weight) == 2.25
        assert parcels.where().avg(parcels.fields.weight) == 0.75
