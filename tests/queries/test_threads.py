"""Long queries hold up only their own database, and end when they are late or nobody waits for them."""

from __future__ import annotations

import asyncio
import json
import threading
import time
from types import SimpleNamespace
from typing import Any

import pytest
from pynori_core.base import EngineError
from pynori_core.plans import CacheEntry

from pynori.errors import OperationCanceled
from pynori.limits import QUERY_THREADS
from pynori.queries.threads import QueryThreads
from pynori.runtime.scheduling import jobs, query_threads, turns
from pynori.runtime.scheduling.jobs import Job
from tests.queries.conftest import Desk
from tests.queries.test_index_terms import indexed

Run = Any


def endless() -> None:
    while True:
        jobs.check()
        time.sleep(0.001)


def query_of(shape: CacheEntry) -> Any:
    return SimpleNamespace(shape=shape, job=Job(), time_divisor=1, needs_thread=False)


def test_a_busy_database_leaves_threads_for_others(desk: Run) -> None:
    """While more queries than its share run in one database, another one is answered; they end with their tasks."""

    async def test(desk: Desk) -> None:
        threads = desk.api.server.query_threads
        busy = [asyncio.create_task(threads.run(endless, Job("busy"))) for _ in range(QUERY_THREADS * 20)]
        await desk.put("users/1", "Users")
        assert await desk.ids("from Users") == ["users/1"]
        for task in busy:
            task.cancel()
        assert await threads.run(lambda: "free", Job("busy")) == "free"

    desk(test)


def test_queries_take_turns_only_beside_a_neighbour(monkeypatch: pytest.MonkeyPatch) -> None:
    """A database alone has all its threads. Beside another one its next query waits for the end of a turn."""
    monkeypatch.setattr(turns, "QUERY_NEIGHBOUR_MS", 60_000)
    monkeypatch.setattr(turns, "QUERY_TURN_MS", 60_000)

    async def test() -> None:
        own = query_threads.QueryShares(turns=1)
        for give_back in [await own.take("busy") for _ in range(QUERY_THREADS)]:
            give_back()
        own.note("quiet")
        give_back = await own.take("busy")
        second = asyncio.create_task(own.take("busy"))
        await asyncio.sleep(0.01)
        assert not second.done()
        monkeypatch.setattr(turns, "QUERY_TURN_MS", 1)
        give_back()
        await asyncio.gather(second, own.take("busy"))  # the second one never ends, but its turn does

    asyncio.run(asyncio.wait_for(test(), 20))


def test_a_late_query_ends_inside_the_index() -> None:
    """The snapshot stops answering at the job's deadline, and the error names the setting."""
    threads, job = QueryThreads(time_ms=20), Job()
    with indexed({"users/1": {"Name": "Ada"}}) as snapshot:

        def read_for_ever() -> None:
            job.brake_with(snapshot.stop_after)
            while True:
                snapshot.all()

        with pytest.raises(OperationCanceled, match=r"Databases.QueryTimeoutInSec \(0.02 s\)"):
            asyncio.run(threads.run(read_for_ever, job))
        assert len(job.step(snapshot.all)) == 1
        job.brake_with(snapshot.stop_after)
        job.cancel(OperationCanceled("enough"))
        with pytest.raises(EngineError, match="snapshot of the index has timed out"):
            snapshot.all()
    threads.close()


def test_time_without_the_cpu_does_not_count_for_a_query() -> None:
    """The thread is off the CPU for several times the limit. Neither the job nor the index ends the query."""
    threads, job = QueryThreads(time_ms=50), Job()
    with indexed({"users/1": {"Name": "Ada"}}) as snapshot:

        def read_after_waiting() -> int:
            job.brake_with(snapshot.stop_after)
            threading.Event().wait(0.2)
            job.check()
            return len(snapshot.all())

        assert asyncio.run(threads.run(read_after_waiting, job)) == 1
    threads.close()


def test_a_short_query_that_turns_out_long_leaves_the_loop(desk: Run) -> None:
    """It begins again in a thread."""

    async def test(desk: Desk) -> None:
        def call() -> Any:
            return endless() if threading.current_thread() is threading.main_thread() else "in a thread"

        assert await desk.api.server.query_threads.answer(query_of(CacheEntry(1)), call) == "in a thread"

    desk(test)


def test_short_queries_do_not_pass_those_of_their_shape_that_wait_for_a_thread(desk: Run) -> None:
    """Otherwise the waiting ones would starve when their shape returns to a busy loop."""

    async def test(desk: Desk) -> None:
        threads, order = desk.api.server.query_threads, []
        shape = CacheEntry(60_000)
        while not shape.is_slow:
            shape.note_timeout(0)
        busy = [asyncio.create_task(threads.run(endless)) for _ in range(threads.shares.size)]
        asked = [asyncio.create_task(threads.answer(query_of(shape), lambda: order.append("first")))]
        await asyncio.sleep(0)
        shape.end_timing(shape.start_timing(), 1)
        assert not shape.is_slow
        asked.append(asyncio.create_task(threads.answer(query_of(shape), lambda: order.append("second"))))
        await asyncio.sleep(0)
        busy.pop().cancel()
        await asyncio.gather(*asked)
        assert order == ["first", "second"]
        for task in busy:
            task.cancel()
        await asyncio.wait(busy)

    desk(test)


@pytest.mark.parametrize("path", ["queries", "streams/queries"])
def test_a_query_ends_when_its_client_leaves(desk: Run, path: str) -> None:
    """A closed connection ends a query that would take a minute."""

    async def test(desk: Desk) -> None:
        commands = [{"Type": "PUT", "Id": f"users/{number}", "Document": {}} for number in range(3000)]
        await desk.api.json("POST", "/databases/db/bulk_docs", {"Commands": commands}, 201)
        slow = "declare function slow() { for (const end = Date.now() + 20; Date.now() < end;); return 1 }"
        body = json.dumps({"Query": slow + " from @all_docs as d select { n: slow() }"})
        _, writer = await desk.api.door.connect()
        writer.write(
            f"POST /databases/db/{path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n".encode()
        )
        writer.write(body.encode())
        for is_listed in (True, False):
            while bool(await desk.api.json("GET", "/databases/db/debug/queries/running")) is not is_listed:
                await asyncio.sleep(0.005)
            writer.close()

    desk(test)
