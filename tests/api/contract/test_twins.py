"""No write of a collection gives a key a second document, or guesses between two that have one key."""

from dataclasses import dataclass
from itertools import product
from uuid import UUID

import pyarrow
import pytest

from pynori import Migration
from pynori.api.documents import Documents
from pynori.api.keys import OwnId, ids_for, key_of
from pynori.documents.prefixes import twin_of
from pynori.errors import CollectionMismatch, InvalidArgument, KeyCollision

# On shards, the put of a whole id involves only its own shard.
checks_twins = pytest.mark.parametrize("connect", ["memory", "folder", "joined", "server", "cluster"], indirect=True)


@dataclass
class User:
    name: str = ""
    visits: int = 0
    id: int | None = None


@dataclass
class Member:
    id: str
    name: str = ""


def names(db):
    return {document.id: document["name"] for document in db.collection("Users")}


def writers(db, users):
    """Return functions that each store an object in another way."""

    def in_batch(value):
        with db.batch() as batch:
            users.put(value, batch=batch)

    def in_session(value):
        with db.session() as session:
            session.put(value, collection=users)

    return [
        users.put,
        users.insert,
        lambda value: users.upsert(value, on="name"),
        lambda value: users.put_many([value]),
        lambda value: users.put_many(iter([value])),
        in_batch,
        in_session,
        lambda value: db.transaction(lambda session: session.put(value, collection=users)),
    ]


def test_a_generated_number_skips_a_bare_id_that_is_newer_than_its_range(db):
    users = db.collection(User, unique=["name"])
    for number, write in enumerate(writers(db, users)):
        users.put(first := User(f"first {number}"))
        db.put(str(first.id + 1), {"name": f"bare {number}"}, collection="Users")
        write(User(f"second {number}"))
    keys = [user.id for user in users]
    assert len(set(keys)) == len(keys) == 24


def test_a_generated_id_skips_a_bare_one(db):
    users = db.collection("Users")
    with db.batch() as batch:
        for tag in "ABC":
            for number in (1, 3):
                batch.put(f"{number}-{tag}", {"name": "bare"}, collection="Users")
    ids = [users.put({"name": "new"}), *users.put_many([{"name": "new"}] * 2)]
    assert [users[users.key_of(id)]["name"] for id in ids] == ["new"] * 3


@checks_twins
def test_a_full_id_does_not_duplicate_a_bare_one(db):
    db.put("ada", {"name": "bare"}, collection="Users")
    users = db.collection(Member, "Users", unique=["name"])
    table = pyarrow.table({"id": ["users/ada"], "name": ["new"]})
    for write in [*writers(db, users), lambda _: users.put_many(table, id="id", overwrite=True)]:
        with pytest.raises(KeyCollision, match=r"'users/ada' would have the same key as document 'ada'"):
            write(Member(users.id_of("ada"), "new"))
    assert names(db) == {"ada": "bare"}


def test_a_bare_id_of_another_collection_or_spelling_is_no_obstacle(db):
    users = db.collection(Member, "Users", unique=["name"])
    for number, write in enumerate(writers(db, users)):
        db.put(f"a{number}", {}, collection="Others")
        db.put(f"B{number}", {"name": f"B{number}"}, collection="Users")
        for key in (f"a{number}", f"b{number}"):
            write(Member(users.id_of(key), key))
    assert len(users) == 24


@checks_twins
def test_one_write_does_not_create_both_ids(db):
    users = db.collection("Users")
    db.put("ada", {"name": "bare"}, collection="Users")
    bare = users["ada"]
    users.delete("ada")
    with pytest.raises(KeyCollision), db.batch() as batch:
        users.put(bare, batch=batch)
        users.put({"name": "new"}, id="ada", batch=batch)
    with pytest.raises(KeyCollision):
        db.collection(Member, "Users").put_many([Member(OwnId(bare.id)), Member("users/ada")])
    assert names(db) == {}


@checks_twins
def test_a_save_notices_a_bare_id_that_is_newer_than_its_put(db):
    session = db.session()
    session.put({"name": "new"}, id="ada", collection="Users")
    db.put("ada", {"name": "bare"}, collection="Users")
    with pytest.raises(KeyCollision):
        session.save()
    assert names(db) == {"ada": "bare"}


def test_a_batch_can_replace_a_bare_id_with_a_full_one(db):
    db.put("ada", {"name": "bare"}, collection="Users")
    with db.batch() as batch:
        batch.delete("ada")
        db.collection("Users").put({"name": "new"}, id="users/ada", batch=batch)
    assert names(db) == {"users/ada": "new"}


@pytest.mark.parametrize("key", [2, UUID(int=0xAB)])
def test_a_key_that_names_two_documents_writes_neither(db, key):
    stored = {str(key).upper(): "bare", f"users/{key}": "prefixed"}
    for id, name in stored.items():
        db.put(id, {"name": name}, collection="Users")
    users = db.collection("Users")

    def update_after_read(session):
        session.get(users, key)
        session.update(users, key, name="new")

    for write in (
        lambda: users.put({"name": "new"}, id=key),
        lambda: users.put({"name": "new"}, id=key, batch=db.batch()),
        lambda: users.update(key, name="new"),
        lambda: users.update(key, lambda user: user.update(name="new")),
        lambda: users.increment(key, visits=1),
        lambda: users.delete(key),
        lambda: users.delete(key, batch=db.batch()),
        lambda: users.counters(key).increment("likes"),
        lambda: users.attachments(key).put("photo", b"x"),
        lambda: db.session().update(users, key, name="new"),
        lambda: db.session().delete(key, collection=users),
        lambda: db.transaction(update_after_read),
    ):
        with pytest.raises(KeyCollision, match=f"two documents, 'users/{key}' and '{str(key).upper()}'"):
            write()
    assert names(db) == stored and users[key]["name"] == "prefixed" and users.counters(key).all() == {}
    assert users.delete(f"users/{key}") and users.update(key, name="new").id == str(key).upper()


def test_an_object_of_a_pair_is_written_only_by_its_id(db):
    for id in ("2", "users/2"):
        db.put(id, {"name": id}, collection="Users")
    users = db.collection(User, unique=["name"])
    table = pyarrow.table({"id": [2], "name": ["new"]})
    for write in [*writers(db, users), lambda _: users.put_many(table, id="id", columns=["name"])]:
        with pytest.raises(KeyCollision, match="two documents"):
            write(User("new", id=2))
    assert [users.put(User(f"new {id}", id=2), id=id) for id in ("2", "users/2")] == ["2", "users/2"]
    assert names(db) == {"2": "new 2", "users/2": "new users/2"}


def test_an_id_and_its_twin_are_those_that_their_key_names():
    for parts in product(["", "/", "|", "~", "/~", "a", "users/"], repeat=4):
        if (id := "".join(parts)) and not id.endswith(("/", "|")):
            assert {id, twin_of("users/", id)} - {""} == set(ids_for("users/", key_of("users/", id)))


def test_a_put_names_the_other_collection_that_has_its_id(db):
    db.collection("Shop").put({}, id="items/1")
    with pytest.raises(CollectionMismatch, match="collection 'Shop'"):
        db.collection("Shop/Items").put({}, id=1)


def number_of(id):
    return int(id.rpartition("/")[2].partition("-")[0])


def test_a_new_name_gives_out_no_number_of_the_old_one(db):
    memos, notes, cards = map(db.collection, ("Memos", "Notes", "Cards"))
    cards.put({})  # Its range is reserved before the merge.
    ids = memos.put_many([{}] * 5)
    memos.delete(ids[-1])
    memos.rename("Notes", full_ids=True)
    ids.append(notes.put({}))
    notes.rename("Cards", merge=True, full_ids=True)
    ids.append(cards.put({}))
    numbers = list(map(number_of, ids))
    assert numbers == sorted(set(numbers))


@pytest.mark.parametrize("connect", ["folder", "server", "sharded"], indirect=True)
def test_numbers_that_are_given_back_after_a_merge_stay_skipped(connect):
    with connect() as holding, connect() as renaming:
        holding.collection("Notes").put({})
        ids = renaming.collection("Memos").put_many([{}] * 5)
        renaming.collection("Memos").rename("Notes", merge=True, full_ids=True)
    assert number_of(connect().collection("Notes").put({})) > number_of(ids[-1])


@pytest.mark.parametrize("id", ["memos/1-A", "ada"])
def test_the_key_of_a_bare_id_finds_its_document(memory, id):
    notes = memory.collection("Notes")
    memory.put(id, {}, collection="Notes")
    assert notes[notes.key_of(id)].id == id


def test_key_of_leaves_a_key_as_it_is(memory):
    notes = memory.collection("Notes")
    assert notes.put({}, id=notes.key_of("ada")) == notes.id_of(notes.key_of("ada")) == "notes/ada"


@pytest.mark.parametrize(
    ("key", "value", "new_key", "new_value"),
    [
        (1, 1, 1001, 1001),
        (str(UUID(int=10)).upper(), str(UUID(int=10)).upper(), UUID(int=2), str(UUID(int=2))),
        (1, 5, 2, 5),
        ("a", "users/a", "b", "users/a"),
        (UUID(int=1), str(UUID(int=1)), UUID(int=2), str(UUID(int=2))),
    ],
)
def test_a_move_gives_a_new_number_or_uuid_to_the_id_field(memory, key, value, new_key, new_value):
    memory.put(f"users/{key}", {"id": value}, collection="Users")
    memory.migrate([Migration("move", "Users", lambda user, step: step.move(user.id, f"users/{new_key}") and None)])
    assert memory.get(f"users/{new_key}") == {"id": new_value}


def test_a_move_does_not_leave_an_integer_that_names_another_document(memory):
    memory.put("users/1", {"id": 1}, collection="Users")
    with pytest.raises(InvalidArgument, match="Remove or rename the property"):
        memory.migrate([Migration("move", "Users", lambda user, step: step.move(user.id, "users/ada") and None)])
    assert [user.id for user in memory.collection("Users")] == ["users/1"]


def test_a_session_updates_the_objects_of_a_query_without_a_read(memory, monkeypatch):
    memory.collection(User).put_many([User(), User()])
    with memory.session() as session:
        users = list(session.where(User))
        monkeypatch.setattr(Documents, "existing_id", None)
        for user in users:
            session.increment(User, user.id, visits=1)
    assert [user.visits for user in memory.collection(User)] == [1, 1]
