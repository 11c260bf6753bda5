"""Generated classes and values: a put stores what reads back equal, or refuses. An update keeps the rest."""

import dataclasses
import enum
import math
from dataclasses import InitVar, dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from typing import Any
from uuid import UUID

import attrs
import msgspec
import numpy as np
import pydantic
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from numpy.typing import NDArray

import pynori
from pynori import errors
from pynori.api.document import members_of


class Color(enum.Enum):
    RED = "red"
    BLUE = "blue"


@dataclass
class Cat:
    name: str


@dataclass
class Dog:
    name: str


@dataclass
class Puppy(Dog):
    age: int = 0


FINITE = st.floats(allow_nan=False, allow_infinity=False)
DECIMALS = st.builds(
    lambda digits, places: Decimal(digits).scaleb(-places), st.integers(-(10**25), 10**25), st.integers(0, 9)
)
# Types with values that must be accepted.
LEAVES = [
    (int, st.integers(-(2**80), 2**80)), (float, FINITE), (str, st.text()), (bool, st.booleans()), (bytes, st.binary()),
    (Decimal, DECIMALS), (date, st.dates()), (datetime, st.datetimes(timezones=st.sampled_from([None, UTC]))),
    (timedelta, st.timedeltas(timedelta(-9_999), timedelta(9_999))), (UUID, st.uuids()),
    (Color, st.sampled_from(Color)),
    (Dog, st.builds(Dog) | st.builds(Puppy)), (Cat | Dog, st.builds(Cat) | st.builds(Dog) | st.builds(Puppy)),
    (frozenset[int], st.frozensets(st.integers())),
    (date | str, st.dates() | st.just("soon")),  # pydantic reads the string first
]  # fmt: skip
DOUBTFUL = [(float | None, st.sampled_from([math.nan, math.inf])), (Any, st.dates() | st.tuples(st.none()) | DECIMALS)]


def class_of(library: str, kinds: list[Any]) -> Any:
    fields = [(f"f{at}", kind) for at, kind in enumerate(kinds)]
    if library == "pydantic":
        return pydantic.create_model("Thing", **{name: (kind, ...) for name, kind in fields})
    if library == "attrs":
        return attrs.make_class("Thing", {f"_{name}": attrs.field(type=kind) for name, kind in fields})
    return (msgspec.defstruct if library == "msgspec" else dataclasses.make_dataclass)("Thing", fields)


def record(library: str, fields: list[tuple[Any, Any]]) -> tuple[Any, Any]:
    model = class_of(library, [kind for kind, _ in fields])
    return model, st.builds(model, **{f"f{at}": values for at, (_, values) in enumerate(fields)})


def typed(library: str, leaves: list[Any]) -> st.SearchStrategy[tuple[Any, Any]]:
    def containers(inner: st.SearchStrategy[tuple[Any, Any]]) -> st.SearchStrategy[tuple[Any, Any]]:
        return st.one_of(
            inner.map(lambda each: (list[each[0]], st.lists(each[1], max_size=2))),
            inner.map(lambda each: (dict[str, each[0]], st.dictionaries(st.text("ab"), each[1], max_size=2))),
            inner.map(lambda each: (tuple[each[0], int], st.tuples(each[1], st.just(1)))),
            inner.map(lambda each: (each[0] | None, each[1] | st.none())),
            st.lists(inner, min_size=1, max_size=2).map(lambda fields: record(library, fields)),
        )

    fields = st.lists(st.recursive(st.sampled_from(leaves), containers, max_leaves=3), min_size=1, max_size=3)
    return fields.map(lambda found: record(library, [(int, st.just(0)), *found]))


@pytest.mark.filterwarnings("ignore:Do not use the `random` module")
@pytest.mark.parametrize("may_refuse", [False, True])
@pytest.mark.parametrize("library", ["dataclass", "attrs", "msgspec", "pydantic"])
@settings(max_examples=25, derandomize=True, deadline=None, database=None, suppress_health_check=list(HealthCheck))
@given(data=st.data())
def test_a_value_survives(memory: pynori.Database, library: str, may_refuse: bool, data: st.DataObject) -> None:
    model, values = data.draw(
        typed(library, LEAVES[: -1 if library == "pydantic" else None] + DOUBTFUL * 3 * may_refuse)
    )
    things, value = memory.collection(model), data.draw(values)
    try:
        id = things.put(value)
    except errors.DocumentDoesNotFit as error:
        assert may_refuse and "`" in str(error)
        return
    assert things[id] == value
    before, first = members_of(memory.get_json(id)), "_f0" if library == "attrs" else "f0"
    things.update(id, {first: 1})
    things.update(id, lambda thing: setattr(thing, first, 2))
    after = members_of(memory.get_json(id))
    assert {name for name in before if before[name] != after[name]} == {first, "@metadata"}


def test_classes_that_their_libraries_would_not_keep(memory: pynori.Database) -> None:
    class Pet(pydantic.BaseModel):
        name: str

    class Parrot(Pet):
        words: int

    class Home(pydantic.BaseModel, arbitrary_types_allowed=True):
        pet: Pet
        share: Fraction
        grid: NDArray[np.float32]
        loose: np.ndarray
        embedding: pynori.Vector[2] | None = None
        _secret: int = 0

    @dataclass
    class Login:
        password: InitVar[str]
        hashed: str = ""

        def __post_init__(self, password: str) -> None:
            self.hashed = password[::-1]

    pynori.register_type(Fraction, lambda each: [each.numerator, each.denominator], lambda parts: Fraction(*parts))
    homes, grid = memory.collection(Home), np.array([[1.1, np.nan]], "f4")
    home = Home(
        pet=Parrot(name="a", words=2), share=Fraction(1, 3), grid=grid, loose=np.ones(2, "i2"), embedding=[1, 2]
    )
    read = homes[id := homes.put(home)]
    assert (read.pet, read.share, read.loose.dtype, read.embedding.dtype) == (home.pet, home.share, "i2", "f4")
    assert read.grid.dtype == "f4" and np.array_equal(read.grid, grid, equal_nan=True)
    assert homes.update(id, loose=np.array([0.5], "f4")).loose.dtype == "f4"
    assert homes.update(id, loose=np.array([0.1])).loose.tolist() == [0.1]
    home._secret = 5
    with pytest.raises(errors.DocumentDoesNotFit, match="_secret"):
        homes.put(home)
    logins, pets = memory.collection(Login), memory.collection(Cat | Dog, subclasses=[Puppy])
    assert logins[logins.put(Login("abc"))].hashed == "cba"
    assert pets.get_many(pets.put_many(animals := [Dog("a"), Cat("b"), Puppy("c", 1)])) == animals
    assert pets.name == "CatsAndDogs" and pets.where(pets.fields.age == 1).all() == animals[2:]


def test_a_table_of_sqlmodel(memory: pynori.Database) -> None:
    import sqlmodel

    class Visit(sqlmodel.SQLModel, table=True):
        id: int = sqlmodel.Field(primary_key=True)
        at: datetime

    visits = memory.collection(Visit)
    assert visits[visits.put(Visit(id=1, at=datetime(2026, 1, 2, tzinfo=UTC)))].at == datetime(2026, 1, 2, tzinfo=UTC)
