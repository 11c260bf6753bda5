"""A call that reads to choose its document gives a serial result when a rival writes between its steps."""

import contextvars
import itertools
from dataclasses import dataclass

import pytest

import pynori
from pynori import errors
from tests.api.rules import with_forced_rules

pytestmark = pytest.mark.usefixtures("late_first_sweep")

STEPS = ("read", "read_latest", "ask", "put", "write", "upsert")


def run_with_rival(db, call, rival, step_number):
    """Make a call, and run the rival before one of its calls of the backend. Return whether that step was reached."""
    backend = db.connected.backend
    steps = itertools.count()
    depth = 0
    has_run = False

    def interrupted(method):
        def step(*arguments):
            nonlocal depth, has_run
            depth += 1
            try:
                if depth == 1 and next(steps) == step_number:
                    has_run = True
                    rival()
                return method(*arguments)
            finally:
                depth -= 1

        return step

    with pytest.MonkeyPatch.context() as patch:
        for name in STEPS:
            patch.setattr(backend, name, interrupted(getattr(backend, name)))
        call()
    return has_run


def check_each_step(race):
    """Run a race with the rival before each step in turn, until the call has no more steps."""
    step_count = next(number for number in itertools.count() if not race(number))
    assert step_count > 0


def test_an_upsert_does_not_undo_a_change_of_its_unique_field(db: pynori.Database) -> None:
    users = db.collection("Users", unique=["email"])

    def race(number):
        old, new = f"old{number}", f"new{number}"
        id = users.put({"email": old})
        has_run = run_with_rival(
            db, lambda: users.upsert({"email": old, "by": "upsert"}, on="email"), lambda: users.update(id, email=new),
            number,
        )  # fmt: skip
        assert dict(users[id]) == ({"email": new} if has_run else {"email": old, "by": "upsert"})
        assert [user["by"] for user in users.query("email = $old", old=old)] == ["upsert"]
        return has_run

    check_each_step(race)


def test_an_upsert_does_not_bring_back_a_deleted_document(db: pynori.Database) -> None:
    @dataclass
    class User:
        id: int
        email: str

    users = db.collection(User, unique=["email"])

    def race(number):
        old_key, new_key = 2 * number, 2 * number + 1
        users.put(User(old_key, f"a{number}"))
        user = User(new_key, f"a{number}")
        has_run = run_with_rival(db, lambda: users.upsert(user, on="email"), lambda: users.delete(old_key), number)
        assert user.id == (new_key if has_run else old_key)
        assert users.get_many([old_key, new_key]) == ([None, user] if has_run else [user, None])
        return has_run

    check_each_step(race)


def test_an_upsert_replaces_an_owner_that_was_updated_meanwhile(db: pynori.Database) -> None:
    users = db.collection("Users", unique=["email"])
    id = users.put({"email": "a"})

    def race(number):
        value = {"email": "a", "number": number}
        has_run = run_with_rival(db, lambda: users.upsert(value, on="email"), lambda: users.update(id, n=1), number)
        assert [dict(user) for user in users] == [value]
        return has_run

    check_each_step(race)


def test_an_upsert_does_not_choose_between_earlier_duplicates(db: pynori.Database) -> None:
    db.collection("Users").put_many([{"email": "a"}, {"email": "a"}])
    with pytest.raises(errors.DuplicateValue):
        db.collection("Users", unique=["email"]).upsert({"email": "a"}, on="email")


def insert_unless_present(items, key):
    try:
        items.insert({"by": "call"}, id=key)
    except errors.AlreadyExists:
        assert items[key]["by"] == "rival"


WRITES_WITH_PREFIX = {
    "put": lambda items, key: items.put({"by": "call"}, id=key),
    "insert": insert_unless_present,
    "put_many": lambda items, key: items.put_many([{"sku": str(key), "by": "call"}], id="sku"),
}


@pytest.mark.parametrize("write", WRITES_WITH_PREFIX.values(), ids=WRITES_WITH_PREFIX)
def test_two_forms_of_a_short_key_create_one_document(db: pynori.Database, write) -> None:
    items = db.collection("Items")

    def put_rival(key):
        db.put(str(key), {"by": "rival"}, collection="Items")

    def race(key):
        has_run = run_with_rival(db, lambda: write(items, key), lambda: put_rival(key), key)
        assert (db.get(str(key)) is not None, db.get(f"items/{key}") is not None) == (has_run, not has_run)
        return has_run

    check_each_step(race)


def stop_sweeping(db):
    """Make documents expire, and stay stored until a write deletes them."""
    db.backend.operations.configure("Expiration", {"Disabled": False, "DeleteFrequencyInSec": 3_600})


@pytest.mark.parametrize("write", WRITES_WITH_PREFIX.values(), ids=WRITES_WITH_PREFIX)
def test_two_forms_of_a_short_key_create_one_document_over_an_expired_one(db: pynori.Database, write) -> None:
    stop_sweeping(db)
    items = db.collection("Items")

    def race(key):
        items.put({"by": "nobody"}, id=str(key), ttl=-60)

        def rival():
            db.put(str(key), {"by": "rival"}, collection="Items")

        has_run = run_with_rival(db, lambda: write(items, key), rival, key)
        assert db.get(f"items/{key}") is None if has_run else items[key]["by"] == "call"
        return has_run

    check_each_step(race)


def test_a_renewal_does_not_keep_a_value_that_was_taken_after_the_expiry(db: pynori.Database) -> None:
    stop_sweeping(db)
    users = db.collection("Users", unique=["email"])
    expired = db.put("users/old", {"email": "a", "@metadata": {"@expires": "2001-01-01T00:00:00Z"}}, collection="Users")
    users.put({"email": "a"})
    with pytest.raises(errors.Conflict):
        users.put({"email": "a"}, id="users/old", expected_change_vector=expired.change_vector)
    assert users.get("users/old") is None


def test_a_batch_takes_the_values_of_many_expired_documents(db: pynori.Database) -> None:
    stop_sweeping(db)
    users = db.collection("Users", unique=["email", "name"])
    values = [{"email": f"{number}@example.com", "name": f"user {number}"} for number in range(20)]
    for value in values:
        users.put(value, ttl=-60)
    live_id = users.put({"email": "live@example.com"})
    with pytest.raises(errors.DuplicateValue) as refusal:
        users.put_many([*values, {"email": "live@example.com"}])
    assert refusal.value.document_id == live_id
    new_ids = users.put_many(values)
    assert {user.id for user in db.scan(prefix="users/")} == {live_id, *new_ids}


def test_a_live_document_with_a_duplicate_from_before_the_declaration_can_be_renewed(db: pynori.Database) -> None:
    ids = [db.collection("Users").put({"email": "a"}, ttl=3_600) for _ in range(2)]
    users = with_forced_rules(db, "Users", unique=["email"])

    def renew(user):
        user.metadata["@expires"] = "2099-01-01T00:00:00.0000000Z"

    users.update(ids[0], renew)
    assert users[ids[0]].metadata["@expires"].startswith("2099")
    with db.batch() as batch:
        for id in ids:
            users.put({"email": "a"}, id=id, ttl=60, expected_change_vector=users.get_versioned(id)[1], batch=batch)
    assert not users[ids[0]].metadata["@expires"].startswith("2099")
    with pytest.raises(errors.DuplicateValue):
        users.put({"email": "a"})


UPDATES = {
    "update": lambda db, guests: guests.update("guests/a", lambda guest: guest.update(drinks=1)),
    "transaction": lambda db, guests: db.transaction(lambda session: session.get(guests, "guests/a").update(drinks=1)),
}


@pytest.mark.parametrize("update", UPDATES.values(), ids=UPDATES)
def test_an_update_begins_again_after_a_swap_of_unique_values(db: pynori.Database, update) -> None:
    guests = db.collection("Guests", unique=["seat"])

    def seat(first, second):
        with db.batch() as batch:
            batch.put("guests/a", {"seat": first}, collection="Guests")
            batch.put("guests/b", {"seat": second}, collection="Guests")

    def race(number):
        seat(1, 2)
        outside_transaction = contextvars.Context()
        has_run = run_with_rival(db, lambda: update(db, guests), lambda: outside_transaction.run(seat, 2, 1), number)
        assert dict(guests["guests/a"]) == {"seat": 2 if has_run else 1, "drinks": 1}
        return has_run

    check_each_step(race)


def test_a_put_expects_the_version_of_the_document_that_its_short_key_names(db: pynori.Database) -> None:
    users = db.collection("Users", unique=["email"])
    users.put({"email": "a"}, id=7)
    _, change_vector = users.get_versioned("7")
    assert users.put({"email": "a", "n": 1}, id="7", expected_change_vector=change_vector) == "users/7"
