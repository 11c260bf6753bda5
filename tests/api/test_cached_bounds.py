"""The clauses that are kept for tests with any ordinary value equal those that are derived for each value."""

from dataclasses import dataclass, field
from decimal import Decimal
from enum import IntEnum
from itertools import product
from typing import Any

import pydantic
import pytest

import pynori
from pynori.api.querying import bounds, ordering
from pynori.api.querying.bound_patterns import _SAMPLE_NUMBER, _SAMPLE_TEXT, cached_bounds
from pynori.api.querying.conditions import Among, OpenRange, Range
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
    sample: str = _SAMPLE_TEXT


class Lax(pydantic.BaseModel, str_to_lower=True):
    count: int = 5
    name: str = pydantic.Field("new", validation_alias=pydantic.AliasChoices("name", "title"))


def test_kept_clauses_equal_derived_ones(memory: pynori.Database) -> None:
    untyped = memory.collection("Things").fields
    fields = [untyped.name, untyped.id, untyped.address.city, untyped.tags.Count]
    fields += [memory.collection(kind).fields[name] for kind in (Plain, Lax) for name in kind.__annotations__]
    strings = ["", "new", "Old", "é", "\ud800", "5", "TRUE", "[1]", "2026-01-01", "01:02:03"]
    paths = [tested._path for tested in fields]
    values = [*strings, False, True, 0, 1, 5, -9, 2**53, 2**62]
    tests = [Among(path, [value]) for path, value in product(paths, values)]
    numbers = [0, 5, -0.5, True, 2**53, 2**62, float("inf"), _SAMPLE_NUMBER, -_SAMPLE_NUMBER]
    ranges = [ends for number in numbers for ends in ((number, None), (None, number), (number, 7), (1.0, number))]
    tests += [kind(path, ends) for kind, path, ends in product((Range, OpenRange), paths, ranges)]
    for test in tests:
        kept = cached_bounds(test)
        derived = bounds.derive_bounds(test)
        assert repr(kept) == repr(derived)
        assert identities(kept) == identities(derived)


def identities(of: bounds.Bounds) -> list[bool]:
    return [of.upper is of.lower, of.upper is ALWAYS, of.upper is NEVER, of.lower is NEVER]


def test_a_path_is_shared_until_its_class_gains_a_subclass(memory: pynori.Database) -> None:
    @dataclass
    class Pet:
        legs: int = 4

    pets = memory.collection(Pet)
    assert pets.fields["legs"]._path is memory.collection(Pet).fields.legs._path

    @dataclass
    class Bird(Pet):
        legs: int = 2

    memory.put("pets/1", {"@class": "Bird"}, collection="Pets")
    assert pets.where(pets.fields["legs"] == 2).all() == [Bird()]


def test_a_default_from_a_function_is_not_kept(memory: pynori.Database) -> None:
    tenants = []

    @dataclass
    class Note:
        tenant: str = field(default_factory=lambda: tenants[-1])

    memory.put("notes/1", {}, collection="Notes")
    for tenant in ("first", "second"):
        tenants.append(tenant)
        notes = memory.collection(Note)
        assert notes.where(notes.fields.tenant == tenant).count() == 1


@pytest.mark.parametrize(
    "value", [True, "", "a", "2026-01-01", "2026-01-01t10:00:00z", "00:00:00", [], [0], [[]], {}, {"Count": []}]
)
def test_a_page_finds_another_type_in_a_field_that_had_only_numbers(memory: pynori.Database, value: Any) -> None:
    things = memory.collection("Things")
    things.put_many({"rank": number / 10} for number in range(5))
    highest = things.where().order_by(-things.fields.rank).limit(1)
    assert highest.all() == highest.all() != []
    exceptions = ordering._exceptions_to(highest._query.order)
    things.put({"rank": value})
    assert highest._matching().has_candidate_in(exceptions.not_numeric)
    page = highest.all()
    assert (page, page.total) == ([{"rank": value}], things.count())
