"""The clauses that are kept for equality with any ordinary value equal those that are derived for each value."""

from dataclasses import dataclass
from decimal import Decimal
from enum import IntEnum
from itertools import product
from typing import Any

import pydantic

import pynori
from pynori.api.querying import bounds
from pynori.api.querying.conditions import Among
from pynori.api.querying.rql import ALWAYS, NEVER


class Level(IntEnum):
    LOW = 5


@dataclass
class Plain:
    id: str
    name: str
    count: int
    price: Decimal
    anything: Any
    either: int | str
    share: float = 5.0
    state: str = "new"
    level: Level = Level.LOW
    note: str | None = None
    sample: str = bounds._SAMPLE_TEXT


class Lax(pydantic.BaseModel, str_to_lower=True):
    count: int = 5
    name: str = pydantic.Field("new", validation_alias=pydantic.AliasChoices("name", "title"))


def test_kept_clauses_equal_derived_ones(memory: pynori.Database) -> None:
    untyped = memory.collection("Things").fields
    fields = [untyped.name, untyped.id, untyped.address.city, untyped.tags.Count]
    fields += [memory.collection(kind).fields[name] for kind in (Plain, Lax) for name in kind.__annotations__]
    strings = ["", "new", "Old", "é", "\ud800", "5", "TRUE", "[1]", "2026-01-01", "01:02:03"]
    for field, value in product(fields, [*strings, False, True, 0, 1, 5, -9, 2**53, 2**62]):
        test = Among(field._path, [value])
        kept = bounds.bounds_of(test)
        derived = bounds._of_test(test)
        assert repr(kept) == repr(derived)
        assert identities(kept) == identities(derived)


def identities(of: bounds.Bounds) -> list[bool]:
    return [of.upper is of.lower, of.upper is ALWAYS, of.upper is NEVER, of.lower is NEVER]
