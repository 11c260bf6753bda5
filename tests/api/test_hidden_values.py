"""No write hides the value that a document has under a former name of a field, and no class overlooks it."""

from dataclasses import dataclass, field, make_dataclass
from typing import Annotated, TypedDict
from urllib.error import HTTPError
from urllib.request import urlopen

import msgspec
import pandas as pd
import pydantic
import pytest

import pynori
from pynori import Formerly, Migration, Rename
from pynori.errors import DocumentDoesNotFit, DuplicateValue, HiddenValue, InvalidArgument
from tests.waiting import wait_until


@dataclass
class Section:
    words: Annotated[int, Formerly("length")] = 0


@dataclass
class Page:
    hits: Annotated[int, Formerly("visits")] = 0
    sections: list[Section] = field(default_factory=list)
    notes: dict[str, Section] = field(default_factory=dict)


OLD = {"visits": 10, "sections": [{"length": 3}], "notes": {"a": {"length": 4}}}

SCRIPT = b'{"Query": "from Pages update { this.hits = 1 }"}'


def set_default(page):
    page.setdefault("hits", 0)


def in_session(db, pages):
    with db.session() as session:
        set_default(session.get("Pages", 1))
        session.save()


WRITES = {
    "increment": lambda db, pages: pages.increment(1, hits=1),
    "equal amount": lambda db, pages: pages.increment(1, hits=10),
    "function": lambda db, pages: pages.update(1, set_default),
    "constant": lambda db, pages: pages.update(1, hits=1),
    "null": lambda db, pages: pages.where().update(hits=None),
    "put": lambda db, pages: pages.put({"visits": 10, "hits": 1}, id=1),
    "script": lambda db, pages: db.backend.operations.change_matching(SCRIPT, True),
    "by id": lambda db, pages: db.update("pages/1", set_default),
    "computed": lambda db, pages: pages.where().update(hits=pages.fields.visits + 1),
    "migration": lambda db, pages: pages.migrate(set_default, name="defaults"),
    "session": in_session,
    "item": lambda db, pages: pages.update(1, lambda page: page["sections"][0].update(words=0)),
    "mapping": lambda db, pages: pages.update(1, lambda page: page["notes"]["a"].update(words=0)),
}


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_a_dict_does_not_hide_a_former_value(db, write):
    pages = db.collection("Pages")
    pages.put(OLD, id=1)
    typed = db.collection(Page)
    if write is WRITES["script"]:  # It is not sent by a collection.
        assert typed[1].hits == 10
    with pytest.raises(InvalidArgument, match="its former name"):
        write(db, pages)
    assert pages[1] == OLD
    assert typed.increment(1, hits=1).hits == 11
    assert pages.increment(1, hits=1)["hits"] == 12


def test_a_program_without_the_class_learns_the_former_names_from_the_catalog(url):
    with pynori.open(url) as typed, pynori.open(url) as untyped:
        pages = untyped.collection("Pages")
        pages.put(OLD, id=1)
        assert typed.collection(Page)[1].hits == 10
        with pytest.raises(InvalidArgument, match=r"Rename\('visits', 'hits'\)"):
            pages.increment(1, hits=1)
        pages.update(1, lambda page: page.update(hits=page.pop("visits") + 1))
        assert typed.collection(Page)[1].hits == 11


def test_a_new_rule_on_a_former_name_binds_a_program_that_is_running(url):
    with pynori.open(url) as typed, pynori.open(url) as untyped:
        pages = typed.collection(Page)
        pages.put(Page(1))
        untyped.collection("Pages", unique=["visits"]).put({"visits": 2})
        with pytest.raises(DuplicateValue):
            pages.put(Page(2))


def test_a_former_name_ends_when_the_class_no_longer_has_it(tmp_path):
    with pynori.open(tmp_path) as db:
        db.collection(Page).put(Page())

    @dataclass
    class Later:
        hits: int = 0
        visits: int = 0

    with pynori.open(tmp_path) as db:
        db.collection(Later, "Pages").put(Later())
        pages = db.collection("Pages")
        assert pages.increment(pages.put({"visits": 10}), hits=1) == {"visits": 10, "hits": 1}


@dataclass
class Renamed:
    hits: int = 0


@dataclass
class Original:
    visits: int = 0


def test_a_running_program_obeys_a_former_name_that_is_recorded_later(url):
    with pynori.open(url) as typed, pynori.open(url) as untyped:
        pages = untyped.collection("Pages")
        pages.put(OLD, id=1)
        pages.increment(1, visits=1)
        assert typed.collection(Page)[1].hits == 11
        with pytest.raises(InvalidArgument, match="its former name"):
            pages.increment(1, hits=1)


def test_a_former_name_holds_after_a_reopening(tmp_path):
    with pynori.open(tmp_path) as db:
        db.collection(Page).put(Page(1), id=1)
    with pynori.open(tmp_path) as db, pytest.raises(InvalidArgument, match="its former name"):
        db.collection("Pages").update(1, visits=2)


def test_two_former_names_of_a_field_exclude_each_other(db):
    @dataclass
    class Twice:
        views: Annotated[int, Formerly("hits", "visits")] = 0

    pages = db.collection("Pages")
    pages.put({"visits": 10}, id=1)
    assert db.collection(Twice, "Pages")[1].views == 10
    with pytest.raises(InvalidArgument, match="its former name"):
        pages.increment(1, hits=1)


def test_a_value_that_was_hidden_before_stays_until_a_migration_chooses(db):
    pages = db.collection("Pages")
    pages.put({"visits": 10, "hits": 1}, id=1)
    db.collection(Page).put(Page(), id=2)
    pages.update(1, title="Home")
    with pytest.raises(InvalidArgument, match="its former name"):
        pages.increment(1, visits=1)
    db.migrate([Migration("choose", pages, Rename("visits", "hits", keep="old"))])
    assert pages[1] == {"hits": 10, "title": "Home"}


CALLS = {
    "get": lambda pages: pages.get(1),
    "count": lambda pages: pages.where(pages.fields.hits > 5).count(),
    "put": lambda pages: pages.put(Renamed()),
    "increment": lambda pages: pages.increment(1, hits=1),
    "delete": lambda pages: pages.where(pages.fields.hits == 0).delete(),
}


@pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
def test_a_class_is_refused_if_it_drops_formerly_before_the_migration(db, call):
    db.collection("Pages").put({"visits": 10}, id=1)
    assert db.collection(Page)[1].hits == 10
    pages = db.collection(Renamed, "Pages")
    with pytest.raises(InvalidArgument, match=r"Rename\('visits', 'hits'\)"):
        call(pages)
    db.migrate([Migration("visits to hits", pages, Rename("visits", "hits"))])
    assert pages[1] == Renamed(10)


def test_a_class_is_refused_if_it_drops_the_older_of_two_former_names(db):
    @dataclass
    class Again:
        views: Annotated[int, Formerly("hits")] = 0

    db.collection("Pages").put({"visits": 10}, id=1)
    assert db.collection(Page)[1].hits == 10
    with pytest.raises(InvalidArgument, match=r"Rename\('visits', 'views'\)"):
        db.collection(Again, "Pages").get(1)


def test_a_class_without_formerly_can_run_the_migration_itself(db):
    db.collection("Pages").put({"visits": 10}, id=1)
    assert db.collection(Page)[1].hits == 10
    pages = db.collection(Renamed, "Pages")
    assert pages.migrate(lambda page: {"hits": page["visits"]}, name="visits to hits") == 1
    assert pages[1] == Renamed(10)


def test_a_nested_class_is_refused_if_it_drops_formerly(db):
    @dataclass
    class Part:
        words: int = 0

    @dataclass
    class Book:
        notes: dict[str, Part] = field(default_factory=dict)

    db.collection("Pages").put(OLD, id=1)
    assert db.collection(Page)[1].notes["a"].words == 4
    with pytest.raises(InvalidArgument, match=r"Formerly\('length'\)"):
        db.collection(Book, "Pages").get(1)


def test_the_old_class_is_refused_once_a_document_has_the_new_name(db):
    db.collection(Page).put(Page(10), id=1)
    with pytest.raises(InvalidArgument, match=r"Formerly\('hits'\)"):
        db.collection(Original, "Pages").get(1)


def test_a_finished_rename_frees_the_former_name(db):
    pages = db.collection("Pages")
    pages.put({"visits": 10}, id=1)
    assert db.collection(Page)[1].hits == 10
    db.migrate(
        [
            Migration("visits to hits", pages, Rename("visits", "hits")),
            Migration("list the visits", pages, lambda page: page.update(visits=["ada"])),
        ]
    )
    assert pages[1] == {"hits": 10, "visits": ["ada"]}


def test_a_sibling_keeps_a_field_with_the_former_name(db):
    @dataclass
    class User:
        name: str = ""

    @dataclass
    class Member(User):
        level: Annotated[int, Formerly("tier")] = 0

    @dataclass
    class Partner(User):
        tier: int = 0
        level: int = 0

    users = db.collection(User, subclasses=[Member, Partner])
    users.put(Member("ada", 1), id=1)
    users.put(Partner("bob", 1, 2), id=2)
    assert db.collection(Member, "Users")[1] == Member("ada", 1)
    users.put(Partner("bob", 3, 4), id=2)
    assert users[2] == Partner("bob", 3, 4)


def test_a_sibling_does_not_end_the_former_name_of_another_class(db):
    @dataclass
    class Account:
        name: str = ""

    @dataclass
    class Gold(Account):
        level: Annotated[int, Formerly("tier")] = 0

    @dataclass
    class Staff(Account):
        level: int = 0

    accounts = db.collection("Accounts")
    accounts.put({"@class": "Gold", "tier": 7}, id=1)
    assert db.collection(Gold, "Accounts")[1].level == 7
    db.collection(Staff, "Accounts").put(Staff())
    with pytest.raises(HiddenValue):
        accounts.increment(1, level=1)


def test_a_rename_by_name_follows_the_recorded_classes(db):
    @dataclass
    class Payment:
        cents: int = 0

    @dataclass
    class Card(Payment):
        digits: Annotated[str, Formerly("number")] = ""

    @dataclass
    class Cheque(Payment):
        number: str = ""

    db.collection("Payments").put({"@class": "Card", "number": "4"}, id=1)
    payments = db.collection(Payment, subclasses=[Card, Cheque])
    payments.put(Cheque(number="9"), id=2)
    with pytest.raises(InvalidArgument, match="may hide a value of 'payments/2'"):
        db.migrate([Migration("digits", "Payments", Rename("number", "digits"))])
    payments.delete(2)
    with pytest.raises(InvalidArgument, match="may hide a value of 'payments/1'"):
        db.migrate([Migration("digits", "Payments", Rename("number", "digit"))])
    db.migrate([Migration("digits", "Payments", Rename("number", "digits"))])
    assert db.get("payments/1")["digits"] == "4"


def test_a_former_name_holds_in_a_tuple(db):
    @dataclass
    class Chapter:
        start: tuple[int, Section]

    db.collection("Chapters").put({"start": [1, {"length": 3}]}, id=1)
    assert db.collection(Chapter)[1].start[1].words == 3
    with pytest.raises(HiddenValue):
        db.collection("Chapters").update(1, lambda chapter: chapter["start"][1].update(words=0))


def test_the_first_and_the_last_name_of_a_field_exclude_each_other(db):
    @dataclass
    class Again:
        views: Annotated[int, Formerly("hits")] = 0

    db.collection(Page).put(Page(), id=2)
    db.collection(Again, "Pages").put(Again(), id=2)
    db.collection("Pages").put({"visits": 10}, id=1)
    with pytest.raises(HiddenValue):
        db.collection("Pages").increment(1, views=1)


def test_a_former_name_does_not_concern_another_tag(db):
    class View(msgspec.Struct, tag="view"):
        visits: int = 0

    db.collection(PageStruct, "Events").put(PageStruct(1))
    views = db.collection(View, "Events")
    id = views.put(View(2))
    assert db.collection("Events").update(id, hits=3) == {"type": "view", "visits": 2, "hits": 3}


def test_a_migration_through_the_class_hides_no_value(db):
    db.collection("Pages").put({"visits": 10}, id=1)
    pages = db.collection(Page)
    with pytest.raises(HiddenValue):
        db.migrate([Migration("defaults", pages, set_default)])
    with pytest.raises(DocumentDoesNotFit, match="different values"):
        pages.migrate(set_default, name="defaults")
    assert pages[1].hits == 10


@dataclass
class Comment:
    text: Annotated[str, Formerly("body")] = ""
    replies: list[Comment] = field(default_factory=list)


@dataclass
class LaterComment:
    text: str = ""
    replies: list[LaterComment] = field(default_factory=list)


def test_a_former_name_holds_at_each_depth_of_a_class_within_itself(db):
    comments = db.collection("Comments")
    comments.put({"body": "a", "replies": [{"text": "b", "replies": [{"body": "c"}]}], "quote": {"body": "d"}}, id=1)
    assert db.collection(Comment)[1].text == "a"
    db.migrate([Migration("body to text", comments, Rename("body", "text"))])
    with pytest.raises(HiddenValue, match="migrate with a function"):
        comments.update(1, lambda comment: comment["replies"][0]["replies"][0].update(text=""))
    with pytest.raises(InvalidArgument, match="which the class does not read"):
        db.collection(LaterComment, "Comments").get(1)
    comments.update(1, lambda comment: comment["quote"].update(text="Not of the class"))
    comments.update(1, lambda comment: comment["replies"][0].update(replies=[{"text": "c"}]))
    assert db.collection(LaterComment, "Comments")[1].replies[0].replies[0].text == "c"


@dataclass
class Person:
    name: str = ""
    title: str = ""


@dataclass
class Node:
    title: Annotated[str, Formerly("name")] = ""
    owner: Person | None = None
    children: dict[str, Node] = field(default_factory=dict)


def test_a_class_within_its_own_mapping_guards_only_its_own_objects(db):
    nodes = db.collection("Nodes")
    nodes.put({"name": "a", "children": {"x": {"children": {"y": {"name": "b"}}}}}, id=1)
    typed = db.collection(Node)
    with pytest.raises(HiddenValue):
        nodes.update(1, {"children.x.children.y.title": ""})
    typed.update(1, owner=Person("Ada", "Dr"), children={"name": Node(), "title": Node()})
    assert typed[1].owner == Person("Ada", "Dr")


@dataclass
class Article:
    body: Annotated[Section, Formerly("text")]


@pytest.mark.parametrize("outer_name", ["text", "body"])
def test_a_former_name_holds_within_a_renamed_field(db, outer_name):
    @dataclass
    class Part:
        words: int = 0

    @dataclass
    class Later:
        body: Annotated[Part, Formerly("text")]

    articles = db.collection("Articles")
    articles.put({"text": {"length": 7}}, id=1)
    assert db.collection(Article)[1].body.words == 7
    if outer_name == "body":
        db.migrate([Migration("text to body", articles, Rename("text", "body"))])
    with pytest.raises(HiddenValue):
        articles.update(1, {f"{outer_name}.words": 0})
    with pytest.raises(InvalidArgument, match="which the class does not read"):
        db.collection(Later, "Articles").get(1)


def test_a_former_name_follows_the_rename_of_its_field(db):
    @dataclass
    class Later:
        views: int = 0

    pages = db.collection("Pages")
    pages.put_many([{"visits": 10}, {"hits": 1}])
    assert db.collection(Page).where().count() == 2
    db.migrate([Migration("hits to views", pages, Rename("hits", "views"))])
    with pytest.raises(InvalidArgument, match=r"Rename\('visits', 'views'\)"):
        db.collection(Later, "Pages").where().count()


class PageDict(TypedDict):
    hits: Annotated[int, Formerly("visits")]


class PageStruct(msgspec.Struct, tag="page"):
    hits: Annotated[int, Formerly("visits")] = 0


class LaterStruct(msgspec.Struct, tag="page"):
    hits: int = 0


@pytest.mark.parametrize("kind", [PageDict, PageStruct])
def test_a_class_without_a_mark_records_its_former_names(db, kind):
    pages = db.collection("Pages")
    pages.put({"type": "page", "visits": 10}, id=1)
    assert db.collection(kind, "Pages").get(1) is not None
    with pytest.raises(HiddenValue):
        pages.increment(1, hits=1)
    with pytest.raises(InvalidArgument, match="which the class does not read"):
        db.collection(LaterStruct, "Pages").get(1)


def test_a_choice_of_aliases_is_guarded_as_a_former_name_is(db):
    class Aliased(pydantic.BaseModel):
        hits: int = pydantic.Field(0, validation_alias=pydantic.AliasChoices("hits", "visits"))

    pages = db.collection("Pages")
    pages.put({"visits": 10}, id=1)
    assert db.collection(Aliased, "Pages")[1].hits == 10
    with pytest.raises(HiddenValue):
        pages.increment(1, hits=1)


def test_an_increment_begins_at_the_value_under_an_alias_path(db):
    class Account(pydantic.BaseModel):
        cents: int = pydantic.Field(0, validation_alias=pydantic.AliasChoices("cents", pydantic.AliasPath("a", "b")))

    db.collection("Accounts").put({"a": {"b": 100}}, id=1)
    assert db.collection(Account).increment(1, cents=5).cents == 105


def test_an_alias_that_names_another_field_is_no_former_name(db):
    class User(pydantic.BaseModel):
        login: str
        title: str = pydantic.Field(validation_alias=pydantic.AliasChoices("title", "login"))

    users = db.collection(User)
    users.put(User(login="ada"), id=1)
    users.put(User(login="bob", title="Bob"), id=1)
    assert db.get("users/1") == {"login": "bob", "title": "Bob"}


@dataclass
class Number:
    value: Annotated[int, Formerly("amount")] = 0


@dataclass
class Sum:
    left: Sum | Product | Number
    right: Sum | Product | Number


@dataclass
class Product:
    left: Sum | Product | Number
    right: Sum | Product | Number


def test_a_deep_document_of_classes_within_each_other_is_guarded(db):
    def chain(leaf):
        for depth in range(60):
            leaf = {"@class": ["Sum", "Product"][depth % 2], "left": leaf, "right": {"@class": "Number"}}
        return {"left": leaf, "right": {"@class": "Number"}}

    sums = db.collection("Sums")
    sums.put(chain({"@class": "Number", "amount": 1}), id=1)
    db.collection(Sum).put(Sum(Number(), Number()), id=2)
    sums.update(1, note="Each object is visited once.")
    with pytest.raises(HiddenValue):
        sums.put(chain({"@class": "Number", "amount": 1, "value": 0}), id=1)


def test_a_former_name_is_found_in_a_large_model(db):
    wide = make_dataclass("Wide", [(f"field{number}", int, 0) for number in range(150)])
    middle = make_dataclass("Middle", [("section", Section)])
    large = make_dataclass("Large", [*((f"part{number}", wide) for number in range(150)), ("middle", middle)])
    larges = db.collection("Larges")
    larges.put({"middle": {"section": {"length": 3}}}, id=1)
    db.collection(large)
    with pytest.raises(HiddenValue):
        larges.update(1, {"middle.section.words": 0})


@pytest.mark.parametrize("is_rule_first", [False, True])
def test_a_rule_without_the_class_reads_a_recorded_former_name(db, is_rule_first):
    db.collection("Pages").put({"visits": 10}, id=1)
    if is_rule_first:
        db.collection("Pages", unique=["hits"]).put({"hits": 1})
    db.collection(Page).put(Page(2))
    pages = db.collection("Pages", unique=[] if is_rule_first else ["hits"])
    for put in lambda: pages.put({"hits": 10}), lambda: db.collection(Page).put(Page(10)):
        with pytest.raises(DuplicateValue):
            put()


class Camel(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(populate_by_name=True)
    hit_count: int = pydantic.Field(0, alias="hitCount")


class Open(pydantic.BaseModel, extra="allow", populate_by_name=True):
    hit_count: int = pydantic.Field(0, alias="hitCount")


class Fallback(pydantic.BaseModel):
    login: str
    name: str = pydantic.Field(validation_alias=pydantic.AliasChoices("name", "full_name", "login"))


class Plain(pydantic.BaseModel):
    note: str = ""


class Aliasing(Plain):
    new: int = pydantic.Field(0, validation_alias=pydantic.AliasChoices("new", "old"))


@dataclass
class Group:
    groups: list[Group] = field(default_factory=list)
    folders: list[Folder] = field(default_factory=list)


@dataclass
class Folder:
    size: Annotated[int, Formerly("bytes")] = 0
    groups: list[Group] = field(default_factory=list)


@pytest.mark.parametrize(
    ("kind", "document"),
    [
        (Page, {"visits": 10, "hits": 1}),
        (make_dataclass("Null", [("hits", Annotated[int | None, Formerly("visits")])]), {"visits": 10, "hits": None}),
        (Page, {"notes": {"a": {"length": 4, "words": 0}}}),
        (make_dataclass("Either", [("part", Section | Person)]), {"part": {"length": 9, "words": 1}}),
        (pydantic.create_model("Outer", part=(Camel | str, "")), {"part": {"hit_count": 9, "hitCount": 1}}),
        (Plain, {"@class": "Aliasing", "old": 9, "new": 1}),
        (Open, {"hit_count": 700, "hitCount": 1}),
        (Fallback, {"login": "ada", "name": "", "full_name": "Ada"}),
        (Camel, {"hit_count": 700, "hitCount": 1}),
        (Folder, {"groups": [{"groups": [{"folders": [{"bytes": 5, "size": 0}]}]}]}),
    ],
)
def test_a_class_does_not_read_past_a_hidden_value(db, kind, document):
    db.collection("Rows").put(document, id=1)
    rows = db.collection(kind, "Rows", base=Plain if kind is Plain else None)
    for call in lambda: rows.get(1), lambda: list(rows.where()), lambda: rows.update(1, lambda row: None):
        with pytest.raises(DocumentDoesNotFit, match="different values"):
            call()
    assert db.get("rows/1") == document


def test_an_update_of_a_subclass_is_refused_before_it_writes(db):
    document = {"@class": "Aliasing", "old": 9, "new": 1}
    db.collection("Plains").put(document, id=1)
    with pytest.raises(DocumentDoesNotFit, match="different values"):
        db.collection(Plain).update(1, note="x")
    assert db.get("plains/1") == document


def test_a_former_name_does_not_concern_a_mapping_at_its_path(db):
    sale = make_dataclass("Sale", [("part", Section)])
    refund = make_dataclass("Refund", [("part", dict[str, int])])
    events = db.collection(sale | refund, "Events")
    events.put(sale(Section()), id=1)
    for length in 1, 2:
        events.put(refund({"words": 1, "length": length}), id=2)
    assert events[2].part == {"words": 1, "length": 2}


def test_a_put_stores_no_hidden_value(db):
    with pytest.raises(DocumentDoesNotFit, match="different values"):
        db.collection(Open, "Rows").put(Open.model_validate({"hitCount": 1, "hit_count": 700}))


BOTH = {"visits": 10, "hits": 0}
NESTED = {"length": 3, "words": 0}

GIVEN_TWICE = {
    "put": lambda pages: pages.put(BOTH, id=1),
    "insert": lambda pages: pages.insert(BOTH),
    "many": lambda pages: pages.put_many([BOTH]),
    "table": lambda pages: pages.put_many(pd.DataFrame([BOTH])),
    "table with ids": lambda pages: pages.put_many(pd.DataFrame([BOTH | {"id": "pages/1"}]), id="id"),
    "nested": lambda pages: pages.put({"sections": [NESTED]}, id=1),
    "in an object": lambda pages: pages.put(Page(sections=[NESTED]), id=1),
    "assigned": lambda pages: pages.update(1, sections=[NESTED]),
    "assigned to all": lambda pages: pages.where().update(notes={"a": NESTED}),
    "appended": lambda pages: pages.update(1, lambda page: page.sections.append(NESTED)),
    "appending": lambda pages: pages.update(1, sections=pages.fields.sections.appending(NESTED)),
    "by path": lambda pages: pages.update(1, {"notes.b": NESTED}),
}


@pytest.mark.parametrize("write", GIVEN_TWICE.values(), ids=GIVEN_TWICE)
def test_a_class_does_not_choose_between_two_given_values(db, write):
    db.collection("Pages").put(OLD, id=1)
    with pytest.raises(InvalidArgument, match="different values"):
        write(db.collection(Page))
    assert list(db.collection("Pages").where()) == [OLD]


def test_flattened_columns_of_one_field_must_agree(db):
    sales = db.collection(make_dataclass("Sale", [("part", Section)]))
    db.collection("Sales").put({"part": {"words": 1}}, id=1)
    table = pd.DataFrame([{"id": "sales/1", "part.words": 1, "part.length": 7}])
    with pytest.raises(InvalidArgument, match="different values"):
        sales.put_many(table, id="id", columns=["part.words", "part.length"])
    assert sales[1].part == Section(1)


def test_a_typed_dict_does_not_drop_a_write_to_a_former_name(db):
    class Counted(TypedDict):
        hits: Annotated[int, Formerly("visits")]

    db.collection("Pages").put({"visits": 3}, id=1)
    with pytest.raises(DocumentDoesNotFit, match="different values"):
        db.collection(Counted, "Pages").update(1, lambda page: page.update(visits=99))


def test_an_update_keeps_an_alias_that_another_field_reads(db):
    class Shared(pydantic.BaseModel):
        low: int = pydantic.Field(0, validation_alias=pydantic.AliasChoices("low", "both"))
        high: int = pydantic.Field(0, validation_alias=pydantic.AliasChoices("both", "high"))

    db.collection("Ranges").put({"both": 5}, id=1)
    ranges = db.collection(Shared, "Ranges")
    assert ranges.update(1, low=1).high == 5
    with pytest.raises(InvalidArgument, match="another field uses too"):
        ranges.update(1, high=9)
    assert db.get("ranges/1") == {"both": 5, "low": 1}


def test_a_table_restores_objects_whose_id_has_an_alias(db):
    class Imported(pydantic.BaseModel, populate_by_name=True):
        id: str | None = pydantic.Field(None, alias="_id")

    rows = db.collection(Imported)
    rows.put(Imported(id="7"))
    table = rows.where().all().to_pandas()
    rows.delete("7")
    rows.put_many(table, id="id")
    assert rows["7"] == Imported(id="7")


@dataclass
class Tree:
    hits: Annotated[int, Formerly("visits")] = 0
    next: Tree | dict[str, int] | None = None


def test_a_former_name_does_not_concern_a_mapping_beside_its_own_class(db):
    trees = db.collection("Trees")
    db.collection(Tree).put(Tree(), id=2)
    for visits in 1, 2:
        trees.put({"hits": 0, "next": {"hits": 1, "visits": visits}}, id=1)
    assert trees[1]["next"]["visits"] == 2


def test_an_update_of_the_field_chooses_among_its_values(db):
    db.collection("Pages").put({"visits": 10, "hits": 1}, id=1)
    with pytest.raises(DocumentDoesNotFit, match="different values"):
        db.collection(Page).where().update(sections=[])
    assert db.collection(Page).update(1, hits=11) == Page(11)
    assert db.get("pages/1") == {"hits": 11}


def test_a_former_name_does_not_concern_another_class_at_its_path(db):
    @dataclass
    class Card:
        words: int = 0
        length: int = 0

    @dataclass
    class Sale:
        part: Section

    @dataclass
    class Refund:
        part: Card

    events = db.collection(Sale | Refund, "Events")
    events.put(Sale(Section()), id=1)
    events.put(Refund(Card(1, 2)), id=2)
    events.put(Refund(Card(3, 4)), id=2)
    assert events[2] == Refund(Card(3, 4))


def test_a_rule_reads_a_field_that_was_renamed_before_its_holder(db):
    @dataclass
    class Before:
        text: Section

    articles = db.collection("Articles")
    articles.put({"text": {"length": 7}}, id=1)
    assert db.collection(Before, "Articles")[1].text.words == 7
    assert db.collection(Article)[1].body.words == 7
    with pytest.raises(DuplicateValue):
        db.collection("Articles", unique=["body.words"]).put({"body": {"words": 7}})


def test_a_null_under_a_former_name_is_not_taken_for_the_default(db):
    db.collection("Pages").put({"visits": None}, id=1)
    db.collection(Page).put(Page(), id=2)
    with pytest.raises(InvalidArgument, match="which the class does not read"):
        db.collection(Renamed, "Pages").get(1)


def test_a_cluster_wide_batch_hides_no_value(url):
    with pynori.open(url) as db:
        db.collection("Pages").put({"visits": 10}, id=1)
        assert db.collection(Page)[1].hits == 10
        document = {"visits": 10, "hits": 1, "@metadata": {"@collection": "Pages"}}
        commands = [{"Type": "PUT", "Id": "pages/1", "Document": document}]
        batch = {"TransactionMode": "ClusterWide", "Commands": commands}
        with pytest.raises(HTTPError) as refusal:
            post(url, "bulk_docs?disableAtomicDocumentWrites=true", batch)
        assert b"its former name" in refusal.value.read()
        assert db.get("pages/1") == {"visits": 10}


def test_a_revert_goes_on_after_a_version_with_a_hidden_value(url):
    with pynori.open(url) as db:
        post(url, "admin/revisions/config", {"Default": {"Disabled": False}})
        pages = db.collection("Pages")
        pages.put_many([{"visits": 10, "hits": 1}, *({"visits": 10} for _ in range(300))])
        typed = db.collection(Page)
        time = db.get(typed.put(Page(5))).last_modified
        typed.where().update(hits=0)
        post(url, "revisions/revert", {"Time": time, "WindowInSec": 3_600})
        wait_until(lambda: pages.where(pages.fields.visits == 10).count() == 300)


def post(url, path, body):
    server_url, _, name = url.rpartition("/")
    urlopen(f"{server_url}/databases/{name}/{path}", msgspec.json.encode(body)).close()
