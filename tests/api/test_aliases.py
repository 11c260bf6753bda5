"""A value reaches its field under every name that the class gives to that field."""

from dataclasses import dataclass, make_dataclass
from decimal import Decimal
from typing import Annotated, TypedDict

import pandas as pd
import pydantic
import pytest
from pydantic import AliasChoices, AliasPath, BaseModel, ConfigDict, Field
from pydantic.alias_generators import to_camel

from pynori import Formerly
from pynori.errors import DocumentDoesNotFit, InvalidArgument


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


@pydantic.dataclasses.dataclass
class OnlyPath:
    hit_count: int = Field(0, validation_alias=AliasPath("stats", "hits"))


NESTED_KINDS = [Aliased, Generated, Stats, PricedStats, StatsDict, OnlyPath, list[Stats] | None]


@pytest.mark.parametrize("kind", NESTED_KINDS)
def test_a_model_is_refused_if_it_would_miss_the_aliased_values_of_a_class_within_it(memory, kind):
    with pytest.raises(InvalidArgument, match=r"hit_count has the alias .* within Page.*populate_by_name"):
        memory.collection(camel_model(kind))


def test_a_model_in_place_of_such_a_class_reads_both_stored_forms(db):
    class StatsModel(BaseModel, alias_generator=to_camel, populate_by_name=True):
        hit_count: int = 0

    db.collection("Pages").put_many([{"part": {"hitCount": 7}}, {"part": {"hit_count": 8}}])
    pages = db.collection(camel_model(StatsModel))
    assert [page.part.hit_count for page in pages] == [7, 8]
    assert pages.where().sum(pages.fields.part.hit_count) == 15


def test_a_model_is_refused_if_it_would_miss_the_alias_of_a_former_name_within_it(memory):
    sized = make_dataclass("Sized", [("size", Annotated[int, Formerly("old_size")], 0)])
    with pytest.raises(InvalidArgument, match=r"Sized\.size has the alias 'oldSize'"):
        memory.collection(camel_model(sized))


def test_a_declared_subclass_with_such_a_class_is_refused(memory):
    base = camel_model(int)
    with pytest.raises(InvalidArgument, match="has the alias 'hitCount' within Detailed"):
        memory.collection(base, subclasses=[pydantic.create_model("Detailed", stats=(Stats, ...), __base__=base)])


def test_a_serializer_that_may_return_the_object_does_not_hide_its_aliases(memory):
    with pytest.raises(InvalidArgument, match="has the alias 'hitCount'"):
        memory.collection(camel_model(Annotated[Stats, pydantic.PlainSerializer(lambda stats: stats)]))


def test_aliases_that_reach_no_document_are_harmless(memory):
    as_number = pydantic.PlainSerializer(lambda stats: stats.hit_count, return_type=int)
    from_number = pydantic.BeforeValidator(lambda value: Stats(value) if isinstance(value, int) else value)

    class Page(BaseModel, alias_generator=to_camel):
        part: Annotated[Stats, as_number, from_number]
        cached: Stats | None = Field(None, exclude=True)

    pages = memory.collection(Page)
    assert pages[pages.put(Page(part=Stats(3)))].part == Stats(3)


def test_a_generator_that_changes_no_name_of_a_nested_class_is_harmless(db):
    point = make_dataclass("Point", [("size", int, 0)])
    pages = db.collection(camel_model(point))
    pages.put({"part": {"size": 1}}, id=1)
    assert pages.update(1, part=point(2)).part == point(2)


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
    with pytest.raises(InvalidArgument, match="has the alias 'hitCount' within Book"):
        db.collection(pydantic.create_model("Book", part=(Stats, ...), __config__=config))
