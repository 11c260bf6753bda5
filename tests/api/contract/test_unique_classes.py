"""A stored rule and a program that has not declared it may read a field differently. Neither overrules the other."""

from dataclasses import dataclass
from typing import Annotated, TypedDict

import pydantic
import pytest

import pynori
from pynori import Formerly, Migration, Rename
from pynori.errors import DuplicateValue, InvalidArgument


@dataclass
class Numbered:
    sku: int
    shop: str = "main"


@dataclass
class Spelt:
    sku: str
    shop: str = "main"


@dataclass
class Elsewhere:
    sku: int
    shop: str = "other"


class SpeltDict(TypedDict):
    sku: str
    shop: str


@pytest.mark.parametrize("part", [Spelt("007"), Elsewhere(7)])
def test_a_class_that_disagrees_with_a_rule_can_read_but_not_write(db: pynori.Database, part) -> None:
    numbered = db.collection(Numbered, "Parts", unique=[("sku", "shop")])
    parts = db.collection(type(part), "Parts")
    assert list(parts) == []
    with pytest.raises(InvalidArgument, match="Make the classes agree"):
        parts.put(part)
    numbered.put(Numbered(7))
    assert len(numbered) == 1


def test_an_upsert_compares_its_class_with_a_rule_that_came_later(db: pynori.Database) -> None:
    spelt = db.collection(Spelt, "Parts")
    spelt.put(Spelt("7"))
    db.collection(Numbered, "Parts", unique=["sku"])
    for parts, part in (spelt, Spelt("007")), (db.collection(SpeltDict, "Parts"), {"sku": "007", "shop": "main"}):
        with pytest.raises(InvalidArgument, match="Make the classes agree"):
            parts.upsert(part, on="sku")
    assert list(spelt) == [Spelt("7")]


def test_a_subclass_may_have_another_default_than_the_rule(db: pynori.Database) -> None:
    @dataclass
    class Member:
        name: str
        role: str = "member"

    @dataclass
    class Owner(Member):
        role: str = "owner"

    members = db.collection(Member, unique=[("name", "role")], subclasses=[Owner])
    members.put(Member("ada"))
    db.collection(Owner, "Members").put(Owner("ada"))
    assert len(members) == 2


def test_an_upsert_spares_a_document_that_has_the_value_under_a_reused_name(db: pynori.Database) -> None:
    users = db.collection("Users", unique=["name"])
    ada = users.put({"name": "ada"})
    db.migrate([Migration("login", "Users", Rename("name", "login"))])
    db.delete_index("Unique/Users/name")
    guest = users.put({"name": "bob"})
    for user in {"login": "bob", "name": "Robert"}, {"name": "ada"}:
        with pytest.raises(DuplicateValue, match="another name of login"):
            users.upsert(user, on="login")
    assert users.upsert({"login": "ada", "name": "Ada"}, on="login") == ada
    assert users.get_many([guest, ada]) == [{"name": "bob"}, {"login": "ada", "name": "Ada"}]


class Aliased(pydantic.BaseModel, populate_by_name=True):
    email: str = pydantic.Field(alias="Email")


class Choosing(pydantic.BaseModel):
    mail: str = pydantic.Field(validation_alias=pydantic.AliasChoices("mail", "email"))


@pytest.mark.parametrize("kind", [Aliased, Choosing])
def test_a_rule_follows_an_alias(db: pynori.Database, kind) -> None:
    first = db.collection("Users", unique=["email"]).put({"email": "a"})
    users = db.collection(kind, "Users")
    with pytest.raises(DuplicateValue, match=first):
        users.put(kind(email="a"))
    users.put(kind(email="b"))
    with pytest.raises(DuplicateValue):
        users.put(kind(email="b"))


def test_a_rule_does_not_follow_an_alias_that_only_supplies_a_default(db: pynori.Database) -> None:
    class User(pydantic.BaseModel):
        login: str
        title: str = pydantic.Field(validation_alias=pydantic.AliasChoices("title", "login"))

    users = db.collection(User, unique=["login"])
    users.put_many([User(login="ada", title="A."), User(login="alan", title="A.")])
    assert list(db.catalog()["Users"].unique.values()) == [("login",)]


@dataclass
class Login:
    email: Annotated[str, Formerly("mail")]


@dataclass
class Account:
    login: Annotated[Login, Formerly("auth")]


@pytest.mark.parametrize("is_rule_first", [True, False])
def test_a_rule_follows_each_mixture_of_old_and_new_names(db: pynori.Database, is_rule_first) -> None:
    dicts = db.collection("Accounts", unique=["auth.mail"] if is_rule_first else [])
    db.collection(Account).put(Account(Login("a")))
    db.collection("Accounts", unique=["auth.mail"])
    for outer, inner in ("login", "mail"), ("auth", "email"), ("auth", "mail"):
        with pytest.raises(DuplicateValue):
            dicts.put({outer: {inner: "a"}})


def test_a_list_cannot_be_declared_unique(db: pynori.Database) -> None:
    @dataclass
    class Post:
        tags: list[str]

    with pytest.raises(InvalidArgument, match="must not be a list"):
        db.collection(Post, unique=["tags"])


def test_a_key_with_a_dot_means_the_same_in_a_rule_and_in_a_condition(db: pynori.Database) -> None:
    field = db.collection("Rows").fields["a.b"]
    rows = db.collection("Rows", unique=[field])
    ids = {rows.upsert(row, on=field) for row in ({"a": {"b": 3}}, {"a.b": 3}, {"a": {"b": 3}})}
    assert rows.where(field == 3).all().ids == [*ids]


def test_a_name_with_brackets_is_one_key(db: pynori.Database) -> None:
    rows = db.collection("Rows")
    P = rows.fields
    rows.put({"n": 1, "tags[]": "x", "a[0]": 7}, id="literal")
    rows.put({"n": 2, "tags": ["x"], "a": [5]}, id="lists")
    ordered = rows.where().order_by(P.n)
    assert list(ordered.select(P["a[0]"], P["tags[]"], P.id)) == [
        {"a[0]": 7, "tags[]": "x", "id": "rows/literal"},
        {"a[0]": None, "tags[]": None, "id": "rows/lists"},
    ]
    assert rows.where().sum(P["a[0]"]) == 7
    assert rows.where().distinct(P["tags[]"]) == [None, "x"]
    assert [row["n"] for row in rows.where().order_by(P["a[0]"])] == [2, 1]
    assert rows.where(P["a[0]"] == 7).update({P["a[0]"]: 8}) == 1
    assert rows["literal"] == {"n": 1, "tags[]": "x", "a[0]": 8}
    assert rows.where(P["tags[]"] == "x").delete() == 1
    assert [row.id for row in rows] == ["rows/lists"]


@dataclass
class Named:
    name: str = "guest"
    tenant: str = "main"


@dataclass
class LoggedIn:
    login: Annotated[str, Formerly("name")] = "guest"
    tenant: str = "main"


@pytest.mark.parametrize("by_migration", [False, True])
def test_the_rule_of_a_renamed_field_keeps_its_defaults(db: pynori.Database, by_migration) -> None:
    dicts = db.collection("Users")
    dicts.put_many([{"name": "ada"}, {}])
    db.collection(Named, "Users", unique=[("tenant", "name")])
    if by_migration:
        db.migrate([Migration("login", "Users", Rename("name", "login"))])
    else:
        db.collection(LoggedIn, "Users").put(LoggedIn("bob"))
    db.delete_index("Unique/Users/name/tenant")
    for login in "ada", "guest":
        with pytest.raises(DuplicateValue):
            dicts.put({"login": login, "tenant": "main"})


def test_an_update_does_not_hide_a_constant_under_a_former_name(db: pynori.Database) -> None:
    id = db.collection(LoggedIn, "Users").put(LoggedIn("ada"))
    dicts = db.collection("Users")
    dicts.put({"name": "old"}, id="0")  # An update by condition comes to it first.
    for update in lambda: dicts.update(id, name="bob"), lambda: dicts.where().update(name="bob"):
        with pytest.raises(InvalidArgument, match="hides a value"):
            update()
    assert dicts.update(id, login="bob") == {"login": "bob", "tenant": "main"}
    assert dicts.update(dicts.put({"name": "eve"}), name="eva") == {"name": "eva"}


@pytest.mark.parametrize("unique", [[], ["login"]])
def test_a_renamed_field_may_get_another_default(connect, unique) -> None:
    @dataclass
    class Anonymous:
        login: Annotated[str, Formerly("name")] = "anon"

    connect().collection(Named, "Users", unique=["name"])
    for login in "ada", "bob":
        connect().collection(Anonymous, "Users", unique=unique).put(Anonymous(login))
    connect().migrate([Migration("login", "Users", Rename("name", "login"))])
    connect().collection(Anonymous, "Users", unique=unique).put(Anonymous())
    assert len(connect().collection("Users")) == 3


def test_a_rule_without_a_default_gets_none_by_a_rename(db: pynori.Database) -> None:
    dicts = db.collection("Users", unique=["name"])
    dicts.put_many([{}, {}])
    db.collection(LoggedIn, "Users").put(LoggedIn("ada"))
    assert len(dicts) == 3


def test_an_upsert_of_a_dict_spares_a_value_that_only_the_rule_converts(db: pynori.Database) -> None:
    db.collection(Numbered, "Parts", unique=["sku"])
    parts = db.collection("Parts")
    id = parts.put({"sku": "1067"})
    with pytest.raises(DuplicateValue, match="only by a conversion"):
        parts.upsert({"sku": "01067"}, on="sku")
    assert parts.upsert({"sku": "1067", "shop": "a"}, on="sku") == id


@dataclass
class Before:
    visits: int = 0


@dataclass
class During:
    hits: Annotated[int, Formerly("visits")] = 0


@dataclass
class After:
    hits: int = 0


@pytest.mark.parametrize(("kind", "name", "key"), [(Before, "visits", "new"), (After, "hits", "old")])
def test_a_class_with_one_of_two_names_hides_no_value(db: pynori.Database, kind, name, key) -> None:
    during = db.collection(During, "Pages")
    pages = db.collection(kind, "Pages")
    pages.delete(pages.put(kind()))  # Its program is running before the rename.
    db.collection("Pages").put({"visits": 50}, id="old")
    during.put(During(50), id="new")
    field = pages.fields[name]
    for change in (
        lambda: pages.increment(key, **{name: 1}),
        lambda: pages.update(key, {field: field + 1}),
        lambda: pages.update(key, lambda page: setattr(page, name, 1)),
        lambda: pages.where(field == 0).update({field: field + 1}),
    ):
        with pytest.raises(InvalidArgument, match="hides a value"):
            change()
    assert list(db.collection(During, "Pages")) == [During(50)] * 2
    assert pages.increment("old" if key == "new" else "new", **{name: 1}) == kind(51)


def test_an_upsert_spares_a_sibling_whose_own_field_has_the_former_name(db: pynori.Database) -> None:
    @dataclass
    class Actor:
        name: str

    @dataclass
    class Developer(Actor):
        key: str

    @dataclass
    class Bot(Actor):
        token: Annotated[str, Formerly("key")]

    actors = db.collection(Actor, unique=["token"], subclasses=[Developer, Bot])
    actors.put(Developer("ada", "k1"))
    with pytest.raises(DuplicateValue):
        actors.upsert(Bot("bot", "k1"), on="token")
    assert list(actors) == [Developer("ada", "k1")]
