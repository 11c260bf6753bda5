"""A transaction that keeps losing gets precedence over the writes that would outdate it."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

import pynori
from pynori import limits
from pynori.api import precedence
from pynori.documents.guards import PrecedenceRequest
from pynori.documents.precedence import NOTHING, Footprint, PrecedenceQueue
from pynori.errors import DuplicateValue
from pynori.runtime.time.clock import SystemClock
from tests.waiting import until, wait_until

HOUR_MS = 3_600_000
WINNING_ATTEMPT = precedence.LOSSES_BEFORE_REQUEST + 1


@pytest.fixture
def blocked_writes(monkeypatch):
    """The entries of all writes that have had to wait. No precedence expires during the test."""
    monkeypatch.setattr(limits, "PRECEDENCE_MS_MAX", HOUR_MS)
    monkeypatch.setattr(precedence, "DURATION_MS_MIN", HOUR_MS)
    entries = []
    enter_if_blocked = PrecedenceQueue.enter_if_blocked

    def note(queue, batch):
        if (entry := enter_if_blocked(queue, batch)) is not None:
            entries.append(entry)
        return entry

    monkeypatch.setattr(PrecedenceQueue, "enter_if_blocked", note)
    return entries


RIVALS = {
    "increment": (lambda session: session.get("Items", 0), lambda items, number: items.increment("items/0", n=1)),
    "insert": (lambda session: session.where("Items").count(), lambda items, number: items.put({})),
    "delete": (lambda session: session.where("Items").count(), lambda items, number: items.delete(number)),
}


@pytest.mark.parametrize("rival", RIVALS)
def test_a_transaction_with_a_rival_in_every_attempt_commits(db, blocked_writes, rival):
    read, write = RIVALS[rival]
    items = db.collection("Items")
    for number in range(8):
        items.put({}, id=number)
    writes = []

    def function(session):
        read(session)
        writes.append(others.submit(write, items, len(writes)))
        wait_until(lambda: writes[-1].done() or blocked_writes)
        others.submit(db.put, "unrelated/1", {}).result(60)
        session.put({}, collection="Reports")

    with ThreadPoolExecutor(2) as others:
        db.transaction(function)
        writes[-1].result(60)
    assert (len(writes), len(blocked_writes)) == (WINNING_ATTEMPT, 1)


def test_an_interrupted_attempt_lets_the_others_go_on(db, blocked_writes):
    writes = []

    def function(session):
        session.get("Items", 1)
        writes.append(other.submit(db.put, "items/1", {}))
        wait_until(lambda: writes[-1].done() or blocked_writes)
        if blocked_writes:
            raise SystemExit

    with ThreadPoolExecutor(1) as other:
        with pytest.raises(SystemExit):
            db.transaction(function)
        assert writes[-1].result(60).id == "items/1"


def test_a_write_does_not_overtake_a_waiting_one_of_its_document(db, blocked_writes):
    def write_both():
        with db.batch() as batch:
            batch.put("items/guarded", {})
            batch.put("items/other", {"order": 1})

    id = db.backend.take_precedence(PrecedenceRequest(HOUR_MS, 0, read_ids=["items/guarded"]))
    with ThreadPoolExecutor(2) as others:
        others.submit(write_both)
        wait_until(lambda: blocked_writes)
        later = others.submit(db.put, "items/other", {"order": 2})
        wait_until(lambda: later.done() or len(blocked_writes) == 2)
        db.backend.end_precedence(id)
    assert (db.get("items/guarded"), db.get("items/other")) == ({}, {"order": 2})


def test_a_write_that_waits_beyond_the_declaration_of_a_unique_field_obeys_it(url, blocked_writes):
    with pynori.open(url) as db, ThreadPoolExecutor(1) as other:
        precedence = db.backend.take_precedence(PrecedenceRequest(HOUR_MS, 0, read_ids=["seats/1"]))
        waiting = other.submit(db.put, "seats/1", {"number": 7})
        wait_until(lambda: blocked_writes)
        db.collection("Seats", unique=["number"]).put({"number": 7}, id="seats/2")
        db.backend.end_precedence(precedence)
        with pytest.raises(DuplicateValue):
            waiting.result(30)


def test_an_attempt_does_not_hide_an_earlier_write_of_its_document():
    queue = PrecedenceQueue(SystemClock(), read_head=lambda id: None)
    writes = Footprint({b"seats"}, {b"seats/1"})
    earlier = queue.enter(NOTHING, writes)
    queue.enter(writes, writes, id="attempt")
    assert earlier in queue.enter(NOTHING, writes).blockers


def test_the_precedence_of_a_vanished_client_expires(db, blocked_writes):
    assert db.backend.take_precedence(PrecedenceRequest(duration_ms=100, wait_ms=0, reads_everything=True))
    assert db.put("items/1", {}).id == "items/1"


def test_waiting_writes_do_not_take_the_threads_of_a_coroutine_with_precedence(blocked_writes, monkeypatch):
    monkeypatch.setattr(limits, "ASYNC_THREADS_MAX", 1)

    async def test():
        async with pynori.aopen("mem://") as db:
            asked = asyncio.Queue()
            stored = []

            async def write_when_asked():
                for _ in range(WINNING_ATTEMPT):
                    await asked.get()
                    stored.append(await db.put("items/1", {}))

            async def function(session):
                await session.get("Items", 1)
                count = len(stored)
                asked.put_nowait(None)
                await until(lambda: len(stored) > count or blocked_writes)
                await session.put({}, id="reports/1")

            await asyncio.wait_for(asyncio.gather(write_when_asked(), db.transaction(function)), 60)
            assert len(blocked_writes) == 1

    asyncio.run(test())
