"""A database with one writer carries out an upsert by itself, with the results that the client would get."""

import random
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import msgspec
import pytest

import pynori
from pynori import errors
from pynori.client.http import HttpClient, RequestFailed
from pynori.documents.unique_rules import UpsertRequest
from pynori.embed.holder import COUNTED
from tests.api.rules import with_forced_rules

pytestmark = pytest.mark.usefixtures("late_first_sweep")


@dataclass
class Named:
    email: str | None
    badge: int
    id: str | None = None


@dataclass
class Numbered:
    email: str | None
    badge: int
    id: int


def test_an_upsert_is_one_request(url, requests_of):
    with pynori.open(url) as db:
        users = db.collection(Named, unique=["email"])
        users.put(Named("bob", 0))
        sent = requests_of(db)
        second = Named("ada", 2)
        assert users.upsert(Named("ada", 1), on="email") == users.upsert(second, on="email") == second.id
        assert sent == ["bulk_docs/upsert"] * 2
        assert db.get(second.id)["id"] == second.id


def test_an_upsert_is_one_commit(tmp_path):
    with pynori.open(tmp_path) as holder, pynori.open(tmp_path) as joined:
        holder.collection("Users", unique=["email"]).put({"email": "bob"})
        for db, email in [(holder, "ada"), (holder, "ada"), (joined, "eve"), (joined, "eve")]:
            before = holder.backend._writer.counters()["commits"]
            db.collection("Users").upsert({"email": email}, on="email")
            assert holder.backend._writer.counters()["commits"] == before + 1


def test_concurrent_upserts_agree_on_one_document(db, monkeypatch):
    monkeypatch.delattr("pynori.api.upsert.Upsert.run")
    users = db.collection(Numbered, unique=["email"])
    with ThreadPoolExecutor(8) as pool:
        ids = set(pool.map(lambda number: users.upsert(Numbered(str(number // 40), 0, number), on="email"), range(200)))
    assert len(ids) == 5 and ids == {users.id_of(user.id) for user in users}


def history_of(db, kind, seed):
    """Make random upserts among duplicates and expired documents, and yield each outcome with the documents."""
    rand = random.Random(seed)
    db.backend.operations.configure("Expiration", {"Disabled": False, "DeleteFrequencyInSec": 3_600})
    for number in (0, 1):
        db.put(f"users/{number}", {"email": "a", "badge": number, "id": number if kind is Numbered else None})
    db.put("users/2", {}, collection="Others")
    users = with_forced_rules(db, kind, "Users", unique=["email", "badge"])
    for _ in range(120):
        key = rand.randrange(12)
        user = kind(rand.choice([*"abcde", None]), rand.randrange(20), key if kind is Numbered else f"users/{key}")
        try:
            outcome = users.upsert(user, on="email", ttl=-1 if rand.random() < 0.1 else None), user
        except errors.PynoriError as error:
            outcome = type(error)
        yield outcome, users.get_many(range(12))


@pytest.mark.parametrize("kind", [Named, Numbered])
@pytest.mark.parametrize("seed", range(2))
def test_the_database_and_the_client_get_the_same_results(db, memory, monkeypatch, kind, seed):
    monkeypatch.setattr(memory.backend, "upsert", lambda request: None)
    for actual, expected in zip(history_of(db, kind, seed), history_of(memory, kind, seed), strict=True):
        assert actual == expected


@pytest.mark.parametrize(("change", "key"), [({"email": "eve"}, 2), ({"badge": 5}, 1), ({"id": 7}, 7)])
def test_the_owner_may_change_between_two_attempts(memory, monkeypatch, change, key):
    users = memory.collection(Numbered, unique=["email"])
    id = users.put(Numbered("ada", 0, 1))

    def read_and_change(owner_id):
        monkeypatch.undo()
        stored = memory.backend.read(owner_id)
        memory.update(id, change)
        return stored

    monkeypatch.setattr(memory.backend, "read", read_and_change)
    user = Numbered("ada", 1, 2)
    assert users[users.upsert(user, on="email")] == user == Numbered("ada", 1, key)


def test_the_writer_notices_a_rule_that_was_just_deleted(memory, monkeypatch):
    users = memory.collection(Named, "Users", unique=["email"])

    def read_and_delete():
        monkeypatch.undo()
        rules = memory.backend.unique_rules()
        memory.delete_index("Unique/Users/email")
        return rules

    monkeypatch.setattr(memory.backend, "unique_rules", read_and_delete)
    user = Named("ada", 0)
    with pytest.raises(errors.InvalidArgument, match="needs a unique field"):
        users.upsert(user, on="email")
    assert len(users) == 0 and user.id is None


def test_an_upsert_obeys_the_schema(db):
    users = db.collection("Users", unique=["email"])
    users.set_schema({"properties": {"age": {"minimum": 0}}})
    id = users.upsert({"email": "ada", "age": 1}, on="email")
    with pytest.raises(errors.SchemaViolation):
        users.upsert({"email": "ada", "age": -1}, on="email")
    assert users.upsert({"email": "ada", "text": "x" * 300_000}, on="email") == id


def test_the_next_holder_does_not_repeat_an_upsert(tmp_path):
    document = msgspec.Raw(b'{"email":"ada","@metadata":{"@collection":"Users"}}')
    request = msgspec.json.encode(UpsertRequest("Users", (("email",),), document, "users/2"))
    with pynori.open(tmp_path) as db:
        db.collection("Users", unique=["email"]).put({"email": "ada"}, id=1)
        COUNTED["upsert"](db.backend, request, 0, 77)
        db.delete("users/1")
    with pynori.open(tmp_path) as db:
        assert msgspec.json.decode(COUNTED["upsert"](db.backend, request, 0, 77))["Id"] == "users/1"
        assert len(db.collection("Users")) == 0


@pytest.mark.parametrize("fault", [{"Paths": 1}, {"Document": []}, {"Id": "x" * 600}])
def test_a_malformed_upsert_is_refused(server, url, fault):
    body = {"Collection": "Users", "Paths": [["email"]], "Id": "users/1", "Document": {}, **fault}
    with pynori.open(url) as db, HttpClient(server.url) as client:
        db.collection("Users", unique=["email"])
        with pytest.raises(RequestFailed) as refusal:
            client.call("POST", f"/databases/{db.name}/bulk_docs/upsert", body)
    assert refusal.value.status == 400


def test_a_declined_upsert_skips_no_id_and_replaces_no_stranger(db, monkeypatch):
    users = db.collection("Users", unique=["email"])
    with monkeypatch.context() as patch:
        patch.setattr(db.backend, "upsert", lambda request: None)
        assert users.upsert({"email": "ada"}, on="email") == "users/1-A"
    db.put("users/2-A", {"email": "bob"})
    users.upsert({"email": "eve"}, on="email")
    assert [user["email"] for user in users] == ["ada", "bob", "eve"]


@pytest.mark.parametrize("is_declined", [False, True])
@pytest.mark.parametrize(("kind", "key"), [(Named, "users/1"), (Numbered, 1)])
def test_an_upsert_does_not_replace_a_document_with_another_value(db, monkeypatch, is_declined, kind, key):
    if is_declined:
        monkeypatch.setattr(db.backend, "upsert", lambda request: None)
    users = db.collection(kind, "Users", unique=["email"])
    for badge in (1, 2):
        users.upsert(kind("ada", badge, key), on="email")
    for email in ("bob", None):
        with pytest.raises(errors.AlreadyExists, match="another value of email"):
            users.upsert(kind(email, 3, key), on="email")
    db.put("users/2", {"email": "bob", "badge": 0})
    assert users.upsert(kind("bob", 4, key), on="email") == "users/2"
    assert users[key] == kind("ada", 2, key)
    users.update(key, email=None)
    assert users.upsert(kind(None, 5, key), on="email") == "users/1"
    users.upsert(kind("eve", 6, key), on="email")
    with pytest.raises(errors.AlreadyExists, match="another value"):
        users.upsert(kind("eva", 7, key), on="email")
    assert users[key] == kind("eve", 6, key)


@pytest.mark.parametrize("id", ["shops/1", "shops/2"])
def test_an_upsert_with_a_used_id_finds_the_owner_of_a_default(db, id):
    @dataclass
    class Shop:
        id: str
        name: str = "main"

    db.put("shops/1", {})
    db.put("shops/2", {"name": "other"})
    assert db.collection(Shop, unique=["name"]).upsert(Shop(id), on="name") == "shops/1"
