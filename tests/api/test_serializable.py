"""`db.transaction` guards the results of its queries, and only those."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

import pynori
from pynori import limits
from pynori.api.query_guards import QueryGuards
from pynori.errors import ConcurrencyError, DuplicateValue, JavaScriptError
from pynori.queries import serializable
from tests.api.serial_histories import Item, find_anomalies

SEED = 1
ROUND_COUNT = 15


def elsewhere(call, *arguments):
    """Make a call in a thread that does not belong to the transaction."""
    with ThreadPoolExecutor(1) as other:
        return other.submit(call, *arguments).result()


def results_of_attempts(db, read, intervene):
    """Return what each attempt of a transaction has read, if another write follows the read of the first."""
    results = []

    def function(session):
        results.append(read(session))
        if len(results) == 1:
            elsewhere(intervene)
        session.put({}, id="notes/1")

    db.transaction(function)
    return results


def test_generated_transactions_have_a_serial_order(db):
    assert find_anomalies(db, SEED, ROUND_COUNT) == []


@pytest.mark.parametrize("options", [{"allow_stale": True, "cache": "aggressive"}])
def test_no_option_weakens_the_serial_order(url, options):
    with pynori.open(url, **options) as db:
        assert find_anomalies(db, SEED, ROUND_COUNT) == []


def test_the_checker_fails_without_the_guards_of_queries(memory, monkeypatch):
    monkeypatch.setattr(QueryGuards, "add", lambda self, guards: None)
    assert find_anomalies(memory, SEED, ROUND_COUNT)


def test_the_serial_order_does_not_rest_on_precedence(db, monkeypatch):
    monkeypatch.setattr(limits, "PRECEDENCE_MS_MAX", 0)
    assert find_anomalies(db, SEED, ROUND_COUNT) == []


@pytest.mark.parametrize("condition", ["room = 1", "room = 1 include guest"])
def test_the_writer_notices_a_write_after_the_queries_were_confirmed(memory, monkeypatch, condition):
    monkeypatch.setattr(limits, "PRECEDENCE_MS_MAX", 0)
    with_guards = serializable.with_guards

    def write_just_before(*arguments, **keywords):
        if "bookings/1" not in memory:
            memory.put("bookings/1", {"room": 1})
        return with_guards(*arguments, **keywords)

    monkeypatch.setattr(serializable, "with_guards", write_just_before)
    assert results_of_attempts(memory, lambda session: len(session.query("Bookings", condition)), bool) == [0, 1]


def test_a_write_that_changes_no_result_causes_no_conflict(db):
    items = db.collection(Item)
    key = items.fields.key
    items.put_many(Item(number, 1) for number in range(40))

    def read(session):
        few = session.where(items, key < 3)
        first = session.query(items, "key >= 0 order by key as long limit 1").first()
        return few.count(), few.sum(items.fields.amount), len(few.all()), first, bool(session.where(items, key == 77))

    assert results_of_attempts(db, read, lambda: items.put(Item(50, 1))) == [(3, 3, 3, Item(0, 1), False)]


INDIRECT_READS = {
    "a missing include": lambda db: bool(db.query("from Orders include customer").included.get("customers/1")),
    "a script's load": lambda db: db.query("from Orders as o select { n: !!load(o.customer) }")[0]["n"],
    "an index's load": lambda db: bool(db.query("from index ByName where name = 'Ada'")),
    "a group": lambda db: bool(db.query("from Customers group by name select name, count()")),
    "a search": lambda db: bool(db.query("from Customers where search(name, 'ada')")),
    "len": lambda db: bool(len(db.collection("Customers"))),
    "collections": lambda db: "Customers" in db.collections(),
    "a prefix": lambda db: bool(list(db.scan(prefix="customers/"))),
}


def test_everything_that_a_result_depends_on_is_guarded(db):
    db.put("orders/1", {"customer": "customers/1"})
    db.put_index("ByName", 'from o in docs.Orders select new { name = LoadDocument(o.customer, "Customers").name }')
    for name, read in INDIRECT_READS.items():
        db.delete("customers/1")
        results = results_of_attempts(db, lambda _, read=read: read(db), lambda: db.put("customers/1", {"name": "Ada"}))
        assert results == [False, True], name


def test_reads_beyond_the_size_of_a_batch_are_guarded(db, monkeypatch):
    monkeypatch.setattr(limits, "BATCH_COMMANDS_MAX", 10)
    ids = [f"items/{number}" for number in range(20)]
    db.put("items/0", {})

    def count_missing(session):
        return session.get_many("Items", ids).count(None)

    assert results_of_attempts(db, count_missing, lambda: db.put("items/other", {})) == [19]
    assert results_of_attempts(db, count_missing, lambda: db.put("items/19", {})) == [19, 18]


def test_an_error_that_an_outdated_query_has_caused_is_not_raised(db):
    users = db.collection("Users", unique=["name"])

    def register(session):
        is_new = not session.where(users, users.fields.name == "Ada")
        if is_new:
            session.put({"name": "Ada"}, collection=users)
        return is_new

    assert results_of_attempts(db, register, lambda: users.put({"name": "Ada"})) == [True, False]

    def require_bob(session):
        if not session.query(users, "name = 'Bob'"):
            elsewhere(users.put, {"name": "Bob"})
            raise LookupError
        return "found"

    assert db.transaction(require_bob) == "found"


def test_a_document_that_comes_and_goes_between_two_reads_is_a_conflict(db):
    creations = [("locks/1", {})]

    def read_twice(session):
        was_there = "locks/1" in db
        if creations:
            elsewhere(db.put, *creations.pop())
        return was_there, session.get("Locks", 1) is not None

    assert results_of_attempts(db, read_twice, lambda: db.delete("locks/1")) == [(False, True), (False, False)]


def test_the_failure_of_a_script_is_guarded_like_a_result(db):
    db.put("items/1", {})

    def read(session):
        try:
            return len(db.query("declare function f(item) { throw 'bad' } from Items as item select f(item)"))
        except JavaScriptError:
            return "fails"

    assert results_of_attempts(db, read, lambda: db.put("others/1", {})) == ["fails"]
    assert results_of_attempts(db, read, lambda: db.delete("items/1")) == ["fails", 0]


def test_a_function_that_outdates_its_own_query_gives_up(memory):
    def function(session):
        session.where("Logs").count()
        memory.transaction(lambda inner: inner.put({}, collection="Logs"))

    with pytest.raises(ConcurrencyError, match="past its session"):
        memory.transaction(function)
    assert len(memory) == 10


def test_a_commit_respects_a_unique_field_that_is_declared_while_it_confirms(url, monkeypatch):
    confirm = serializable.Committer._confirm_query

    def take_the_value():
        with pynori.open(url) as other:
            other.collection("Seats", unique=["number"]).put({"number": 7}, id="seats/2")

    async def confirm_late(committer, guard):
        monkeypatch.setattr(serializable.Committer, "_confirm_query", confirm)
        await asyncio.to_thread(take_the_value)
        return await confirm(committer, guard)

    def function(session):
        session.query("Items", "n = 1")
        elsewhere(db.put, "items/1", {})
        session.put({"number": 7}, id="seats/1")

    monkeypatch.setattr(serializable.Committer, "_confirm_query", confirm_late)
    with pynori.open(url) as db, pytest.raises(DuplicateValue):
        db.transaction(function)


def test_queries_are_guarded_although_their_stamps_are_lost_and_a_scan_is_refused(url, monkeypatch):
    monkeypatch.setattr("pynori.http.handlers.queries.stamp_field", lambda stamp: b"")
    counts = []

    def note_count(session):
        counts.append(session.where("Items").count())
        if len(counts) == 1:
            other.collection("Items").put({})
        session.put({"count": counts[-1]}, collection="Totals")

    with pynori.open(url) as db, pynori.open(url) as other:
        db.transaction(note_count)
        assert counts == [0, 1]
        with pytest.raises(pynori.errors.OperationFailed, match="proxy drops"):
            db.transaction(lambda session: list(db.scan()))
