"""Former names, marks, and the documents that do not fit their class."""

import asyncio
import pickle
import re
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, make_dataclass
from decimal import Decimal
from itertools import islice
from types import ModuleType
from typing import Annotated, Generic, NamedTuple, NotRequired, TypedDict, TypeVar

import msgspec
import pydantic
import pytest
from pydantic.alias_generators import to_camel

import pynori
from pynori import Formerly
from pynori.errors import DocumentDoesNotFit, DuplicateValue, InvalidArgument, InvalidQuery, SchemaViolation
from tests.api.class_history import History
from tests.embed.compile import ROOT

T = TypeVar("T")


@dataclass
class Page:
    hits: Annotated[int, Formerly("visits")] = 0
    title: str = ""


@dataclass
class Box(Generic[T]):
    items: list[T]


class Pair(NamedTuple):
    page: Page


class Counts(TypedDict):
    hits: NotRequired[Annotated[int, Formerly("visits")]]


class Tagged(msgspec.Struct, tag=True, forbid_unknown_fields=True):
    hits: Annotated[int, Formerly("visits"), msgspec.Meta(ge=0)]


class Other(msgspec.Struct, tag=True):
    visits: int


@dataclass
class Account:
    tier: str
    seen: int = 0


@pytest.mark.parametrize("seed", [*range(7), 9, 113])
def test_a_changing_class_agrees_with_its_model(memory, seed):
    History(memory, seed).run(80)


def test_the_page():
    names = {"__name__": "__main__"}
    for block in re.findall(r"```python\n(.*?)```", (ROOT / "docs/class-rules.md").read_text(), re.DOTALL):
        exec(block, names)
    names["db"].close()


@pytest.mark.parametrize(
    ("kind", "stored", "expected"),
    [
        (dict[str, Page | None], {"visits": {"visits": 1}}, {"visits": Page(1)}),
        (Box[Page], {"items": [{"visits": 1}]}, Box([Page(1)])),
        (Pair, [{"visits": 1}], Pair(Page(1))),
        (Counts, {"visits": 1}, {"hits": 1}),
        (Account | Page, {"visits": 1}, Page(1)),
        (Account | Page, {"@class": "Page", "visits": 1}, Page(1)),
        (Tagged | Other, {"type": "Tagged", "visits": 1}, Tagged(1)),
        (Tagged | Other, {"type": "Other", "visits": 1}, Other(1)),
        (pydantic.RootModel[list[Page]], [{"visits": 1}], pydantic.RootModel[list[Page]]([Page(1)])),
    ],
)
def test_a_former_name_is_read_at_any_depth(memory, kind, stored, expected):
    key = memory.collection("Holders").put({"value": stored})
    assert memory.collection(make_dataclass("Holder", [("value", kind)]))[key].value == expected


def test_a_subclass_has_inherited_and_own_former_names(memory):
    base = make_dataclass("Event", [("user", Annotated[str, Formerly("who")])])
    paid = pynori.marked("paid", formerly=["Old"])(
        make_dataclass("Paid", [("cents", Annotated[int, Formerly("sum")])], bases=(base,))
    )
    key = memory.collection("Events").put({"@class": "Old", "who": "ada", "sum": 1})
    events = memory.collection(base, unique=["cents"])
    with pytest.raises(DuplicateValue):
        events.put(paid("bo", 1))
    assert events.where(events.fields.cents == 1).claim(cents=2) == paid("ada", 2)
    assert memory.get(key) == {"@class": "Old", "who": "ada", "cents": 2}


@pytest.mark.parametrize(
    "kinds",
    [
        (Annotated[int, Formerly("b")], Annotated[int, Formerly("a")]),
        (Annotated[int, Formerly("c")], Annotated[int, Formerly("c")]),
        (list[Annotated[int, Formerly("c")]], int),
    ],
)
def test_an_ambiguous_former_name_is_refused(memory, kinds):
    with pytest.raises(InvalidArgument, match="Formerly"):
        memory.collection(make_dataclass("Row", zip("ab", kinds, strict=True)))


def test_an_overridden_name_cannot_come_back(memory):
    class Sparse(msgspec.Struct, omit_defaults=True):
        hits: Annotated[int, Formerly("visits")] = 0

    key = memory.collection("Sparses").put({"visits": 2, "hits": 2})
    rows = memory.collection(Sparse)
    assert rows.update(key, lambda row: Sparse()) == rows[key] == Sparse()
    assert rows.where().select(rows.fields.hits) == [{"hits": 0}]


def test_frames_and_select_have_what_a_validator_reads(memory):
    class Invoice(pydantic.BaseModel):
        total: Decimal = Decimal(0)

        @pydantic.model_validator(mode="before")
        @classmethod
        def upgrade(cls, values):
            return {"total": Decimal(values.get("cents", 0)) / 100} | values

    memory.collection("Invoices").put({"cents": 123456789012345678})
    invoices = memory.collection(Invoice)
    selected = pickle.loads(pickle.dumps(invoices.where().select(invoices.fields.total)))
    assert selected == [{"total": Decimal("1234567890123456.78")}]
    for results in (invoices.query(), selected):
        assert list(results.to_pandas().total) == list(results.to_numpy("total")) == [selected[0]["total"]]


def test_what_cannot_follow_a_former_name_is_refused_until_none_is_left(db):
    note = make_dataclass(
        "Note", [("rank", Annotated[int, Formerly("n")]), ("at", Annotated[pynori.Vector[2], Formerly("v")])]
    )
    key = db.collection("Notes").put({"n": 1, "v": [1.0, 0.0]})
    notes = db.collection(note)
    calls = [lambda: notes.query("order by rank"), lambda: notes.query("select rank"), lambda: notes.nearest([1, 0])]
    for call in calls:
        with pytest.raises(InvalidQuery, match=key):
            call()
    notes.put(notes[key], id=key)
    assert [len(call()) for call in calls] == [1, 1, 1]


@pytest.mark.parametrize(("name", "former_name"), [("count", "units"), ("units", "count")])
def test_a_nested_count_is_not_taken_for_a_size(memory, name, former_name):
    stock = make_dataclass("Stock", [(name, Annotated[int, Formerly(former_name)])])
    rows = memory.collection(make_dataclass("Row", [("stock", stock)]))
    memory.collection("Rows").put_many([{"stock": {"count": 7}}, {"stock": {"units": 7}}])
    for value, count in [(7, 2), (1, 0)]:
        assert rows.where(rows.fields.stock[name] == value).count() == rows.count(f"stock.{name} = {value}") == count


def test_subscriptions_and_feeds_follow_a_former_name(db):
    pages = db.collection(Page)
    with pages.watch() as changes:
        db.collection("Pages").put_many([{"hits": 1}, {"visits": 7}])
        assert [change.value for change in islice(changes, 2)] == [Page(1), Page(7)]
    for name, condition in [("rql", "hits = 7"), ("expression", pages.fields.hits == 7)]:
        with db.subscribe(name, pages, condition) as subscription:
            assert list(next(iter(subscription))) == [Page(7)]


def test_a_schema_applies_to_a_former_name(memory):
    memory.collection(make_dataclass("Row", [("hits", Annotated[int, Formerly("visits")])])).set_schema()
    memory.collection("Rows").put_many([{"visits": 1}, {"hits": 1, "visits": "x"}])
    for document in ({}, {"visits": "x"}):
        with pytest.raises(SchemaViolation):
            memory.collection("Rows").put(document)


@pytest.mark.parametrize("stored", [{"Hits": "10"}, {"hits": 10}])
def test_a_unique_value_in_another_form_is_taken(db, stored):
    class Row(pydantic.BaseModel, populate_by_name="hits" in stored):
        hits: int = pydantic.Field(alias="Hits")

    key = db.collection("Rows").put(stored)
    rows = db.collection(Row, unique=["hits"])
    rows.put(Row(Hits=11))
    with pytest.raises(DuplicateValue):
        rows.put(Row(Hits=10))
    assert rows.upsert(Row(Hits=10), on="hits") == key


def test_an_old_class_does_not_take_renamed_values_for_its_default(memory):
    old = memory.collection(make_dataclass("Page", [("visits", int, 0)]), unique=["visits"])
    new = memory.collection(Page, unique=["hits"])
    old.put({"visits": 3})  # Its program is running before the rename.
    new.put_many([Page(1), Page(2)])
    old.put({"visits": 0})
    with pytest.raises(DuplicateValue):
        old.put({"visits": 1})


def test_two_versions_race_for_unique_values(url):
    def take_all(name, former_name):
        with pynori.open(url) as db:
            seats = db.collection(
                make_dataclass("Seat", [(name, Annotated[int, Formerly(former_name)])]), unique=[name]
            )
            for number in range(15):
                with suppress(DuplicateValue):
                    seats.put({name: number})
            return len(seats)

    with ThreadPoolExecutor() as pool:
        assert list(pool.map(take_all, "ab", "ba")) == [15, 15]


@pytest.fixture
def define(monkeypatch):
    """Return a function that defines a subclass `Created` of one base class at the top of a module."""
    base = make_dataclass("Event", [])

    def define(module, fields):
        monkeypatch.setitem(sys.modules, module, ModuleType(module))
        names = vars(sys.modules[module])
        names.update(Event=base, dataclass=dataclass)
        exec(f"@dataclass(slots=True)\nclass Created(Event): {fields}", names)
        return names["Created"]

    return define


def test_classes_with_one_name_are_not_confused(memory, define):
    user = define("users", "name: str = ''")
    events = memory.collection(user.__base__, subclasses=[user])
    key = events.put(user("ada"))
    order = define("orders", "total: int = 0")
    assert events[key] == user("ada")
    for collection in (events, memory.collection(user | order)):
        with pytest.raises(InvalidArgument, match="same mark"):
            collection.put(user("ada"))
    pynori.marked("order-created")(order)
    assert events.get_many(events.put_many([user("bo"), order(1)])) == [user("bo"), order(1)]


def test_a_class_can_be_defined_again(memory, define):
    old = define("notebook", "name: str; age: int")
    events = memory.collection(old.__base__, subclasses=[old])
    key = events.put(old("ada", 1))
    new = define("notebook", "name: str")
    assert events[key] == events[events.put(new("ada"))] == new("ada")
    with pytest.raises(InvalidArgument, match="same mark"):
        events.put(old("ada", 1))


def test_the_classes_of_a_factory_are_told_apart_or_refused(memory):
    base = make_dataclass("Event", [])
    hidden, *kinds = (make_dataclass("Created", [(name, int, 0)], bases=(base,)) for name in "aab")
    events = memory.collection(base, subclasses=kinds)
    assert all(events[events.put(kind(1))] == kind(1) for kind in kinds)
    with pytest.raises(InvalidArgument, match="same mark"):
        events.put(hidden(1))


def test_an_unknown_mark_is_not_silently_read_as_the_base_class(memory):
    base = make_dataclass("Event", [])
    key = memory.collection("Events").put({"@class": "Vanished", "name": "ada"})
    with pytest.warns(RuntimeWarning, match="Vanished"):
        memory.collection(base).get(key)
    renamed = make_dataclass("Renamed", [("name", str)], bases=(base,))
    assert memory.collection(base).get(key) == base()
    pynori.marked("renamed")(renamed)
    with pytest.raises(DocumentDoesNotFit, match="Vanished"):
        memory.collection(base).get(key)
    assert memory.collection(base).query().of(renamed) == [renamed("ada")]


def test_a_document_that_does_not_fit_is_named_and_kept(db):
    key = db.collection("Accounts").put({"plan": "pro"})
    accounts = db.collection(Account)
    tier = accounts.fields.tier
    for call in (
        list,
        lambda unpaid: unpaid.all().to_arrow(),
        lambda unpaid: unpaid.select(tier),
        lambda unpaid: unpaid.distinct(tier),
        lambda unpaid: unpaid.update(seen=1),
        lambda unpaid: unpaid.order_by(tier).offset(1).delete(),
        lambda unpaid: unpaid.order_by(-tier).limit(1).delete(),
        lambda unpaid: unpaid.delete(),
    ):
        accounts.put(Account("free"))
        for condition in (tier != "pro", accounts.fields.seen == 0, "tier != 'pro'"):
            with pytest.raises(DocumentDoesNotFit, match=key):
                call(accounts.where(condition))
        call(accounts.where().skip_invalid().where(tier != "pro"))
    assert accounts.where().skip_invalid().delete() == 0
    assert list(db.collection("Accounts")) == [{"plan": "pro"}]
    assert "pro" in accounts._repr_html_()


def test_the_asyncio_form(url):
    async def run():
        async with pynori.aopen(url) as db:
            await db.collection("Pages").put_many([{"visits": 1}, {"visits": "many"}])
            pages = db.collection(Page, unique=["hits"])
            assert await pages.where().skip_invalid().select(pages.fields.hits) == [{"hits": 1}]
            with pytest.raises(DuplicateValue):
                await pages.put(Page(1))

    asyncio.run(run())


@pytest.mark.parametrize("former_name", ["visit_count", "visitCount"])
@pytest.mark.parametrize(
    ("base", "options"),
    [
        (pydantic.BaseModel, {"alias_generator": to_camel}),
        (pydantic.BaseModel, {"alias_generator": pydantic.AliasGenerator(to_camel)}),
        (msgspec.Struct, {"rename": "camel"}),
        (msgspec.Struct, {"rename": to_camel, "tag": str.lower}),
        (msgspec.Struct, {"rename": {"visit_count": "visitCount"}}),
    ],
)
def test_a_former_attribute_is_found_under_its_stored_name(memory, base, options, former_name):
    class Base(base, **options):
        pass

    class Row(Base):
        hits: Annotated[int, Formerly(former_name)] = 0

    key = memory.collection("Rows").put({"visitCount": 5})
    rows = memory.collection(Row)
    assert rows.where(rows.fields.hits == 0).delete() == 0
    assert rows[key].hits == 5


def test_two_versions_upsert_one_document(db):
    old, new = (
        db.collection(make_dataclass("Seat", [(name, Annotated[int, Formerly(former_name)])]), unique=[name])
        for name, former_name in ("ab", "ba")
    )
    key = old.put({"a": 1})
    assert new.upsert({"b": 1}, on="b") == old.upsert({"a": 1}, on="a") == key


def test_an_invalid_document_does_not_use_up_the_offset_of_a_delete(memory):
    @dataclass
    class Version:
        number: int

    memory.collection("Versions").put_many({"number": number} for number in (0, 1, "bad"))
    versions = memory.collection(Version)
    with pytest.raises(pynori.errors.DocumentDoesNotFit):
        versions.where().order_by(-versions.fields.number).offset(1).delete()
    assert len(versions) == 3


def test_a_query_that_misses_an_alias_runs_with_a_warning(memory):
    class Note(pydantic.BaseModel):
        rank: int = pydantic.Field(validation_alias=pydantic.AliasChoices("rank", "n"))
        at: pynori.Vector[2] = pydantic.Field(validation_alias=pydantic.AliasChoices("at", "v"))

    old, _ = memory.collection("Notes").put_many([{"n": 1, "v": [1.0, 0.0]}, {"rank": 2, "at": [1.0, 0.0]}])
    notes = memory.collection(Note)
    with pytest.warns(RuntimeWarning, match=old):
        assert len(notes.query("order by rank")) == 2
    with pytest.warns(RuntimeWarning, match=old):
        assert len(notes.nearest([1, 0])) == 1
