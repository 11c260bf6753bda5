"""A write that its caller has abandoned never overtakes a later one."""

import asyncio
import threading

import pytest

import pynori
from pynori.api.aio import AsyncDatabase
from pynori.api.aio_order import RunningCall
from pynori.client.node import Node
from pynori.embed import abandoned
from pynori.embed.channel import Channel
from pynori.errors import OutcomeNotKnown, RequestTimeout


@pytest.mark.parametrize("writes_next", [True, False])
def test_an_interrupted_request_is_void_after_the_next_call(url, monkeypatch, writes_next):
    send = Node.send
    delayed = []

    def interrupt_first_commit(node, call, *arguments):
        if call.is_commit and not delayed:
            delayed.extend([node, call, *arguments])
            raise KeyboardInterrupt
        return send(node, call, *arguments)

    with pynori.open(url) as db:
        notes = db.collection("Notes")
        notes.put({"text": "first"}, id="notes/1")
        monkeypatch.setattr(Node, "send", interrupt_first_commit)
        with pytest.raises(KeyboardInterrupt):
            notes.put({"text": "abandoned"}, id="notes/1")
        if writes_next:
            notes.put({"text": "later"}, id="notes/1")
        else:
            assert len(notes) == 1
        send(*delayed)
        assert notes["notes/1"]["text"] == ("later" if writes_next else "first")


LATER_WRITES = {
    "put": lambda notes: notes.put({"text": "later"}, id="notes/1"),
    "fields": lambda notes: notes.update("notes/1", text="later"),
    "function": lambda notes: notes.update("notes/1", lambda note: note.update(text="later")),
    "selection": lambda notes: notes.where(notes.fields["text"] == "cancelled").update(text="later"),
}


@pytest.mark.parametrize("write", LATER_WRITES)
def test_a_blocking_write_waits_for_a_cancelled_one(db, monkeypatch, write):
    begun = threading.Event()
    released = threading.Event()
    wait_briefly = RunningCall.wait_briefly

    def release_and_wait(call):
        released.set()
        return wait_briefly(call)

    def change(note):
        begun.set()
        released.wait()
        db.put("notes/2", {"text": "nested"})
        note["text"] = "cancelled"

    async def main():
        async with AsyncDatabase(db) as database:
            notes = database.collection("Notes")
            await notes.put({"text": "first"}, id="notes/1")
            task = asyncio.create_task(notes.update("notes/1", change))
            await asyncio.to_thread(begun.wait)
            task.cancel()
            try:
                LATER_WRITES[write](notes.sync)
            finally:
                released.set()
            await database.delete("notes/3")  # It waits for the cancelled write in any case.
            assert [db.get(id)["text"] for id in ("notes/1", "notes/2")] == ["later", "nested"]

    monkeypatch.setattr(RunningCall, "wait_briefly", release_and_wait)
    asyncio.run(main())


def test_a_blocking_write_finishes_a_cancelled_one_of_its_own_loop(url):
    async def main():
        async with pynori.aopen(url) as db:
            await db.put("notes/1", {"text": "first"})
            # It does not fit into the socket's buffer, so it needs the loop to be sent.
            task = asyncio.create_task(db.put("notes/1", {"text": "cancelled", "padding": "x" * 10_000_000}))
            await asyncio.sleep(0)
            task.cancel()
            db.sync.put("notes/1", {"text": "later"})
            await db.delete("notes/2")  # It waits for the cancelled write in any case.
            assert (await db.get("notes/1"))["text"] == "later"

    asyncio.run(main())


@pytest.mark.parametrize("write", ["put", "fields"])
@pytest.mark.parametrize("cause", [KeyboardInterrupt, TimeoutError])
def test_a_joined_process_waits_for_its_interrupted_write(tmp_path, monkeypatch, write, cause):
    begun = threading.Event()
    released = threading.Event()
    stored = threading.Event()
    receive = Channel.receive
    read_to_end = abandoned._read_to_end
    caller = threading.current_thread()

    def execute_late(batch):
        begun.set()
        released.wait()
        results = execute(batch)
        stored.set()
        return results

    def interrupt(channel):
        if threading.current_thread() is not caller:
            return receive(channel)
        assert begun.wait(60)
        raise cause

    def release_and_read(connection):
        released.set()
        read_to_end(connection)
        assert stored.is_set()

    with pynori.open(tmp_path / "db") as holder, pynori.open(tmp_path / "db") as db:
        notes = db.collection("Notes")
        notes.put({"text": "first"}, id="notes/1")
        notes.update("notes/1", text="second")
        execute = holder.backend.execute
        try:
            with monkeypatch.context() as patch, pytest.raises((KeyboardInterrupt, OutcomeNotKnown)):
                patch.setattr(holder.backend, "execute", execute_late)
                patch.setattr(Channel, "receive", interrupt)
                LATER_WRITES[write](notes)
            with monkeypatch.context() as patch, pytest.raises(RequestTimeout, match="nothing was sent"):
                patch.setattr(db.backend.write_order, "timeout_ms", 0)
                notes.get("notes/1")
            monkeypatch.setattr(abandoned, "_read_to_end", release_and_read)
            notes.put({"text": "last"}, id="notes/1")
        finally:
            released.set()
        assert stored.wait(60)
        assert notes["notes/1"]["text"] == "last"
