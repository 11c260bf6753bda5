"""The catalog knows whose the unmarked documents of a collection are, so no class takes those of another."""

import asyncio
import pickle
from abc import ABC, abstractmethod
from dataclasses import dataclass, make_dataclass
from typing import Literal

import polars
import pydantic
import pytest

import pynori
from pynori.documents.catalog import Catalog, CatalogChange
from pynori.documents.classes import BaseClass, ClassRecord
from pynori.errors import DocumentDoesNotFit, DuplicateValue, InvalidArgument

pytestmark = pytest.mark.filterwarnings("error::RuntimeWarning")


@dataclass
class User:
    name: str


@dataclass
class Admin(User):
    level: int = 1


@dataclass
class Guest(User):
    days: int = 1


class Member(pydantic.BaseModel):
    name: str


class Owner(Member):
    pass


@dataclass
class Credit:
    cents: int


@dataclass
class Debit:
    cents: int


@dataclass
class Poll:
    votes: int = 0


@dataclass
class Post:
    author: int


@pytest.mark.parametrize(("base", "subclass"), [(User, Admin), (Member, Owner)])
def test_a_subclass_leaves_the_objects_of_its_base_alone(db, base, subclass):
    users = db.collection(base, "People", subclasses=[subclass])
    ada, root = users.put(base(name="ada")), users.put(subclass(name="root"))
    admins = db.collection(subclass, "People")
    for call in (admins.get, admins.delete, lambda key: admins.update(key, name="x")):
        with pytest.raises(DocumentDoesNotFit, match=f"its class is {base.__name__}"):
            call(ada)
    assert (len(admins), admins.count()) == (1, 1) and admins.count("name = 'ada'") == 0
    assert db.session().lazy_count(admins).value == 1
    assert polars.DataFrame(admins)["name"].to_list() == ["root"]
    assert (list(admins), ada in admins, root in admins) == ([subclass(name="root")], False, True)
    assert admins.where().count() == admins.where().update(name="su") == 1
    assert admins.where(admins.fields.name == "ada").delete() == 0
    assert admins.where().all().ids == [root]
    assert admins.where().delete() == 1
    assert list(users) == [base(name="ada")]


def test_every_put_through_a_subclass_stores_its_mark(db):
    users, admins = db.collection(User), db.collection(Admin, "Users")
    keys = [admins.put(Admin("a")), admins.put({"name": "a"}), *admins.put_many([Admin("a")] * 2)]
    admins.put(admins[keys[0]], id=keys[0])
    keys.append(db.transaction(lambda session: session.put(Admin("a"))))
    assert users.get_many(keys) == [Admin("a")] * 5
    assert db.get(users.put(User("b"))) == {"name": "b"}


def test_another_program_learns_the_base_from_the_folder(tmp_path):
    with pynori.open(tmp_path) as db:
        db.collection(User, "People").put(User("ada"))
        assert db.backend._parts is None
    with pynori.open(tmp_path) as db:
        assert db.collection(Admin, "People").where().delete() == 0
        assert len(db) == 1


def test_the_order_of_the_first_writes_does_not_choose_the_base(url):
    with pynori.open(url) as first, pynori.open(url) as second:
        admins, users = first.collection(Admin, "People"), second.collection(User, "People")
        assert not list(users)
        keys = [admins.put(Admin("root")), users.put(User("ada"))]
        assert users.get_many(keys) == [Admin("root"), User("ada")]
        assert admins.where().all() == [Admin("root")]


@pytest.mark.parametrize("name", ["Users", "People"])
def test_an_old_shared_collection_asks_for_one_declaration(tmp_path, name):
    with pynori.open(tmp_path) as db:
        ada, _ = db.collection(name).put_many([{"name": "ada"}, {"@class": "Admin", "name": "root"}])
        admins = db.collection(Admin, name)
        for call in (lambda: admins[ada], admins.where().count, admins.where().delete):
            with pytest.raises(DocumentDoesNotFit, match="base="):
                call()
        assert list(db.collection(User, name)) == [User("ada"), Admin("root")]
    for read_only, base in ((True, User), (False, User), (True, None)):
        with pynori.open(tmp_path, read_only=read_only) as db:
            assert db.collection(Admin, name, base=base).where().all() == [Admin("root")]


@pytest.mark.parametrize("relative", [Guest, User])
def test_a_sibling_or_a_superclass_is_refused_until_the_base_is_declared(memory, relative):
    memory.collection(Admin).put(Admin("root"))
    with pytest.raises(DocumentDoesNotFit, match="base="):
        memory.collection(relative, "Admins").where().delete()
    with pytest.raises(InvalidArgument, match="are objects of Admin"):
        memory.collection(relative, "Admins", base=relative).where().delete()
    expected = [Admin("root")] if relative is User else []
    assert memory.collection(relative, "Admins", base=Admin).where().all() == expected
    with pytest.raises(InvalidArgument, match="relative"):
        memory.collection(Guest, "People", base=Post)


def test_a_renamed_class_keeps_its_documents(memory):
    key = memory.collection(make_dataclass("Person", [("name", str)]), "People").put({"name": "ada"})
    users = memory.collection(User, "People")
    assert users.get_many([key, users.put(User("bob"))]) == [User("ada"), User("bob")]
    assert memory.collection(Admin, users.name).where().count() == 0


def test_a_class_of_the_same_name_does_not_write_to_the_collection_of_another(db):
    ordered = make_dataclass("Order", [("item", str)], module="shop")
    billed = make_dataclass("Order", [("paid", bool, False)], module="billing")
    db.collection(ordered).put(ordered("tea"))
    bills = db.collection(billed)
    for write in (lambda: bills.put(billed()), bills.where(bills.fields.paid == False).delete):  # noqa: E712
        with pytest.raises(InvalidArgument, match=r"belongs to shop\.Order"):
            write()
    db.collection(make_dataclass("Order", [("item", str)], module="moved")).put({"item": "rum"})
    db.collection(billed, "Orders").put(billed())
    assert len(db) == 3


def test_a_class_that_joins_a_union_keeps_its_documents(db):
    key = db.collection(make_dataclass("Debit", [("cents", int)]), "Entries").put({"cents": 1})
    assert db.get(key) == {"cents": 1}
    entries = db.collection(Credit | Debit, "Entries")
    entries.put(Credit(2))
    assert entries.update(key, cents=3) == Debit(3)
    assert entries.where().order_by(entries.fields.cents).all() == [Credit(2), Debit(3)]
    assert entries.query("cents = 3").to_arrow()["cents"].to_pylist() == [3]


def test_a_put_through_one_member_of_a_union_keeps_its_mark(memory):
    entries = memory.collection(Credit | Debit, "Entries")
    key = entries.put(Debit(1))
    memory.collection(Debit, "Entries").put(Debit(2), id=key)
    assert entries[key] == Debit(2)


def test_an_open_union_reads_what_one_member_has_put(memory):
    entries = memory.collection(Credit | Debit, "Entries")
    assert entries.where().count() == 0
    assert entries[memory.collection(Debit, "Entries").put(Debit(1))] == Debit(1)


def test_a_union_does_not_guess_the_class_of_an_old_document(memory):
    key = memory.collection("Entries").put({"cents": 1})
    with pytest.raises(DocumentDoesNotFit, match="base="):
        memory.collection(Credit | Debit, "Entries").get(key)
    assert memory.collection(Credit | Debit, "Entries", base=Debit)[key] == Debit(1)


def test_sessions_and_includes_use_the_collection_that_was_opened(db):
    users, posts = db.collection(User, "People", unique=["name"]), db.collection(Post)
    users.put(User("ada"), id=7)
    posts.put(Post(7))
    assert posts.where().include(posts.fields.author, of=User).all().related(User, 7) == User("ada")
    assert db.transaction(lambda session: session.get(User, 7)) == User("ada")
    with pytest.raises(DuplicateValue):
        db.transaction(lambda session: session.put(User("ada")))
    db.collection(User, "Archive")
    with pytest.raises(InvalidArgument, match="'Archive' or 'People' or 'Users'"):
        db.transaction(lambda session: session.put(User("bob")))


def test_an_archive_does_not_take_the_place_of_a_default_collection_in_use(memory):
    memory.transaction(lambda session: session.put(Post(1)))
    memory.collection(Post, "Archive")
    with pytest.raises(InvalidArgument, match="'Archive' or 'Posts'"):
        memory.transaction(lambda session: session.put(Post(2)))
    posts = memory.collection(Post)
    memory.transaction(lambda session: session.put(Post(2)))
    assert len(posts) == 2


def test_only_the_first_calls_of_a_class_ask_the_catalog(url, requests_of):
    with pynori.open(url) as db:
        db.collection(User).put(User("ada"), id="users/1")
    with pynori.open(url) as db:
        routes = requests_of(db)
        users = db.collection(User)
        assert not routes
        for _ in range(3):
            users.put(users["users/1"], id="users/1")
        assert [route for route in routes if "catalog" in route] == ["catalog"] * 2


def test_asyncio_and_a_pickled_collection_know_the_base(url):
    async def run():
        async with pynori.aopen(url) as db:
            await db.collection(User, "People").put(User("ada"))
            return await db.collection(Admin, "People").where().delete()

    assert asyncio.run(run()) == 0
    with pynori.open(url) as db:
        admins = pickle.loads(pickle.dumps(db.collection(Admin, "People")))
        assert admins.where().count() == 0
        admins.documents.database.close()


def test_the_first_of_two_records_stays_and_an_import_adds_its_classes():
    user, person = (ClassRecord((BaseClass(name, "app", ()),)) for name in ("User", "Person"))
    catalog = Catalog().after(CatalogChange("Users", classes=user)).after(CatalogChange("Users", classes=person))
    assert catalog.entry("Users").classes == user == Catalog().merged(catalog).entry("Users").classes
    merged = catalog.merged(Catalog().after(CatalogChange("Users", classes=person)))
    assert merged.entry("Users").classes.base_names == ("User", "Person")


def test_the_classes_move_with_a_rename_and_survive_a_drop(memory):
    people = memory.collection(User, "People")
    people.put(User("ada"))
    people.rename("Staff", full_ids=True)
    assert memory.collection(Admin, "Staff").where().count() == 0
    memory.collection("Staff").drop()
    catalog = memory.backend.catalog()
    assert (catalog.entry("People").classes, catalog.entry("Staff").classes.base_names) == (ClassRecord(), ("User",))


def test_a_merge_does_not_turn_objects_into_those_of_a_relative(memory):
    memory.collection(User).put(User("ada"))
    admins = memory.collection(Admin)
    admins.put(Admin("root"))
    with pytest.raises(InvalidArgument, match="would be read as User"):
        admins.rename("Users", merge=True, full_ids=True)
    assert list(admins) == [Admin("root")]


def test_a_restored_backup_knows_the_base(tmp_path):
    with pynori.open(tmp_path / "db") as db:
        db.collection(User, "People").put(User("ada"))
        db.backup(tmp_path / "backups")
    pynori.restore(tmp_path / "backups", tmp_path / "restored")
    with pynori.open(tmp_path / "restored") as db:
        assert db.collection(Admin, "People").where().delete() == 0


def test_a_subclass_of_a_renamed_base_asks_for_it(tmp_path):
    with pynori.open(tmp_path) as db:
        db.collection(make_dataclass("Person", [("name", str)]), "People").put({"name": "ada"})
        admins = db.collection(Admin, "People")
        admins.put(Admin("root"))
        with pytest.raises(DocumentDoesNotFit, match="base="):
            admins.where().delete()
        assert db.collection(Admin, "People", base=User).where().all() == [Admin("root")]
    with pynori.open(tmp_path) as db:
        assert db.collection(Admin, "People").where().all() == [Admin("root")]


def test_a_subclass_does_not_become_the_base_of_the_collection_of_its_superclass(memory):
    key = memory.collection(Admin, "Users").put(Admin("root"))
    assert memory.get(key)["@class"] == "Admin"
    assert memory.collection(User)[key] == Admin("root")


def test_two_classes_that_have_stored_without_a_mark_are_not_guessed_apart(memory):
    for name in ("Credit", "Debit"):
        key = memory.collection(make_dataclass(name, [("cents", int)]), "Entries").put({"cents": 1})
    with pytest.raises(DocumentDoesNotFit, match="base="):
        memory.collection(Credit | Debit, "Entries").get(key)


def test_a_base_class_leaves_the_marked_objects_of_its_siblings_alone(memory):
    key = memory.collection(Guest, "Admins").put(Guest("bob"))
    admins = memory.collection(Admin)
    admins.put(Admin("root"))
    assert (len(admins), list(admins)) == (1, [Admin("root")])
    with pytest.raises(DocumentDoesNotFit):
        admins.delete(key)


def test_a_running_program_spares_a_class_that_another_has_added(url):
    with pynori.open(url) as running, pynori.open(url) as added:
        admins = running.collection(Admin, unique=["name"])
        admins.put(Admin("root"))
        key = added.collection(Guest, "Admins").put(Guest("bob"))
        for call in (lambda: admins.delete(key), lambda: admins.upsert(Admin("bob"), on="name")):
            with pytest.raises(DocumentDoesNotFit, match="Guest"):
                call()
        assert (key in admins, list(admins), len(admins)) == (False, [Admin("root")], 1)


def test_an_upsert_under_the_key_of_a_sibling_is_refused(db):
    db.collection(Guest, "Admins").put(Guest("bob"), id=7)
    keyed = make_dataclass("Admin", [("id", int, 0)], bases=(User,))
    with pytest.raises(DocumentDoesNotFit, match="Guest"):
        db.collection(keyed, unique=["name"]).upsert(keyed("bob", 7), on="name")


def test_a_relative_that_only_has_a_tag_is_spared(memory):
    cat, dog = (make_dataclass(name, [("name", str), ("kind", Literal[name], name)]) for name in ("Cat", "Dog"))
    memory.collection(cat | dog, "Cats")
    key = memory.collection("Cats").put({"name": "rex", "kind": "Dog"})
    cats = memory.collection(cat, unique=["name"])
    for call in (lambda: cats.delete(key), lambda: cats.upsert(cat("rex"), on="name")):
        with pytest.raises(DocumentDoesNotFit):
            call()


def test_a_put_that_is_overtaken_by_the_opening_of_another_class_stores_no_mark(memory):
    @dataclass
    class Note:
        text: str

        def __post_init__(self):  # The put runs this after it has asked the catalog.
            memory.collection(make_dataclass("View", [("text", str)]), "Notes")

    assert memory.get(memory.collection(Note).put(Note("a"))) == {"text": "a"}


def test_an_upsert_does_not_replace_the_object_of_a_sibling(db):
    admins, guests = db.collection(Admin, "Users", unique=["name"]), db.collection(Guest, "Users")
    admins.put(Admin("ada", 9))
    with pytest.raises(DocumentDoesNotFit):
        guests.upsert(Guest("ada"), on="name")
    admins.upsert(Admin("ada", 2), on="name")
    assert list(admins) == [Admin("ada", 2)]


def test_a_later_run_knows_that_two_classes_share_a_collection(memory):
    earlier = [
        make_dataclass(name, [(field, int)], module=__name__) for name, field in (("Post", "author"), ("Poll", "votes"))
    ]
    memory.collection(earlier[0] | earlier[1], "Posts").put_many([earlier[0](1), earlier[1](2)])
    assert memory.collection(Poll, "Posts").where().delete() == 1
    assert list(memory.collection(Post)) == [Post(1)]


def test_a_handle_learns_the_classes_of_a_collection_that_it_has_renamed(memory):
    memory.collection(Admin).put(Admin("root"))
    memory.collection(User, "People").put(User("ada"))
    memory.collection("Admins").rename("Former", full_ids=True)
    memory.collection("People").rename("Admins", full_ids=True)
    assert memory.collection(Admin).where().delete() == 0


def test_a_put_through_another_class_leaves_a_default_collection_to_its_own(memory):
    key = memory.collection("Admins").put({"name": "root"})
    memory.collection(make_dataclass("Row", [("name", str)]), "Admins").put({"name": "su"})
    assert memory.collection(Admin)[key] == Admin("root")


def test_a_subscription_follows_the_collection_that_was_opened(memory):
    memory.collection(Post, "Drafts").put(Post(1))
    assert [post for batch in memory.subscribe("drafts", Post, timeout=0) for post in batch] == [Post(1)]


def test_a_program_that_lacks_a_class_leaves_its_documents_alone(memory):
    paid = {"@class": "Paid", "name": "bob", "cents": 1}
    admins = memory.collection(Admin, "Users")
    admins.put(Admin("root"))
    key = memory.collection("Users").put(paid)
    with pytest.raises(DocumentDoesNotFit, match="'Paid'"):
        admins.where().count()
    recorded = memory.backend.catalog().entry("Users").classes
    memory.backend.change_catalog(
        CatalogChange("Users", classes=ClassRecord(marks=("Admin", "Paid")), replaced_classes=recorded)
    )
    assert len(admins) == admins.where().update(level=2) == admins.where().delete() == 1
    assert memory.get(key) == paid


def test_a_worker_does_not_claim_the_job_of_a_sibling_with_the_same_fields(db):
    job = make_dataclass("Job", [("state", str, "new")])
    mail, sms = (make_dataclass(name, [("to", str, "")], bases=(job,)) for name in ("Mail", "Sms"))
    key = db.collection(job, subclasses=[mail, sms]).put(sms())
    mails = db.collection(mail, "Jobs")
    assert mails.where(mails.fields.state == "new").claim(state="sent") is None
    assert (len(mails), list(mails)) == (0, [])
    for call in (mails.get, mails.delete):
        with pytest.raises(DocumentDoesNotFit, match="Sms"):
            call(key)


def test_a_session_takes_a_declared_subclass_or_member_to_its_collection(memory):
    users = memory.collection(User, subclasses=[Admin], unique=["name"])
    entries = memory.collection(Credit | Debit, "Entries")
    key = memory.transaction(lambda session: session.put(Admin("ada")))
    assert users[key] == memory.transaction(lambda session: session.get(Admin, key)) == Admin("ada")
    assert entries[memory.transaction(lambda session: session.put(Debit(1)))] == Debit(1)


def test_a_class_does_not_return_to_its_default_collection_in_silence(memory):
    memory.collection(Post, "Archive")
    memory.transaction(lambda session: session.put(Post(1)))
    memory.collection(Post)
    with pytest.raises(InvalidArgument, match="'Archive' or 'Posts'"):
        memory.transaction(lambda session: session.put(Post(2)))


def test_an_untyped_put_keeps_the_class_of_an_object(memory):
    users = memory.collection(User, subclasses=[Admin])
    key = users.put(Admin("root", 2))
    memory.put(key, users[key])
    assert users[key] == Admin("root", 2)
    assert memory.get(memory.put("admins/1", Admin("su")).id) == {"name": "su", "level": 1}


def test_an_undeclared_subclass_is_not_stored_with_its_further_fields(db):
    class SignUp(Member):
        password: str

    members = db.collection(Member)
    key = members.put(Member(name="ada"))
    secret = SignUp(name="bob", password="secret")
    writes = [
        lambda: members.put(secret),
        lambda: members.put_many([Member(name="eve"), secret]),
        lambda: members.update(key, lambda _: secret),
        lambda: db.transaction(lambda session: session.put(secret, collection=members)),
        lambda: db.transaction(lambda session: session.put(secret, collection="Members")),
    ]
    for write in writes:
        with pytest.raises(InvalidArgument, match=r"subclasses=\[SignUp\]"):
            write()
    assert not any("password" in document for document in db.collection("Members"))


def test_one_program_declares_a_subclass_for_all(url):
    with pynori.open(url) as first, pynori.open(url) as second:
        first.collection(User, subclasses=[Admin]).put(User("ada"))
        users = second.collection(User)
        assert users[users.put(Admin("root"))] == Admin("root")
        with pytest.raises(InvalidArgument, match="subclass Guest"):
            users.put(Guest("bob"))
        with pytest.raises(InvalidArgument, match="must derive"):
            second.collection(User, subclasses=[Post])


def test_a_subclass_that_is_stored_already_needs_no_declaration(memory):
    memory.collection("Users").put({"@class": "Admin", "name": "root"})
    memory.collection(User).put(Admin("su"))
    assert memory.backend.catalog().entry("Users").classes.marks == ("Admin",)


def test_a_subclass_of_an_abstract_class_needs_no_declaration(memory):
    @dataclass
    class Figure(ABC):
        @abstractmethod
        def area(self): ...

    square = make_dataclass("Square", [("side", int)], bases=(Figure,), namespace={"area": lambda self: self.side**2})
    figures = memory.collection(Figure)
    assert figures[figures.put(square(3))].area() == 9
