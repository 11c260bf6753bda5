"""Checks the invariant of abandoned calls (`pynori/api/DESIGN.md`) at every point of each call, on each backend."""

import asyncio
import signal
import sys
import threading
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from uuid import uuid4

import pytest

import pynori
from pynori import limits
from pynori.api.aio import AsyncDatabase
from pynori.api.backend import _retry_in_turn
from pynori.api.bulk import BulkPut
from pynori.api.documents import Documents
from pynori.api.querying.editing import ConditionalEdit
from pynori.api.write_order import Leftover
from pynori.errors import DuplicateValue, InvalidArgument, OperationFailed, Overloaded, SaveNotConfirmed
from tests.api.abandoning import Interrupt, Sweep, result_of

ID = "notes/1"
OTHER_ID = "notes/2"
TIME = datetime(2020, 1, 1, tzinfo=UTC)


@pytest.fixture(params=["held", "joined", "server"])
def db(request, tmp_path):
    with ExitStack() as stack:
        location = tmp_path / "db" if request.param in ("held", "joined") else request.getfixturevalue("url")
        if request.param == "joined":
            stack.enter_context(pynori.open(location))
        yield stack.enter_context(pynori.open(location))


@pytest.fixture(params=["interrupted", "cancelled"])
def sweep(request, db, monkeypatch):
    sweep = Sweep(monkeypatch, request.param == "cancelled")
    previous = signal.signal(signal.SIGURG, lambda _, frame: sweep.round.handle_signal(frame))
    yield sweep
    sweep.round.released.set()
    signal.signal(signal.SIGURG, previous)


@pytest.fixture
def api(db, sweep):
    return AsyncDatabase(db) if sweep.cancels else db


def commit_batch(db, notes):
    batch = db.batch()
    batch.put(ID, {"n": 1})
    return batch.commit()


async def save(db, notes):
    session = db.session()
    await result_of(session.put({"n": 1}, id=ID, collection="Notes"))
    await result_of(session.save())


async def delete_by_query(db, notes):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ConditionalEdit, "run", lambda edit: None)  # as for a large collection
        await result_of(notes.where().delete())


WRITES = {
    "db.put": lambda db, notes: db.put(ID, {"n": 1}),
    "db.update": lambda db, notes: db.update(ID, n=1),
    "db.delete": lambda db, notes: db.delete(ID),
    "put": lambda db, notes: notes.put({"n": 1}, id=ID),
    "insert": lambda db, notes: notes.insert({"n": 1}, id=OTHER_ID),
    "upsert": lambda db, notes: notes.upsert({"key": "a", "n": 1}, on="key"),
    "put_many": lambda db, notes: notes.put_many([{"at": ID}, {"at": OTHER_ID}], id="at"),
    "update": lambda db, notes: notes.update(ID, lambda note: note.update(n=1)),
    "increment": lambda db, notes: notes.increment(ID, n=1),
    "delete": lambda db, notes: notes.delete(ID),
    "migrate": lambda db, notes: notes.migrate(lambda note: note.update(n=1), name=uuid4().hex),
    "where.update": lambda db, notes: notes.where().update(n=1),
    "where.claim": lambda db, notes: notes.where().claim(n=1),
    "where.delete": lambda db, notes: notes.where().delete(),
    "delete by query": delete_by_query,
    "batch": commit_batch,
    "session": save,
    "transaction": lambda db, notes: db.transaction(lambda session: session.increment("Notes", ID, n=1)),
    "attachments.put": lambda db, notes: notes.attachments(ID).put("new", b"content"),
    "attachments.delete": lambda db, notes: notes.attachments(ID).delete("old"),
    "counters.increment": lambda db, notes: notes.counters(ID).increment("old"),
    "counters.delete": lambda db, notes: notes.counters(ID).delete("old"),
    "series.append": lambda db, notes: notes.series(ID, "new").append([TIME], [1.0]),
    "series.delete": lambda db, notes: notes.series(ID, "old").delete(),
    "set_schema": lambda db, notes: notes.set_schema({"title": uuid4().hex}),
}


def prepare(db, name):
    """Store the state that the write with this name changes."""
    with db.batch() as batch:
        batch.delete(OTHER_ID)
        batch.put(ID, {"key": "a", "n": 0})
    notes = db.collection("Notes")
    if name.startswith("attachments"):
        notes.attachments(ID).put("old", b"content")
    if name.startswith("counters"):
        notes.counters(ID).increment("old")
    if name.startswith("series"):
        notes.series(ID, "new").delete()
        notes.series(ID, "old").append([TIME], [1.0])


def read_state(notes):
    return notes.get_versioned(ID), notes.get(OTHER_ID), notes.counters(ID).all(), notes.schema()


def test_an_abandoned_write_changes_nothing_after_a_later_one(db, api, sweep, monkeypatch):
    monkeypatch.setattr(limits, "PUT_MANY_DOCUMENTS", 1)
    stored = db.collection("Notes", unique=["key"])
    notes = api.collection("Notes")

    async def main():
        for name, write in WRITES.items():
            for number, round in enumerate(sweep):
                prepare(db, name)
                await round.run(partial(write, api, notes))
                await result_of(api.put(ID, {"n": "later"}))
                before = read_state(stored)
                await round.finish()
                assert read_state(stored) == before, (name, number)
                assert stored[ID]["n"] == "later", (name, number)

    asyncio.run(main())


def test_a_repeated_save_or_commit_counts_once(db, api, sweep):
    async def main():
        for round in sweep:
            db.put(ID, {"n": 0})
            session = api.session()
            await result_of(session.increment("Notes", ID, n=1))
            await round.run(session.save)
            with suppress(SaveNotConfirmed):
                await result_of(session.save())
            await round.finish()
            assert db.get(ID)["n"] == 1
        for number, round in enumerate(sweep):
            batch = api.batch()
            batch.put(OTHER_ID, {"n": number})
            await round.run(batch.commit)
            with pytest.raises(InvalidArgument):  # The commit may be under way.
                batch.delete(OTHER_ID)
            with pytest.raises(InvalidArgument) as raised:
                await result_of(batch.commit())
            await round.finish()
            assert "may be stored" in str(raised.value) or db.get(OTHER_ID)["n"] == number

    asyncio.run(main())


@pytest.mark.parametrize("db", ["joined", "server"], indirect=True)
def test_an_abandoned_read_hides_no_document(db, api, sweep, monkeypatch):
    monkeypatch.setattr(limits, "SCAN_DOCUMENTS_STEP", 2)
    ids = db.collection("Notes").put_many({"n": number} for number in range(5))

    async def read(begin, iterators, seen):
        if not iterators:
            iterators.append(aiter(begin()) if sweep.cancels else iter(begin()))
        while note := await result_of((anext if sweep.cancels else next)(iterators[0], None)):
            seen.append(note["n"])

    async def main():
        for begin in (api.scan, api.collection("Notes").scan, api.collection("Notes").where):
            for round in sweep:
                seen = []
                go_on = partial(read, begin, [], seen)
                await round.run(go_on)
                await round.finish()
                with suppress(OperationFailed):
                    await go_on()
                    assert sorted(seen) == list(range(5))
        for round in sweep:
            session = api.session()
            lazy = session.lazy_get("Notes", ids[0])
            await round.run(partial(session.get, "Notes", ids[1]))
            await round.finish()
            assert (await lazy if sweep.cancels else lazy.value)["n"] == 0
            assert (await result_of(session.get("Notes", ids[1])))["n"] == 1

    asyncio.run(main())


class Endless(Leftover):
    def wait_briefly(self):
        return False


def test_closing_waits_for_an_interrupted_write(url):
    steps_left = [True, False, False]

    class Slow(Leftover):
        def wait_briefly(self):
            return steps_left.pop()

    with pynori.open(url) as db:
        db.backend.write_order.add(Slow())
    assert not steps_left


def test_every_write_waits_for_leftovers(memory):
    memory.backend.write_order.timeout_ms = 0
    memory.backend.write_order.add(Endless())

    async def main():
        for api in (memory, AsyncDatabase(memory)):
            for write in WRITES.values():
                with pytest.raises(Overloaded, match="nothing was written"):
                    await result_of(write(api, api.collection("Notes")))

    asyncio.run(main())


@pytest.mark.parametrize(("db", "sweep"), [("held", "cancelled")], indirect=True)
def test_the_source_of_put_many_keeps_the_order_of_its_own_writes(db, api, sweep):
    async def rows():
        for round in sweep:
            await round.run(partial(api.put, ID, {"n": "cancelled"}))
            await api.put(ID, {"n": "later"})
            await round.finish()
            assert db.get(ID)["n"] == "later"
            yield {}

    assert asyncio.run(api.collection("Rows").put_many(rows()))


def test_an_interrupt_does_not_leak_the_lock_of_a_retry():
    def interrupt_once_locked(frame, event, function):
        if event == "c_return" and function.__name__ == "acquire":
            raise Interrupt

    turn = threading.RLock()
    with pytest.raises(Interrupt):
        sys.setprofile(interrupt_once_locked)
        _retry_in_turn(turn, list, 1)
    assert "unlocked" in repr(turn)


def test_a_cancelled_put_many_says_what_is_stored(memory):
    async def rows(task):
        for _ in range(limits.PUT_MANY_DOCUMENTS):
            yield {}
        task.cancel()
        await asyncio.Event().wait()

    async def main():
        with pytest.raises(asyncio.CancelledError, match=f"The first {limits.PUT_MANY_DOCUMENTS:,} rows are stored"):
            await AsyncDatabase(memory).collection("Notes").put_many(rows(asyncio.current_task()))

    asyncio.run(main())


@dataclass
class Part:
    key: int
    id: str | None = None


@pytest.mark.parametrize("own_id", [None, "parts/own"])
def test_a_failed_put_many_leaves_new_ids_only_in_stored_objects(memory, monkeypatch, own_id):
    monkeypatch.setattr(limits, "PUT_MANY_DOCUMENTS", 2)
    parts = [Part(0), Part(1), Part(2, own_id), Part(0)]
    with pytest.raises(DuplicateValue):
        memory.collection(Part, unique=["key"]).put_many(parts)
    assert list(memory.collection(Part)) == parts[:2]
    assert [part.id for part in parts[2:]] == [own_id, None]


@pytest.mark.parametrize("own_id", [None, "parts/own"])
def test_a_cancelled_put_many_leaves_the_id_that_a_later_put_has_given(memory, monkeypatch, own_id):
    is_planning, may_go_on, has_ended = (threading.Event() for _ in range(3))
    new_ids = memory.backend.new_ids
    run = BulkPut.run

    def delay_first_ids(prefix, count, is_tagged):
        if not is_planning.is_set():
            is_planning.set()
            may_go_on.wait(60)
        return new_ids(prefix, count, is_tagged)

    def run_and_report(bulk_put):
        try:
            return run(bulk_put)
        finally:
            has_ended.set()

    monkeypatch.setattr(memory.backend, "new_ids", delay_first_ids)
    monkeypatch.setattr(BulkPut, "run", run_and_report)
    rows = [Part(0), Part(1), Part(2, own_id)]

    async def main():
        parts = AsyncDatabase(memory).collection(Part)
        task = asyncio.ensure_future(parts.put_many(rows))
        assert await asyncio.to_thread(is_planning.wait, 60)
        task.cancel()
        id = await parts.put(rows[0])
        may_go_on.set()
        assert await asyncio.to_thread(has_ended.wait, 60)
        assert [row.id for row in rows] == [id, None, own_id]

    asyncio.run(main())


@pytest.mark.parametrize("db", ["held", "joined"], indirect=True)
@pytest.mark.parametrize("verb", ["put", "insert", "upsert"])
def test_a_thread_that_is_cancelled_while_it_reads_its_object_stores_nothing(db, monkeypatch, verb):
    parts = AsyncDatabase(db).collection(Part, unique=["key"])
    is_reading, may_go_on = threading.Event(), threading.Event()
    given_key = Documents.given_key

    def read_slowly(*arguments):
        is_reading.set()
        may_go_on.wait(60)
        return given_key(*arguments)

    monkeypatch.setattr(Documents, "given_key", read_slowly)
    part = Part(1)

    async def main():
        write = partial(parts.upsert, on="key") if verb == "upsert" else getattr(parts, verb)
        task = asyncio.ensure_future(write(part))
        assert await asyncio.to_thread(is_reading.wait, 60)
        task.cancel()
        part.id = "parts/next"
        may_go_on.set()
        await parts.put(Part(2))
        assert [stored.key async for stored in parts] == [2]

    asyncio.run(main())


@pytest.mark.parametrize("chunk_size", [1, 10])
def test_put_many_generates_no_id_that_a_later_row_has(memory, monkeypatch, chunk_size):
    monkeypatch.setattr(limits, "PUT_MANY_DOCUMENTS", chunk_size)
    parts = memory.collection(Part)
    parts.put_many([Part(0), Part(1, "parts/1-A"), Part(2, "Parts/2-A"), Part(3), Part(4, "3-A")])
    assert sorted(part.key for part in parts) == [0, 1, 2, 3, 4]


def test_an_update_refuses_an_object_in_place_of_a_change(memory):
    parts = memory.collection(Part)
    id = parts.put(Part(1))
    with pytest.raises(InvalidArgument, match="a function or a dict"):
        parts.update(id, Part(2))


def test_a_session_can_undo_an_abandoned_write(db, api, sweep):
    notes = api.collection("Notes")

    async def main():
        for round in sweep:
            prepare(db, "update")
            await round.run(partial(notes.update, ID, n=1))
            session = api.session()
            note = await result_of(session.get("Notes", ID))
            note["n"] = 0
            await result_of(session.save())
            await round.finish()
            assert db.get(ID)["n"] == 0

    asyncio.run(main())


def test_staging_does_not_swallow_the_error_of_a_signal_handler(url, monkeypatch):
    def interrupt(transaction):
        raise RuntimeError("alarm")

    monkeypatch.setattr(limits, "PUT_MANY_DOCUMENTS", 2)
    with pynori.open(url) as db:
        monkeypatch.setattr(db.backend, "stage", interrupt)
        with pytest.raises(RuntimeError, match="The first 2 rows are stored"):
            db.collection("Notes").put_many([{"n": number} for number in range(4)])
        assert len(db.collection("Notes")) == 2
