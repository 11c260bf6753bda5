"""A value reaches its field under every name that the class gives to that field."""

from dataclasses import dataclass, make_dataclass
from decimal import Decimal
from typing import Annotated, TypedDict

import pandas as pd
import pydantic
import pytest
from pydantic import AliasChoices, AliasPath, BaseModel, ConfigDict, Field
from pydantic.alias_generators import to_camel

from pynori import Formerly, Vector
from pynori.errors import DocumentDoesNotFit, DuplicateValue, InvalidArgument


@pydantic.dataclasses.dataclass
class Aliased:
    hit_count: int = Field(0, alias="hitCount")
    page_title: Annotated[str, Field(alias="pageTitle")] = ""


@pydantic.dataclasses.dataclass
class Choosing:
    hit_count: int = Field(0, validation_alias=AliasChoices("hitCount", "hit_count"))
    page_title: str = ""


@pydantic.dataclasses.dataclass(config=ConfigDict(alias_generator=to_camel))
class Generated:
    hit_count: int = 0
    page_title: str = ""


@pytest.mark.parametrize("kind", [Aliased, Choosing, Generated])
def test_a_pydantic_dataclass_does_not_read_an_alias_as_the_default(db, kind):
    db.collection("Pages").put({"hitCount": 7}, id=1)
    db.collection("Pages").put({"hit_count": 8}, id=2)
    pages = db.collection(kind, "Pages")
    pages.put({"hitCount": 9}, id=3)
    assert [pages[key].hit_count for key in (1, 2, 3)] == [7, 8, 9]
    assert pages.where(pages.fields.hit_count == 0).count() == 0
    assert pages.where().sum(pages.fields.hit_count) == 24
    assert pages.increment(1, hit_count=3).hit_count == 10
    assert db.get("pages/1") == {"hit_count": 10}


def test_a_pydantic_dataclass_reads_an_alias_that_names_another_field_as_that_field(db):
    @pydantic.dataclasses.dataclass
    class Swapped:
        low: int = Field(0, alias="high")
        high: int = Field(0, alias="low")

    db.collection("Ranges").put({"low": 1, "high": 2}, id=1)
    assert vars(db.collection(Swapped, "Ranges")[1]) == {"low": 1, "high": 2}


@dataclass
class Stats:
    hit_count: Annotated[int, Formerly("visit_count")] = 0
    page_title: str = ""


@dataclass
class PricedStats:
    hit_count: int = 0
    page_title: str = ""
    price: Decimal = Decimal(1)


class StatsDict(TypedDict, total=False):
    hit_count: int
    page_title: str


def camel_model(kind):
    return pydantic.create_model("Page", part=(kind, ...), __config__=ConfigDict(alias_generator=to_camel))


def values_of(page):
    values = page.part if isinstance(page.part, dict) else vars(page.part)
    return values["hit_count"], values["page_title"]


def set_count(page):
    (page.part if isinstance(page.part, dict) else vars(page.part))["hit_count"] = 5


def write_column(pages, column):
    pages.put_many(pd.DataFrame([{"id": "pages/1", column: 5}]), id="id", columns=[column])


NESTED_KINDS = [Aliased, Generated, Stats, PricedStats, StatsDict]
NESTED_WRITES = {
    "attributes": lambda pages: pages.put({"part": {"hit_count": 5, "page_title": "Home"}}, id=1),
    "object in a dict": lambda pages: pages.put({"part": pages[2].part}, id=1),
    "assigned object": lambda pages: pages.update(1, part=pages[2].part),
    "assigned aliases": lambda pages: pages.update(1, part={"hitCount": 5, "pageTitle": "Home"}),
    "function": lambda pages: pages.update(1, set_count),
    "path": lambda pages: pages.update(1, {"part.hit_count": 5}),
    "column of the attribute": lambda pages: write_column(pages, "part.hit_count"),
    "column of the alias": lambda pages: write_column(pages, "part.hitCount"),
}


@pytest.mark.parametrize("write", NESTED_WRITES.values(), ids=NESTED_WRITES)
@pytest.mark.parametrize("kind", NESTED_KINDS)
def test_a_write_does_not_reset_the_aliased_fields_of_a_class_within_a_model(db, kind, write):
    for key, count in (1, 7), (2, 5):
        db.collection("Pages").put({"part": {"hitCount": count, "pageTitle": "Home"}}, id=key)
    pages = db.collection(camel_model(kind))
    write(pages)
    assert values_of(pages[1]) == (5, "Home")
    assert db.get("pages/1")["part"].keys() - {"price"} == {"hitCount", "pageTitle"}


@pytest.mark.parametrize("kind", NESTED_KINDS)
def test_a_unique_rule_does_not_miss_the_alias_of_a_class_within_a_model(db, kind):
    pages = db.collection(camel_model(kind), unique=["part.hit_count"])
    pages.put_many([{"part": {"hitCount": 1}}, {"part": {"hitCount": 2}}])
    with pytest.raises(DuplicateValue):
        pages.put({"part": {"hitCount": 1}})


@pytest.mark.parametrize("name", ["visit_count", "visitCount"])
def test_a_dataclass_within_a_model_does_not_read_a_former_name_as_the_default(db, name):
    db.collection("Pages").put({"part": {name: 7}}, id=1)
    pages = db.collection(camel_model(Stats))
    assert pages[1].part == Stats(7)
    pages.update(1, set_count)
    assert pages[1].part == Stats(5)


def test_a_subclass_within_a_model_keeps_its_aliased_fields(db):
    detailed = make_dataclass("DetailedStats", [("top_link", str, "")], bases=(Stats,))
    model = camel_model(list[Stats])
    pages = db.collection(model)
    pages.put(model(part=[Stats(1), detailed(2, top_link="a")]), id=1)
    pages.update(1, lambda page: setattr(page.part[0], "hit_count", 3))
    assert pages[1].part == [Stats(3), detailed(2, top_link="a")]
    pages.update(1, lambda page: page.part.pop() and None)
    assert pages[1].part == [Stats(3)]


def test_a_dataclass_within_a_model_does_not_choose_between_its_attribute_and_its_alias(db):
    db.collection("Pages").put({"part": {"hitCount": 7, "hit_count": 8}}, id=1)
    with pytest.raises(DocumentDoesNotFit, match="different values"):
        db.collection(camel_model(Stats)).get(1)


class Counted(TypedDict):
    hits: Annotated[int, Formerly("visits")]


def test_a_typed_dict_does_not_refuse_a_put_with_only_the_former_name(db):
    db.collection(Counted, "Pages").put({"visits": 3}, id=1)
    assert db.get("pages/1") == {"hits": 3}
    books = db.collection(make_dataclass("Book", [("page", Counted)]))
    books.put({"page": {"visits": 3}}, id=1)
    assert books.update(1, page={"visits": 4}).page == {"hits": 4}


class ById(BaseModel):
    id: str | None = Field(None, alias="_id")
    rank: int = 0


class ByEitherName(ById, populate_by_name=True):
    pass


class ByChoice(BaseModel):
    id: int | None = Field(None, validation_alias=AliasChoices("id", "_id"))
    rank: int = 0


@dataclass
class ByFormerName:
    id: Annotated[str | None, Formerly("_id")] = None
    rank: int = 0


def put_in_batch(db, rows, row):
    with db.batch() as batch:
        rows.put(row, batch=batch)


def put_in_session(db, rows, row):
    with db.session() as session:
        session.put(row, collection=rows)
        session.save()


PUTS = {
    "put": lambda db, rows, row: rows.put(row),
    "insert": lambda db, rows, row: rows.insert(row),
    "upsert": lambda db, rows, row: rows.upsert(row, on="rank"),
    "many": lambda db, rows, row: rows.put_many([row]),
    "table": lambda db, rows, row: rows.put_many(pd.DataFrame([row])),
    "object": lambda db, rows, row: rows.put(make_dataclass("Request", row)(**row)),
    "batch": put_in_batch,
    "session": put_in_session,
}


@pytest.mark.parametrize("put", PUTS.values(), ids=PUTS)
def test_no_id_is_generated_for_a_key_under_another_name_of_the_id_field(db, put):
    for kind in ById, ByEitherName, ByChoice, ByFormerName:
        rows = db.collection(kind, unique=["rank"])
        for name, key in ("id", 7), ("_id", 8):
            put(db, rows, {name: key if kind is ByChoice else str(key), "rank": key})
            assert rows[key].rank == key
        assert rows.where().count() == 2


def test_a_table_does_not_choose_between_two_columns_of_a_field_that_shares_an_alias(db):
    class User(BaseModel):
        login: str
        name: str = Field(validation_alias=AliasChoices("name", "full_name", "login"))

    def write(**cells):
        users.put_many(pd.DataFrame([{"id": "users/1", **cells}]), id="id", columns=list(cells))

    users = db.collection(User)
    users.put(User(login="ada"), id=1)
    with pytest.raises(InvalidArgument, match="different values"):
        write(name="Ada", full_name="Ada Byron")
    assert db.get("users/1") == {"login": "ada", "name": "ada"}
    write(full_name="Ada Byron", login="byron")
    assert db.get("users/1") == {"login": "byron", "name": "Ada Byron"}
    with pytest.warns(RuntimeWarning, match="another name"):
        write(name=None, full_name="Ada")
    assert users[1].name == "Ada"


class Open(BaseModel, extra="allow", populate_by_name=True):
    hit_count: int = Field(0, alias="hitCount")


def test_a_model_with_extras_does_not_refuse_to_change_a_field_that_is_stored_twice(db):
    twice = {"hitCount": 1, "hit_count": 1, "note": "kept"}
    changed = {"hitCount": 2, "note": "kept"}
    db.collection("Pages").put(twice, id=1)
    pages = db.collection(Open, "Pages")
    page = pages[1]
    page.hit_count = 2
    pages.put(page, id=2)
    pages.update(1, lambda page: setattr(page, "hit_count", 2))
    assert db.get("pages/1") == db.get("pages/2") == changed
    assert pages[pages.put(Open.model_validate(twice))].hit_count == 1

    db.collection("Books").put({"page": twice}, id=1)
    db.collection(pydantic.create_model("Book", page=(Open, ...))).update(1, {"page.hit_count": 2})
    assert db.get("books/1") == {"page": changed}


def test_the_error_for_two_given_values_does_not_advise_a_migration(db):
    both = {"visits": 1, "hits": 2}
    book = make_dataclass("Book", [("pages", list[Counted]), ("title", str, "")])
    db.collection("Books").put({"pages": [both]}, id=2)
    books = db.collection(book)
    books.put(book([]), id=1)
    for write in (
        lambda: books.put({"pages": [both]}),
        lambda: books.put(book([both])),
        lambda: books.update(1, pages=[both]),
        lambda: books.update(1, lambda stored: stored.pages.append(both)),
    ):
        with pytest.raises(DocumentDoesNotFit, match=r"Give only one of them\.$"):
            write()
    for call in lambda: books.get(2), lambda: books.update(2, title="a"), lambda: books.update(2, lambda stored: None):
        with pytest.raises(DocumentDoesNotFit, match=r"Rename\('visits', 'hits'"):
            call()


def test_a_class_does_not_read_past_a_hidden_value_within_a_later_subclass(db):
    shelf = make_dataclass("Shelf", [])
    plain = make_dataclass("PlainShelf", [], bases=(shelf,))
    shelves = db.collection(shelf, "Shelves")
    assert shelves[shelves.put(plain())] == plain()
    counting = make_dataclass("CountingShelf", [("page", Counted)], bases=(shelf,))
    db.collection("Shelves").put({"@class": counting.__name__, "page": {"visits": 1, "hits": 2}}, id="shelves/x")
    with pytest.raises(DocumentDoesNotFit, match="different values"):
        shelves.get("shelves/x")


def test_a_class_that_defers_its_schema_does_not_read_an_alias_as_the_default(db):
    config = ConfigDict(alias_generator=to_camel, defer_build=True)

    @pydantic.dataclasses.dataclass(config=config)
    class Deferred:
        hit_count: int = 0

    db.collection("Pages").put({"hitCount": 7}, id=1)
    assert db.collection(Deferred, "Pages")[1].hit_count == 7
    books = db.collection(pydantic.create_model("Book", part=(Stats, ...), __config__=config))
    assert books[books.put({"part": {"hit_count": 7}})].part == Stats(7)


@pytest.mark.parametrize("column", ["part.hit_count", "part.hitCount"])
def test_a_column_does_not_miss_a_nested_object_that_is_stored_under_its_attributes(db, column):
    embedded = make_dataclass("Embedded", [("hit_count", int), ("vector", Vector[2])])
    pages = db.collection(camel_model(embedded))
    pages.put({"part": embedded(1, [1, 2])}, id=1)
    write_column(pages, column)
    assert pages[1].part.hit_count == 5


def test_an_update_does_not_reset_a_nested_field_with_an_alias_path(db):
    @pydantic.dataclasses.dataclass
    class OnlyPath:
        hit_count: int = Field(0, validation_alias=AliasPath("stats", "hits"))

    @pydantic.dataclasses.dataclass
    class AlsoPath:
        hit_count: int = Field(
            0, serialization_alias="hitCount", validation_alias=AliasChoices("hitCount", AliasPath("stats", "hits"))
        )

    db.collection("Pages").put({"part": {"stats": {"hits": 3}}}, id=1)
    pages = db.collection(camel_model(OnlyPath))
    with pytest.raises(InvalidArgument, match="would be lost"):
        pages.update(1, part=OnlyPath(stats={"hits": 4}))
    assert pages[1].part.hit_count == 3
    assert db.collection(camel_model(AlsoPath)).update(1, part=AlsoPath(hitCount=4)).part.hit_count == 4


@dataclass
class Part:
    sub_items: list[Stats]


class Whole(BaseModel, alias_generator=to_camel):
    part: Part


@pytest.mark.parametrize("name", ["hitCount", "hit_count"])
def test_an_item_that_is_appended_within_a_dataclass_keeps_its_aliased_values(db, name):
    wholes = db.collection(Whole)
    wholes.put({"part": {"subItems": [{"hitCount": 1}]}}, id=1)
    wholes.update(1, {"part.sub_items": wholes.fields.part.sub_items.appending({name: 9})})
    assert [item.hit_count for item in wholes[1].part.sub_items] == [1, 9]


def set_first_count(page):
    (page.part[0] if isinstance(page.part[0], dict) else vars(page.part[0]))["hit_count"] = 5


def set_in_session(db, pages):
    with db.session() as session:
        set_first_count(session.get(pages, 1))
        session.save()


ITEM_WRITES = {"function": lambda db, pages: pages.update(1, set_first_count), "session": set_in_session}


@pytest.mark.parametrize("write", ITEM_WRITES.values(), ids=ITEM_WRITES)
@pytest.mark.parametrize("name", ["hit_count", "hitCount"])
@pytest.mark.parametrize("kind", NESTED_KINDS)
def test_an_update_keeps_the_unknown_properties_of_aliased_items(db, kind, name, write):
    db.collection("Pages").put({"part": [{name: 1, "note": "a"}, {name: 2, "note": "b"}]}, id=1)
    write(db, db.collection(camel_model(list[kind])))
    items = db.get("pages/1")["part"]
    assert [(item["hitCount"], item["note"]) for item in items] == [(5, "a"), (2, "b")]


@pytest.mark.parametrize("name", ["hit_count", "hitCount"])
@pytest.mark.parametrize("kind", NESTED_KINDS)
def test_an_update_by_path_keeps_the_unknown_properties_of_an_aliased_object(db, kind, name):
    db.collection("Pages").put({"part": {name: 1, "note": "a"}}, id=1)
    db.collection(camel_model(kind)).update(1, {"part.hit_count": 5})
    assert db.get("pages/1")["part"].items() >= {("hitCount", 5), ("note", "a")}


@dataclass
class Base:
    hit_count: int = 0


@dataclass
class Linked(Base):
    top_link: str = ""


@pytest.mark.parametrize("write", ITEM_WRITES.values(), ids=ITEM_WRITES)
@pytest.mark.parametrize("names", [("hit_count", "top_link"), ("hitCount", "topLink")])
def test_a_marked_subclass_within_a_model_has_the_aliases_too(db, names, write):
    count, link = names
    items = [{count: 1, "note": "a"}, {"@class": "Linked", count: 2, link: "x", "note": "b"}]
    db.collection("Pages").put({"part": items}, id=1)
    pages = db.collection(camel_model(list[Base]))
    write(db, pages)
    assert pages[1].part == [Base(5), Linked(2, "x")]
    assert [item["note"] for item in db.get("pages/1")["part"]] == ["a", "b"]
    pages.put({"part": items}, id=2)
    assert pages[2].part == pages.update(1, part=items).part == [Base(1), Linked(2, "x")]
