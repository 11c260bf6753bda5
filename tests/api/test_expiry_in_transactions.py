"""Two transactions cannot both commit if one has found a document that the other has already found expired."""

from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest

from pynori.api import connected, expiries
from pynori.documents.guards import PrecedenceRequest
from tests.waiting import wait_until


def get_in_thread(session, seats):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(session.get, seats, "seats/hold").result() is not None


READS = {
    "get in a thread": get_in_thread,
    "get": lambda session, seats: session.get(seats, "seats/hold") is not None,
    "count": lambda session, seats: session.where(seats, seats.fields.is_hold.is_in([True])).count(),
}


def put_hold(db, hours_left, id="seats/hold"):
    db.backend.operations.configure("Expiration", {"Disabled": False, "DeleteFrequencyInSec": 3_600})
    expires = (datetime.now(UTC) + timedelta(hours=hours_left)).strftime("%Y-%m-%dT%H:%M:%S.0000000Z")
    db.put(id, {"is_hold": True, "@metadata": {"@collection": "Seats", "@expires": expires}})
    return db.collection("Seats")


@pytest.mark.parametrize("is_held", READS.values(), ids=READS)
def test_a_seat_is_not_sold_both_before_and_after_its_hold_expires(late_first_sweep, db, is_held):
    check_one_sale(db, is_held)


def check_one_sale(db, is_held):
    seats = put_hold(db, -1)
    attempts = []

    def book_if_free(session):
        if not is_held(session, seats):
            session.put({}, id="sales/second")

    def confirm_hold(session):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(connected, "is_due", lambda text, now: bool(attempts))  # The first attempt is in time.
            attempts.append(bool(is_held(session, seats)))
        if attempts[-1]:
            pool.submit(db.transaction, book_if_free).result()
            session.put({}, id="sales/first")

    with ThreadPoolExecutor(1) as pool:
        db.transaction(confirm_hold)
    assert attempts == [True, False] and [sale.id for sale in db.scan(prefix="sales/")] == ["sales/second"]


def test_a_transaction_that_only_reads_deletes_too_and_one_that_replaces_keeps_its_document(late_first_sweep, db):
    seats = put_hold(db, -1)
    assert db.transaction(lambda session: READS["count"](session, seats)) == 0
    assert db.backend.read("seats/hold") is None
    put_hold(db, -1)
    db.transaction(lambda session: READS["get"](session, seats) or session.put({"n": 2}, id="seats/hold"))
    assert seats["seats/hold"] == {"n": 2}


def test_more_expired_documents_than_fit_into_a_request_are_deleted(late_first_sweep, db, monkeypatch):
    monkeypatch.setattr(expiries, "EXPIRED_IDS_MAX", 2)
    for number in range(7):
        seats = put_hold(db, -1, f"seats/{number}")
    assert db.transaction(lambda session: READS["count"](session, seats)) == 0
    assert not list(db.scan(prefix="seats/"))


def put_and_let_expire(seats, id):
    def run():
        seats.put({"is_hold": True}, id=id, ttl=0.01)
        wait_until(lambda: seats.get(id) is None)

    with ThreadPoolExecutor(1) as pool:
        pool.submit(run).result()


def test_a_document_that_expires_before_it_is_read_is_gone(late_first_sweep, memory):
    seats = put_hold(memory, 1)
    ids = ["seats/hold"]

    def read_late(session):
        if ids:
            put_and_let_expire(seats, ids.pop())
        return READS["get"](session, seats)

    assert not memory.transaction(read_late)


def test_an_increment_of_a_document_that_has_expired_since_its_count_runs_again(late_first_sweep, memory):
    seats = put_hold(memory, -1)
    counts = []

    def use_hold(session):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(connected, "is_due", lambda text, now: False)
            counts.append(READS["count"](session, seats))
        if counts[-1]:
            session.increment(seats, "seats/hold", uses=1)

    memory.transaction(use_hold)
    assert counts == [1, 0]


def test_steady_expiries_do_not_starve_a_transaction(late_first_sweep, memory):
    seats = put_hold(memory, 1)
    attempts = []

    def count_after_expiry(session):
        attempts.append(session)
        put_and_let_expire(seats, f"seats/{len(attempts)}")
        return READS["count"](session, seats), memory.transaction(lambda inner: READS["count"](inner, seats))

    assert memory.transaction(count_after_expiry) == (2, 2) and len(attempts) == 4


def test_the_deletion_waits_for_a_transaction_with_precedence(late_first_sweep, memory):
    seats = put_hold(memory, -1)
    precedence = memory.backend.take_precedence(PrecedenceRequest(30_000, 1_000, read_ids=["seats/hold"]))
    with ThreadPoolExecutor(1) as pool:
        is_held = pool.submit(memory.transaction, lambda session: READS["get"](session, seats))
        wait_until(lambda: len(memory.backend.parts().database.precedence.entries) == 2)
        assert memory.backend.read("seats/hold") is not None
        memory.backend.end_precedence(precedence)
        assert not is_held.result() and memory.backend.read("seats/hold") is None
