"""Calls that Ctrl-C interrupts, or that wait for their own source."""

import asyncio
import inspect
from contextlib import aclosing

import pytest

import pynori
from pynori import limits
from pynori.api.aio import AsyncDatabase
from pynori.errors import DatabaseClosed, NodesNotReachable, OperationFailed
from pynori.runtime.net import http_connection


def test_ctrl_c_within_the_parser_is_not_an_outage(url, monkeypatch):
    interrupts = []
    on_headers_complete = http_connection.Incoming.on_headers_complete

    def interrupt_if_due(*arguments):
        if interrupts:
            raise interrupts.pop()
        on_headers_complete(*arguments)

    monkeypatch.setattr(http_connection.Incoming, "on_headers_complete", interrupt_if_due)
    with pynori.open(url) as db:
        notes = db.collection("Notes")
        notes.put({"text": "first"}, id="notes/1")
        interrupts.append(KeyboardInterrupt())
        with pytest.raises(KeyboardInterrupt):
            notes.get("notes/1")
        assert notes["notes/1"]["text"] == "first"

        interrupts.append(ConnectionError())
        try:
            raise KeyError("which the caller is handling")
        except KeyError:
            with pytest.raises(NodesNotReachable):
                notes.get("notes/1")
            interrupts.append(KeyboardInterrupt())
            with pytest.raises(KeyboardInterrupt):
                notes.get("notes/1")


def test_ctrl_c_in_put_many_says_what_is_stored(db):
    def rows():
        yield from ({"number": number} for number in range(5_000))
        raise KeyboardInterrupt

    notes = db.collection("Notes")
    with pytest.raises(KeyboardInterrupt) as raised:
        notes.put_many(rows())
    assert raised.value.__notes__[0].startswith(f"The first {len(notes):,} rows are stored")


def test_the_sources_of_many_loads_can_use_the_database(db, monkeypatch):
    monkeypatch.setattr(limits, "ASYNC_THREADS_MAX", 2)
    notes = AsyncDatabase(db).collection("Notes")
    all_have_begun = asyncio.Barrier(3)

    async def rows():
        await all_have_begun.wait()
        await notes.put_many([{}])
        yield {}

    async def load():
        async with asyncio.timeout(60):
            await asyncio.gather(*(notes.put_many(rows()) for _ in range(all_have_begun.parties)))

    asyncio.run(load())
    assert len(notes.sync) == 6


def test_a_cancelled_iteration_does_not_look_complete(db):
    db.collection("Notes").put({}, id="notes/1")
    database = AsyncDatabase(db)
    notes = database.collection("Notes")

    async def main():
        await notes.attachments("notes/1").put("text", b"content")
        for source in (database.scan(), notes, notes.where(), notes.attachments("notes/1").stream("text")):
            async with aclosing(aiter(source)) as items:
                assert inspect.isasyncgen(items)
                assert not items.ag_running
                asyncio.current_task().cancel()  # It takes effect where the step first waits.
                with pytest.raises(asyncio.CancelledError):
                    await anext(items)
                asyncio.current_task().uncancel()
                for _ in range(2):
                    with pytest.raises(OperationFailed, match="incomplete"):
                        await anext(items)

    asyncio.run(main())


def test_a_failed_scan_does_not_look_complete(db):
    notes = db.collection("Notes")
    notes.put_many([{}, {}, {}])
    scans = [db.scan(), notes.scan(), notes.scan(on_error=print)]
    for scan in scans:
        next(scan)
    db.close()
    for scan in scans * 2:
        with pytest.raises(DatabaseClosed):
            list(scan)


def test_an_interrupted_scan_does_not_skip_a_document(memory):
    def interrupt(stored):
        raise KeyboardInterrupt

    memory.put("notes/1", {})
    scan = memory.scan().of(interrupt)
    with pytest.raises(KeyboardInterrupt):
        next(scan)
    with pytest.raises(OperationFailed, match="KeyboardInterrupt"):
        next(scan)
