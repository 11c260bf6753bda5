"""Compares field expressions with plain Python, on classes and values that Hypothesis makes.

A case is one condition, whose matches are read. Some cases are also counted, sorted and paged, or deleted. The suite
runs some thousands. For more:

    python -m tests.api.differential --cases 100000 --seed 1 [--address URL]
"""

import argparse
import dataclasses
import enum
import functools
import itertools
import operator
import random
import re
import time
from collections.abc import Callable
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from ipaddress import IPv4Address
from typing import Annotated, Any, NamedTuple
from uuid import UUID

import attrs
import hypothesis
import msgspec
import pydantic
from hypothesis import strategies as st

import pynori

CASES_PER_CLASS = 100
CLASSES_PER_COLLECTION = 250  # a new collection begins with narrow indexes again
NAMES = ("one", "two_b", "three")
ORDERS = (operator.lt, operator.le, operator.gt, operator.ge)


class Ratio(Fraction):
    """A registered type, whose stored form has another order."""


pynori.register_type(Ratio, str, Ratio)


class Level(enum.IntEnum):
    LOW = 1
    HIGH = 20


class Size(enum.Enum):
    SMALL = 1
    MEDIUM = 20
    LARGE = 300


class Color(enum.StrEnum):
    RED = "red"
    BLUE = "Blue"


@dataclasses.dataclass
class Line:
    sku: str
    count: int = 1


@dataclasses.dataclass
class Place:
    city: str | None = "Ulm"


class Kind(NamedTuple):
    """A type of field. spellings: other stored forms of a value, which the class may or may not read."""

    annotation: Any
    values: st.SearchStrategy[Any]
    spellings: Callable[[Any], list[Any]] = lambda value: []
    needs_pydantic: bool = False


TRICKY_TEXTS = [
    "", "a", "A", "b", "B", "é", "İ", "\0", "1e3", "1000", "True", "true", "null", "NULL", "*", '{"a":1}', "-",
    "2026", "2026-1", "00:00:00", "2026-03-01t10:00:00z", "2026-03-01T10:00", "\U0010ffff", "9999-12-31T23:00:00-05:00",
    "2026-03-01", "2026-03-02", "2026-03-01T00:00:00Z", "2026-03-01T23:00:00-05:00", "2026-03-02T01:00:00+09:00",
    "2026-03-01T10:00:00", "2026-03-01T10:00:00.50", "2026-03-01 10:00", "2026-13-45", "01:00:00", "01:00:00.0000000",
    "1.02:00:00", "-00:00:01", "x" * 600 + "a", "x" * 600 + "b.pdf", "x" * 600, "x" * 120, "é" * 300 + "Z",
]  # fmt: skip
TEXTS = st.sampled_from(TRICKY_TEXTS) | st.text("aAbB01-: é", max_size=4) | st.text(max_size=3)
INTEGERS = st.integers(-3, 3) | st.sampled_from([1000, 2**53, 2**53 + 1, 2**63 - 1, 2**63, 2**64 - 1, -(2**63)])
FLOATS = st.sampled_from([0.0, -0.0, 0.1, 1.0, 2.5, 2.0**53, 1e300]) | st.floats(allow_nan=False, allow_infinity=False)
DECIMALS = st.sampled_from(
    ["1", "1.0", "0.9999999999999999999999999999", "1.0000000000000000000000001", "0.1", "2.50", "9007199254740993"]
).map(Decimal) | st.decimals(-200, 200, places=2)
NAIVE = st.datetimes(datetime(2026, 3, 1), datetime(2026, 3, 3)) | st.datetimes()
NAIVE |= st.sampled_from([datetime(2026, 3, 1), datetime(2026, 3, 1, 12), datetime(2026, 3, 1, 12, 0, 0, 1)])
ZONES = st.sampled_from([UTC, timezone(timedelta(hours=9)), timezone(timedelta(hours=-5))])
AWARE = st.builds(lambda moment, zone: moment.replace(tzinfo=zone), NAIVE, ZONES)
SECONDS = NAIVE.filter(lambda moment: moment.year > 1000).map(lambda moment: moment.replace(microsecond=0))
SCALARS = st.none() | st.booleans() | INTEGERS | FLOATS | TEXTS
ANYTHING = SCALARS | st.lists(SCALARS, max_size=2) | st.dictionaries(st.just("a"), st.integers(0, 1))
LINES = st.builds(Line, st.sampled_from(["tea", "Tea", "rice"]), st.integers(0, 5))


def time_spellings(moment: datetime) -> list[Any]:
    return [moment.isoformat(" "), moment.isoformat(timespec="minutes"), moment.isoformat()]


KINDS = {
    "str": Kind(str, TEXTS),
    "int": Kind(int, INTEGERS, lambda number: [str(number), float(number), number == 1]),
    "float": Kind(float, FLOATS, lambda number: [str(number), int(number), int(number) + 1]),
    "bool": Kind(bool, st.booleans(), lambda truth: [int(truth), "yes" if truth else "no"]),
    "decimal": Kind(Decimal, DECIMALS, lambda number: [str(number)]),
    "date": Kind(date, NAIVE.map(datetime.date), lambda day: [f"{day}T00:00:00", f"{day}T00:00:00+09:00"]),
    "naive": Kind(datetime, NAIVE, time_spellings),
    "aware": Kind(datetime, AWARE, time_spellings),
    "uuid": Kind(UUID, st.uuids(), lambda uuid: [uuid.hex, str(uuid).upper()]),
    "level": Kind(Level, st.sampled_from(Level)),
    "color": Kind(Color, st.sampled_from(Color)),
    "size": Kind(Size, st.sampled_from([size.value for size in Size]), needs_pydantic=True),
    "ratio": Kind(Ratio, st.builds(Ratio, st.integers(0, 30), st.integers(1, 4))),
    "union": Kind(int | str | bool, st.booleans() | INTEGERS | TEXTS),
    "any": Kind(Any, ANYTHING),
    "texts": Kind(list[str], st.lists(TEXTS, max_size=3)),
    "numbers": Kind(list[int], st.lists(INTEGERS, max_size=3), lambda numbers: [list(map(str, numbers))]),
    "lines": Kind(list[Line], st.lists(LINES, max_size=3), lambda lines: [[{"sku": line.sku} for line in lines]]),
    "place": Kind(Place, st.builds(Place, st.none() | TEXTS), lambda place: [{}]),
    "address": Kind(IPv4Address, st.integers(0, 2**32 - 1).map(IPv4Address), needs_pydantic=True),
    "hex": Kind(Annotated[UUID, pydantic.PlainSerializer(lambda uuid: uuid.hex)], st.uuids(), needs_pydantic=True),
    "cents": Kind(
        Annotated[Decimal, pydantic.PlainSerializer(lambda amount: f"{amount:.2f}")],
        st.decimals(0, 200, places=2),
        needs_pydantic=True,
    ),
    "spaced": Kind(
        Annotated[datetime, pydantic.PlainSerializer(lambda moment: moment.isoformat(" "))],
        SECONDS,
        needs_pydantic=True,
    ),
    "reversed": Kind(
        Annotated[
            int,
            pydantic.BeforeValidator(lambda stored: int(stored[::-1]) if isinstance(stored, str) else stored),
            pydantic.PlainSerializer(lambda number: str(number)[::-1]),
        ],
        st.integers(0, 200),
        needs_pydantic=True,
    ),
}


class Column(NamedTuple):
    name: str
    kind: str
    pool: list[Any]  # the values that documents have and conditions name
    is_optional: bool
    default: Any


@st.composite
def columns(draw: st.DrawFn, library: str) -> list[Column]:
    kinds = [name for name, kind in KINDS.items() if library.startswith("pydantic") or not kind.needs_pydantic]
    kinds = [*kinds, "size", "size"] if library == "pydantic values" else [name for name in kinds if name != "size"]
    result = []
    for name in NAMES:
        kind = "any" if library == "dict" else draw(st.sampled_from(kinds))
        pool = draw(st.lists(KINDS[kind].values, min_size=6, max_size=8))
        is_optional = kind != "any" and draw(st.booleans())
        defaults = [dataclasses.MISSING, pool[0], *([None] * is_optional)]
        result.append(Column(name, kind, pool, is_optional, draw(st.sampled_from(defaults))))
    return result


def class_of(library: str, fields: list[Column]) -> Any:
    annotations = {
        f.name: KINDS[f.kind].annotation | None if f.is_optional else KINDS[f.kind].annotation for f in fields
    }
    factories = {f.name: (lambda f=f: f.default) for f in fields if f.default is not dataclasses.MISSING}
    annotations["id"] = str | None
    factories["id"] = lambda: None
    if library.startswith("pydantic"):
        specs = {}
        for name, annotation in annotations.items():
            options: dict[str, Any] = {"default_factory": factories[name]} if name in factories else {}
            if library == "pydantic aliases" and name != "id":
                choices = pydantic.AliasChoices(f"old_{name}", f"new {name}")
                options |= {"validation_alias": choices, "serialization_alias": f"new {name}"}
            specs[name] = annotation, pydantic.Field(**options)
        config = pydantic.ConfigDict(arbitrary_types_allowed=True, populate_by_name=library == "pydantic aliases")
        config["use_enum_values"] = library == "pydantic values"
        return pydantic.create_model("Thing", __config__=config, **specs)

    def spec(make: Callable[..., Any], keyword: str, name: str) -> Any:
        return make(**{keyword: factories[name]}) if name in factories else make()

    if library == "attrs":
        namespace = {name: spec(attrs.field, "factory", name) for name in annotations}
        return attrs.define(type("Thing", (), namespace | {"__annotations__": annotations}), kw_only=True)
    make = msgspec.field if library == "msgspec" else dataclasses.field
    triples = [(name, annotation, spec(make, "default_factory", name)) for name, annotation in annotations.items()]
    if library == "msgspec":
        return msgspec.defstruct("Thing", triples, kw_only=True, rename="camel")
    return dataclasses.make_dataclass("Thing", triples, kw_only=True)


def fill(db: pynori.Database, things: Any, kind: Any, fields: list[Column], dice: random.Random) -> dict[str, Any]:
    """Store objects, and change some documents as another program would. Returns the objects that `get` gives."""
    objects = {}
    for number in range(14):
        values = {f.name: None if f.is_optional and dice.random() < 0.2 else dice.choice(f.pool) for f in fields}
        try:
            id = things.put(kind(**values), id=f"{things.name}/{dice.choice('aB')}{number}")
        except pynori.errors.InvalidArgument, pydantic.ValidationError:
            continue
        if dice.random() < 0.5:
            field = dice.choice(fields)
            db.update(
                id, functools.partial(respell, things.model.field(field.name).name, field, values[field.name], dice)
            )
        try:
            objects[id] = things.get(id)
        except pynori.errors.DocumentDoesNotFit:
            things.delete(id)
    return objects


def respell(name: str, field: Column, value: Any, dice: random.Random, document: dict[str, Any]) -> None:
    document.pop("id", None)
    stored, spellings = document.pop(name), [] if value is None else KINDS[field.kind].spellings(value)
    choice = dice.random()
    if choice < 0.5 and spellings:
        document[name] = dice.choice(spellings)
    elif choice < 0.7 and name.startswith("new "):
        document[dice.choice([f"old_{field.name}", field.name])] = stored


class Case(NamedTuple):
    condition: pynori.Condition
    holds: Callable[[Any], bool]


def value_in(thing: Any, name: str) -> Any:
    return thing.get(name) if isinstance(thing, dict) else getattr(thing, name)


def safely(test: Callable[[Any], Any], value: Any) -> bool:
    try:
        return bool(test(value))
    except TypeError, AttributeError:
        return False


def scalar_case(field: Any, read: Callable[[Any], Any], pool: list[Any], dice: random.Random) -> Case:
    """The same function builds the expression and tests the value, wherever their spellings agree."""
    first, second = dice.choice(pool), dice.choice(pool)
    compare = dice.choice([operator.eq, operator.ne] if first is None else [operator.eq, operator.ne, *ORDERS])
    forms: list[tuple[Any, Any]] = [(lambda value: compare(value, first),) * 2] * 4
    forms.append((lambda field: field.is_in([first, second]), lambda value: value in (first, second)))
    if first is not None and second is not None:
        forms.append((lambda field: field.between(first, second), lambda value: first <= value <= second))
    if type(first) is str:
        prefix, suffix = first[: dice.choice([1, 7, 13, 999])], first[-dice.choice([1, 6, 999]) :]
        for method, part in (("startswith", prefix), ("endswith", suffix)):
            call = operator.methodcaller(method, part)
            forms.append((call, lambda value, call=call: any(safely(call, item) for item in as_list(value))))
        forms.append((lambda value: compare(value, prefix),) * 2)
    build, test = dice.choice(forms)
    return Case(build(field), lambda thing: safely(test, read(thing)))


def as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def lines_case(field: Any, read: Callable[[Any], Any], dice: random.Random) -> Case:
    sku, low = dice.choice(["tea", "Tea", "rice"]), dice.randrange(4)
    condition, test = dice.choice(
        [
            (field.sku == sku, lambda line: line.sku == sku),
            (field.count == low, lambda line: line.count == low),
            (field.count.between(low, low + 1), lambda line: low <= line.count <= low + 1),
            (
                field.any(lambda line: (line.sku != sku) & (line.count > low)),
                lambda line: line.sku != sku and line.count > low,
            ),
        ]
    )
    return Case(condition, lambda thing: any(map(test, read(thing) or ())))


def leaf_case(fields: pynori.Fields, column: Column, dice: random.Random) -> Case:
    field, read = fields[column.name], functools.partial(value_in, name=column.name)
    if column.kind == "lines":
        return lines_case(field, read, dice)
    if column.kind == "place":
        cities = [place.city for place in column.pool]
        return scalar_case(field.city, lambda thing: read(thing) and read(thing).city, cities, dice)
    items = [item for value in column.pool if isinstance(value, list) for item in value]
    if column.kind in ("texts", "numbers") or (items and dice.random() < 0.2):
        item = dice.choice(items or [{"texts": "a", "numbers": 1}[column.kind]])
        return Case(field.contains(item), lambda thing: isinstance(read(thing), list) and item in read(thing))
    pool = [value for value in column.pool if not isinstance(value, list)] or [0]
    if column.kind in ("int", "float", "decimal"):
        pool = [*pool, 0.5, 1, Decimal("0.1"), float(pool[0]), float("inf")]
    return scalar_case(field, read, pool + [None] * column.is_optional, dice)


def case_of(things: Any, fields: list[Column], ids: list[str], dice: random.Random, depth: int = 0) -> Case:
    choice = dice.random() + 0.25 * depth
    if choice < 0.45:
        first, second = (case_of(things, fields, ids, dice, depth + 1) for _ in range(2))
        if choice < 0.15:
            return Case(~first.condition, lambda thing: not first.holds(thing))
        join = dice.choice([operator.and_, operator.or_])
        return Case(
            join(first.condition, second.condition), lambda thing: join(first.holds(thing), second.holds(thing))
        )
    if dice.random() < 0.05 and ids:
        id, compare = dice.choice(ids), dice.choice([operator.eq, operator.ne, *ORDERS])
        return Case(compare(things.fields.id, id), lambda thing: compare(thing.id, id))
    return leaf_case(things.fields, dice.choice(fields), dice)


def check_order(selection: Any, fields: Any, keys: list[Column], expected: list[Any], dice: random.Random) -> None:
    """Values that Python cannot sort together have no order to agree with."""
    signs = [dice.random() < 0.5 for _ in keys]
    try:
        for key, is_descending in reversed(list(zip(keys, signs, strict=True))):
            values = [value_in(thing, key.name) for thing in expected]
            sorted((value is not None, value) for value in values)
            if any(isinstance(value, dict | Line | Place) for held in values for value in as_list(held)):
                return
            expected = sorted(
                expected,
                key=lambda thing, name=key.name: (value_in(thing, name) is not None, value_in(thing, name)),
                reverse=is_descending,
            )
    except TypeError:
        return
    order = [-fields[key.name] if sign else fields[key.name] for key, sign in zip(keys, signs, strict=True)]
    offset, limit = dice.choice([0, 0, 2]), dice.choice([1, 3, 20])
    page = selection.order_by(*order).offset(offset).limit(limit)
    found, wanted = (
        [[value_in(thing, key.name) for key in keys] for thing in things]
        for things in (page, expected[offset : offset + limit])
    )
    assert found == wanted, page


def check_delete(selection: Any, things: Any, objects: dict[str, Any], expected: list[str]) -> None:
    """It may be refused for a match that has a list for an item, or the reverse. Then nothing is deleted."""
    try:
        assert selection.delete() == len(expected), selection
    except pynori.errors.InvalidArgument as refusal:
        name, negation, id = re.search(r"'(\w+)' is (not )?a list in document '(.*?)'", str(refusal)).groups()
        assert id in expected and isinstance(value_in(objects[id], name), list) != bool(negation), selection
        expected = []
    assert sorted(things.query().ids) == sorted(objects.keys() - expected), selection


def check_class(db: pynori.Database, name: str, library: str, fields: list[Column], seed: int) -> None:
    dice = random.Random(seed)
    kind = dict if library == "dict" else class_of(library, fields)
    db.collection(name).where().delete()  # An earlier class may have left values under its aliases.
    things = db.collection(kind, name)
    objects = fill(db, things, kind, fields, dice)
    for number in range(CASES_PER_CLASS):
        case = case_of(things, fields, list(objects), dice)
        selection, expected = things.where(case.condition), [id for id, thing in objects.items() if case.holds(thing)]
        assert sorted(selection.all().ids) == sorted(expected), (selection, objects)
        if number % 4 == 0:
            assert selection.count() == len(expected), (selection, objects)
        if number % 8 == 1:
            keys = dice.sample(fields, dice.choice([1, 1, 2]))
            check_order(selection, things.fields, keys, [objects[id] for id in expected], dice)
        if number == CASES_PER_CLASS - 1:
            check_delete(selection, things, objects, expected)


def run(db: pynori.Database, cases: int, seed: int) -> int:
    """Returns the number of cases that have passed. Raises: AssertionError."""
    numbers = itertools.count()
    libraries = st.sampled_from(
        ["dataclass", "pydantic", "pydantic aliases", "pydantic values", "msgspec", "attrs", "dict"]
    )

    @hypothesis.seed(seed)
    @hypothesis.settings(
        max_examples=cases // CASES_PER_CLASS,
        database=None,
        deadline=None,
        phases=[hypothesis.Phase.generate],
        suppress_health_check=list(hypothesis.HealthCheck),
    )
    @hypothesis.given(libraries.flatmap(lambda library: st.tuples(st.just(library), columns(library))), st.integers())
    def check(drawn: tuple[str, list[Column]], dice_seed: int) -> None:
        check_class(db, f"Things{next(numbers) // CLASSES_PER_COLLECTION}", *drawn, dice_seed)

    check()
    return next(numbers) * CASES_PER_CLASS


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cases", type=int, default=100_000)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--address", default="mem://")
    arguments = parser.parse_args()
    with pynori.open(arguments.address) as database:
        passed = run(database, arguments.cases, arguments.seed)
    print(f"{passed:,} cases agree with Python, in {time.process_time():.0f} s of CPU time")
