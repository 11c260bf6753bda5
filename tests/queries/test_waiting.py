"""Queries that wait for an index."""

from __future__ import annotations

import asyncio
import threading
from contextlib import closing
from functools import partial
from typing import Any

import msgspec
import pytest

from pynori.errors import PynoriError
from pynori.indexes import batch, indexer
from pynori.queries.pipeline.planned import plan_query
from pynori.queries.request import QueryRequest
from tests.queries.conftest import Desk
from tests.waiting import WAIT_SECONDS, until

Run = Any


def test_waiting_in_vain(desk: Run) -> None:
    """A query whose index does not catch up in time gets what is there, marked as stale. A deletion is refused."""

    async def test(desk: Desk) -> None:
        await desk.put("users/1", "Users", name="Ada")
        await desk.ask("from Users where name = 'Ada'")
        await desk.api.json("POST", "/databases/db/admin/indexes/stop", None, 204)
        await desk.put("users/2", "Users", name="Ada")
        wait = {"WaitForNonStaleResults": True, "WaitForNonStaleResultsTimeout": "00:00:00.1"}
        answer = await desk.ask("from Users where name = 'Ada'", **wait)
        assert (answer["TotalResults"], answer["IsStale"]) == (1, True)
        assert (await deleted(desk, "from Users where name = 'Ada'", "00:00:00.1"))["Status"] == "Faulted"

    desk(test)


@pytest.mark.parametrize("columns", ["", "&field=name"])
def test_a_table_cannot_say_that_it_is_stale_and_is_refused(desk: Run, columns: str, monkeypatch) -> None:
    """It waits for its index even if the request does not ask for that."""

    async def test(desk: Desk) -> None:
        path = f"/databases/db/streams/queries?format=csv{columns}"
        body = {"Query": "from index ByName where name = 'Ada'"}
        await desk.define("ByName", "from u in docs.Users select new { u.name }")
        await desk.ask(body["Query"], WaitForNonStaleResults=True)
        await desk.api.json("POST", "/databases/db/admin/indexes/stop", None, 204)
        await desk.put("users/1", "Users", name="Ada")
        wait = {"WaitForNonStaleResults": True, "WaitForNonStaleResultsTimeout": "00:00:00.05"}
        assert "still stale" in (await desk.api.json("POST", path, body | wait, 408))["Message"]
        with monkeypatch.context() as patch:
            patch.setattr("pynori.http.handlers.queries.QUERY_WAIT_MS_DEFAULT", 50)
            assert "still stale" in (await desk.api.json("POST", path, body, 408))["Message"]
        waiting = asyncio.ensure_future(desk.api.call("POST", path, body))
        await desk.api.json("POST", "/databases/db/admin/indexes/start", None, 204)
        assert b"Ada" in (await waiting).body

    desk(test)


def test_a_query_that_is_abandoned_before_its_turn_closes_its_moment(desk: Run, monkeypatch) -> None:
    async def test(desk: Desk) -> None:
        threads = desk.api.server.query_threads
        opened = desk.api.server.databases.find("db")
        await desk.define("ByName", "from u in docs.Users select new { u.name }")
        await desk.ask("from index ByName", WaitForNonStaleResults=True)
        index = opened.indexes.find("ByName")
        with index.indexer._lock:
            await desk.put("users/1", "Users", name="Ada")
            request = QueryRequest("from index ByName", wait_ms=30_000)
            planning = asyncio.ensure_future(plan_query(opened.pipelines, request))
            await until(lambda: index.hurry)
        planned = await planning
        documents = planned.source.awaited.documents
        monkeypatch.setattr(type(threads.shares), "take", lambda shares, owner: asyncio.Event().wait())
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(threads.answer(planned, planned.begin), 0.01)
        assert documents.closed
        assert len(opened.pipelines.index_host.waiting) == 0  # although the query and its snapshot still exist

    desk(test)


def test_indexes_that_are_made_while_indexing_is_stopped(desk: Run) -> None:
    """A new index is stopped too, and starts with the others."""

    async def test(desk: Desk) -> None:
        await desk.put("users/1", "Users", name="Ada")
        await desk.api.json("POST", "/databases/db/admin/indexes/stop", None, 204)
        await desk.define("Users/ByName", "from u in docs.Users select new { u.name }")
        status = await desk.api.json("GET", "/databases/db/indexes/status")
        assert status == {"Status": "Paused", "Indexes": [{"Name": "Users/ByName", "Status": "Paused"}]}
        await desk.api.json("POST", "/databases/db/admin/indexes/start", None, 204)
        assert await desk.ids("from index 'Users/ByName'", WaitForNonStaleResults=True) == ["users/1"]

    desk(test)


@pytest.mark.parametrize("is_rebuilt", [False, True])
def test_a_query_waits_again_for_an_index_that_is_reset_before_it_runs(desk: Run, is_rebuilt: bool) -> None:
    async def test(desk: Desk) -> None:
        server = desk.api.server
        opened = server.databases.find("db")
        await desk.put("users/1", "Users", name="Ada")
        await desk.define("ByName", "from u in docs.Users select new { u.name }")
        planned = await plan_query(opened.pipelines, QueryRequest("from index ByName", wait_ms=30_000))
        if not is_rebuilt:
            await desk.api.json("POST", "/databases/db/admin/indexes/stop", None, 204)
        await opened.indexes.reset("ByName")
        await desk.ask("from index ByName", WaitForNonStaleResults=is_rebuilt)
        await desk.put("users/2", "Users", name="Bob")  # the query need not see it

        def answer() -> tuple[bool, bytes]:
            """In one step of the job, since its snapshot may be read only during a step."""
            with closing(planned.begin()) as execution:
                return execution.facts.is_stale, b"".join(execution.pieces())

        answering = asyncio.ensure_future(server.query_threads.run(answer, planned.job))
        if not is_rebuilt:
            await until(lambda: opened.indexes.find("ByName").hurry)
            await desk.api.json("POST", "/databases/db/admin/indexes/start", None, 204)
        is_stale, body = await answering
        assert not is_stale and b"users/1" in body

    desk(test)


@pytest.mark.parametrize("is_short", [False, True])
def test_a_query_whose_automatic_index_is_deleted_before_it_runs_builds_it_again(desk: Run, is_short: bool) -> None:
    """A short one may wait behind others too, and then begins on the event loop."""

    async def test(desk: Desk) -> None:
        server = desk.api.server
        opened = server.databases.find("db")
        await desk.put("users/1", "Users", name="Ada")
        request = QueryRequest("from Users where name = 'Ada'")
        await desk.ask(request.text)  # a query that has waited would keep the files of its index
        planned = await plan_query(opened.pipelines, request)
        (index,) = opened.indexes.all()
        await opened.indexes.delete(index.name)
        await until(lambda: not opened.indexes._doomed)

        def answer() -> bytes:
            with closing(planned.begin()) as execution:
                return b"".join(execution.pieces())

        assert b"users/1" in await server.query_threads.answer(planned, answer, needs_thread=not is_short)
        assert [rebuilt.name for rebuilt in opened.indexes.all()] == [index.name]

    desk(test)


def test_a_wait_ends_when_its_index_is_deleted(desk: Run) -> None:
    async def test(desk: Desk) -> None:
        indexes = desk.api.server.databases.find("db").indexes
        await desk.define("ByName", "from u in docs.Users select new { u.name }")
        await desk.api.json("POST", "/databases/db/admin/indexes/stop?name=ByName", None, 204)
        await desk.put("users/1", "Users", name="Ada")
        wait = {"WaitForNonStaleResults": True, "WaitForNonStaleResultsTimeout": "00:10:00"}
        query = desk.api.call("POST", "/databases/db/queries", {"Query": "from index ByName", **wait})
        waiting = asyncio.ensure_future(query)
        await until(lambda: indexes.find("ByName").hurry)
        await indexes.delete("ByName")
        assert b"IndexDoesNotExist" in (await waiting).body

    desk(test)


def test_waiting_while_somebody_writes(desk: Run) -> None:
    """What was written when the waiting began is enough, so that queries, deletions and patches come to an end."""

    async def test(desk: Desk) -> None:
        ended = asyncio.Event()

        async def write() -> None:
            number = 0
            while not ended.is_set():
                number += 1
                await desk.put(f"users/{number % 100}", "Users", name="Ada", number=number)

        await desk.define("Users/ByName", "from u in docs.Users select new { u.name }")
        writer = asyncio.create_task(write())
        for _ in range(20):
            for text in ("from index 'Users/ByName' where name = 'Bob'", "from Users where number > 0"):
                assert (await desk.ask(text, WaitForNonStaleResults=True))["IsStale"] is False
            state = await deleted(desk, "from index 'Users/ByName' where name = 'Bob'", "00:00:10")
            assert state["Status"] == "Completed", state
        ended.set()
        await writer

    desk(test)


@pytest.mark.parametrize("route", ["queries", "streams/queries?format=csv", "streams/queries?checkFirst=true"])
def test_writes_after_the_call_add_no_work_to_its_wait(desk: Run, route: str) -> None:
    async def test(desk: Desk) -> None:
        await desk.define("ByName", "from u in docs.Users select new { u.name }")
        await desk.ask("from index ByName", WaitForNonStaleResults=True)
        index = desk.api.server.databases.find("db").indexes.find("ByName")
        body = {"Query": "from index ByName select name", "WaitForNonStaleResults": True}
        waiting = []
        with index.indexer._lock:  # as a long batch would
            for name in ("Ada", "Bob", "Cyd"):
                await desk.put(f"users/{name}", "Users", name=name)
                waiting.append(asyncio.ensure_future(desk.api.call("POST", f"/databases/db/{route}", body)))
                await until(lambda: index.hurry == len(waiting))
            await desk.put("users/Dan", "Users", name="Dan")
        bodies = [response.body for response in await asyncio.gather(*waiting)]
        found = [[name for name in (b"Ada", b"Bob", b"Cyd", b"Dan") if name in body] for body in bodies]
        assert found == [[b"Ada", b"Bob", b"Cyd"]] * 3  # from the one batch of their round
        assert not any(b'"IsStale":true' in body for body in bodies)

    desk(test)


def test_each_user_of_a_round_has_a_snapshot_of_its_own(desk: Run) -> None:
    """A query of a shard sets how its snapshot reads other shards, and a batch how it reads archived documents."""

    async def test(desk: Desk) -> None:
        await desk.define("ByName", "from u in docs.Users select new { u.name }")
        await desk.ask("from index ByName", WaitForNonStaleResults=True)
        opened = desk.api.server.databases.find("db")
        index = opened.indexes.find("ByName")
        with index.indexer._lock:
            await desk.put("users/1", "Users", name="Ada")
            reached = [index.catch_up_with(opened.database.snapshot()) for _ in range(2)]
        first, second = await asyncio.gather(*map(asyncio.wrap_future, reached))
        await desk.put("users/1", "Users", name="Bob")
        first.documents.elsewhere = lambda id, raises: None
        assert first.documents.get("users/1") is None
        first.close()
        assert b"Ada" in second.documents.get("users/1").json
        second.close()

    desk(test)


def test_indexes_of_one_held_snapshot_keep_their_rules_for_archived_documents(desk: Run, monkeypatch) -> None:
    async def test(desk: Desk) -> None:
        rules = {"Live": "ExcludeArchived", "Old": "ArchivedOnly"}
        maps = ["from u in docs.Users select new { u.name }"]
        indexes = [{"Name": name, "Maps": maps, "ArchivedDataProcessingBehavior": rule} for name, rule in rules.items()]
        await desk.api.json("PUT", "/databases/db/admin/indexes", {"Indexes": indexes}, 201)
        for name in rules:
            await desk.ask(f"from index {name}", WaitForNonStaleResults=True)
        live, old = map(desk.api.server.databases.find("db").indexes.find, rules)
        both_have_rules = threading.Barrier(2, timeout=WAIT_SECONDS)
        run = batch._Batch.run

        def run_together(*arguments):
            both_have_rules.wait()
            return run(*arguments)

        with monkeypatch.context() as patch:
            patch.setattr(batch._Batch, "run", run_together)
            with live.indexer._lock, old.indexer._lock:
                await desk.put("users/1", "Users", name="Ada")
                body = {"Queries": [{"Query": f"from index {name}"} for name in rules]}
                holding = asyncio.ensure_future(desk.api.json("POST", "/databases/db/queries/snapshots", body))
                await until(lambda: live.hurry and old.hurry)
            await holding
        found = [await desk.ids(f"from index {name}", WaitForNonStaleResults=True) for name in rules]
        assert found == [["users/1"], []]

    desk(test)


def test_a_round_reaches_no_further_than_a_batch(desk: Run, monkeypatch) -> None:
    monkeypatch.setattr("pynori.limits.INDEX_BATCH_DOCUMENTS_ENOUGH", 2)

    async def test(desk: Desk) -> None:
        await desk.define("ByName", "from u in docs.Users select new { u.name }")
        await desk.ask("from index ByName", WaitForNonStaleResults=True)
        index = desk.api.server.databases.find("db").indexes.find("ByName")
        desk.compares_stages = False
        waiting = []
        with index.indexer._lock:
            for number in range(4):
                await desk.put(f"users/{number}", "Users", name="Ada")
                waiting.append(asyncio.ensure_future(desk.ids("from index ByName", WaitForNonStaleResults=True)))
                await until(lambda: index.hurry == len(waiting))
        assert list(map(len, await asyncio.gather(*waiting))) == [3, 3, 3, 4]

    desk(test)


def test_a_query_does_not_wait_out_a_pause_for_what_the_running_batch_has(desk: Run, monkeypatch) -> None:
    async def test(desk: Desk) -> None:
        await desk.define("ByName", "from u in docs.Users select new { u.name }")
        await desk.ask("from index ByName", WaitForNonStaleResults=True)
        index = desk.api.server.databases.find("db").indexes.find("ByName")
        is_running, may_end = threading.Event(), threading.Event()
        run_batch = indexer.run_batch

        def held_up(*arguments):
            is_running.set()
            may_end.wait()
            return run_batch(*arguments)

        monkeypatch.setattr(indexer, "run_batch", held_up)
        try:
            await desk.put("users/1", "Users", name="Ada")
            await until(is_running.is_set)
            index.settings = msgspec.structs.replace(index.settings, interval_ms=3_600_000)
            waiting = asyncio.ensure_future(desk.ask("from index ByName", WaitForNonStaleResults=True))
            await until(lambda: index.hurry)
        finally:
            may_end.set()
        answer = await waiting
        assert (answer["TotalResults"], answer["IsStale"]) == (1, False)
        query = {"Query": "from index ByName"}
        assert (await desk.api.json("POST", "/databases/db/queries/snapshots", {"Queries": [query]}))["Id"]

    desk(test)


@pytest.mark.parametrize("text", ["from Users where name = 'Ada'", "from Users"])
def test_both_runs_of_a_table_read_the_same_moment(desk: Run, text: str) -> None:
    async def test(desk: Desk) -> None:
        server = desk.api.server
        await desk.put("users/1", "Users", name="Ada")
        await desk.ask(text)
        request = QueryRequest(text, wait_ms=1)
        planned = await plan_query(server.databases.find("db").pipelines, request)

        def results(begin) -> list[bytes]:
            with closing(begin()) as execution:
                return list(execution.results())

        first = await server.query_threads.run(partial(results, planned.rehearse), planned.job)
        await desk.put("users/1", "Users", name="Bob")
        assert planned.needs_thread  # an attempt on the event loop may time out, and would close the moment
        assert await server.query_threads.answer(planned, partial(results, planned.begin)) == first != []

    desk(test)


def test_queries_beyond_the_limit_of_awaited_snapshots_wait_for_one(desk: Run, monkeypatch) -> None:
    monkeypatch.setattr("pynori.queries.match.index_source.AWAITED_SNAPSHOTS_MAX", 2)

    async def test(desk: Desk) -> None:
        await desk.define("ByName", "from u in docs.Users select new { u.name }")
        await desk.ask("from index ByName", WaitForNonStaleResults=True)
        opened = desk.api.server.databases.find("db")
        index = opened.indexes.find("ByName")
        with index.indexer._lock:
            await desk.put("users/1", "Users", name="Ada")
            asking = asyncio.gather(*(desk.ids("from index ByName", WaitForNonStaleResults=True) for _ in range(5)))
            await until(lambda: index.hurry == 2)
            await desk.ask("from Users")
            assert index.hurry == 2
        assert await asking == [["users/1"]] * 5
        assert len(opened.pipelines.index_host.waiting) == 0

    desk(test)


def test_a_query_that_gives_up_leaves_no_snapshot_behind(desk: Run) -> None:
    async def test(desk: Desk) -> None:
        await desk.define("ByName", "from u in docs.Users select new { u.name }")
        await desk.ask("from index ByName", WaitForNonStaleResults=True)
        opened = desk.api.server.databases.find("db")
        index = opened.indexes.find("ByName")
        with index.indexer._lock:
            await desk.put("users/1", "Users", name="Ada")
            wait = {"WaitForNonStaleResults": True, "WaitForNonStaleResultsTimeout": "00:00:00.05"}
            assert (await desk.ask("from index ByName", **wait))["IsStale"]
            await until(lambda: not index.indexer.has_targets)
            assert len(opened.pipelines.index_host.waiting) == 0
        assert index.hurry == 0

    desk(test)


async def deleted(desk: Desk, text: str, timeout: str) -> Any:
    """Delete by query, wait for the operation to end, and return its final state."""
    started = await desk.api.json("DELETE", f"/databases/db/queries?staleTimeout={timeout}", {"Query": text})
    while True:
        state = await desk.api.json("GET", f"/databases/db/operations/state?id={started['OperationId']}")
        if state["Status"] != "InProgress":
            return state
        await asyncio.sleep(0.01)


def test_a_query_is_checked_against_the_index_that_has_replaced_its_own(desk: Run) -> None:
    """With the fields of the old index, this condition would match every entry of the new one."""

    async def test(desk: Desk) -> None:
        server = desk.api.server
        opened = server.databases.find("db")
        await desk.put("users/1", "Users", name="Ada")
        await desk.define("ByName", "from u in docs.Users select new { u.name }")
        request = QueryRequest("from index ByName where true and not name = 'Ada'", wait_ms=30_000)
        planned = await plan_query(opened.pipelines, request)
        replaced = opened.indexes.find("ByName")
        await desk.define("ByName", "from u in docs.Users select new { title = u.name }")
        await until(lambda: replaced.successor is not None)
        with pytest.raises(PynoriError, match="not indexed"):
            await server.query_threads.run(planned.begin, planned.job)

    desk(test)
