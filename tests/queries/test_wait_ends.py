"""What a query finds when its wait for an index ends, and what may happen to the index or to the query meanwhile."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

import uvloop

from pynori.indexes.index import Index
from pynori.queries.pipeline.planned import PlannedQuery, plan_query
from pynori.queries.request import QueryRequest
from tests.http.conftest import opened_api
from tests.queries.conftest import Desk
from tests.waiting import WAIT_SECONDS, until

Run = Any
BY_NAME = "from u in docs.Users select new { u.name }"


async def built_index(desk: Desk, name: str = "ByName") -> Index:
    await desk.define(name, BY_NAME)
    await desk.ask(f"from index {name}", WaitForNonStaleResults=True)
    return desk.api.server.databases.find("db").indexes.find(name)


def test_an_index_that_is_not_stale_has_its_last_batch_in_its_statistics(desk: Run, monkeypatch) -> None:
    """The thread of the batch stops right after it has set the progress."""
    has_progressed, may_go_on = threading.Event(), threading.Event()

    def set_and_stop(index: Index, name: str, value: Any) -> None:
        object.__setattr__(index, name, value)
        if name == "progress" and value.map_attempts:
            has_progressed.set()
            may_go_on.wait(WAIT_SECONDS)

    async def test(desk: Desk) -> None:
        await built_index(desk)
        monkeypatch.setattr(Index, "__setattr__", set_and_stop, raising=False)
        try:
            await desk.put("users/1", "Users", name="Ada")
            await until(has_progressed.is_set)
            assert not (await desk.api.json("GET", "/databases/db/indexes/staleness?name=ByName"))["IsStale"]
            (shown,) = (await desk.api.json("GET", "/databases/db/indexes/performance"))["Results"]
            assert [batch["InputCount"] for batch in shown["Performance"]] == [1]
        finally:
            may_go_on.set()

    desk(test)


@asynccontextmanager
async def reopening(desk: Desk, index: Index) -> AsyncIterator[None]:
    """Have the files of an index reopened, which cannot end before the block does."""
    with index.read():
        desk.api.server.databases.find("db").indexes._start_reopening(index)
        await until(lambda: index.is_reopening)
        yield


def test_a_query_that_accepts_stale_results_waits_only_for_the_files(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("pynori.queries.match.index_source.QUERY_WAIT_MS_DEFAULT", WAIT_SECONDS * 10_000)

    async def test() -> None:
        async with opened_api(data_dir=tmp_path) as api:
            desk = Desk(api)
            index = await built_index(desk)
            opened = api.server.databases.find("db")
            opened.indexes.pause(index)
            await desk.put("users/1", "Users", name="Ada")
            async with reopening(desk, index):
                body = {"Query": "from index ByName order by name"}
                query = asyncio.ensure_future(api.json("POST", "/databases/db/queries", body))
                await until(opened.running_queries.all)
            assert (await asyncio.wait_for(query, WAIT_SECONDS))["IsStale"]

    uvloop.run(test())


def test_a_query_scans_while_the_files_of_its_automatic_index_are_reopened(tmp_path: Path) -> None:
    async def test() -> None:
        async with opened_api(data_dir=tmp_path) as api:
            desk = Desk(api)
            await desk.put("users/1", "Users", name="Ada")
            text = "from Users where name = 'Ada'"
            index = api.server.databases.find("db").indexes.find((await desk.ask(text))["IndexName"])
            async with reopening(desk, index):
                for options in ({}, {"WaitForNonStaleResults": True}, {"DisableAutoIndexCreation": True}):
                    response = await desk.ask(f"{text} order by name", **options)
                    assert (response["IndexName"], response["TotalResults"]) == ("collection/Users", 1)
                assert (await api.json("POST", "/databases/db/queries/snapshots", {"Queries": [{"Query": text}]}))["Id"]

    uvloop.run(test())


def test_a_query_waits_while_the_files_of_its_index_are_reopened(tmp_path: Path) -> None:
    async def test() -> None:
        async with opened_api(data_dir=tmp_path) as api:
            desk = Desk(api)
            await desk.put("users/1", "Users", name="Ada")
            await built_index(desk)
            text = "from index ByName where name = 'Ada'"
            index = api.server.databases.find("db").indexes.find((await desk.ask(text))["IndexName"])
            hold = partial(api.json, "POST", "/databases/db/queries/snapshots", {"Queries": [{"Query": text}]})
            await hold()  # this snapshot must not keep the files open
            options = [{}, {"WaitForNonStaleResults": True}, {"DisableAutoIndexCreation": True}]
            new_text = f"{text} order by name"  # The engine may still serve a known one from a snapshot that it keeps.
            async with reopening(desk, index):
                asking = asyncio.gather(*(desk.ids(new_text, **option) for option in options))
                holding = asyncio.ensure_future(hold())
                await until(lambda: index.hurry == len(options) + 1 or asking.done() or holding.done())
                wait = {"WaitForNonStaleResults": True, "WaitForNonStaleResultsTimeout": "00:00:00.01"}
                assert "being reopened" in (await desk.ask(new_text, 500, **wait))["Message"]
            assert await asking == [["users/1"]] * len(options)
            assert (await holding)["Id"]

    uvloop.run(test())


def test_a_save_waits_for_an_index_whose_files_are_reopened(tmp_path: Path) -> None:
    async def test() -> None:
        async with opened_api(data_dir=tmp_path) as api:
            desk = Desk(api)
            index = await built_index(desk)
            put = {"Type": "PUT", "Id": "users/1", "Document": {"name": "Ada", "@metadata": {"@collection": "Users"}}}
            path = "/databases/db/bulk_docs?waitForIndexesTimeout=00:00:30"
            async with reopening(desk, index):
                saving = asyncio.ensure_future(api.json("POST", path, {"Commands": [put]}, 201))
                await until(lambda: index.hurry or saving.done())
                assert not saving.done()
            await saving
            assert not index.latest.is_stale()

    uvloop.run(test())


def waiting_query(desk: Desk, name: str) -> asyncio.Future[PlannedQuery]:
    pipelines = desk.api.server.databases.find("db").pipelines
    return asyncio.ensure_future(plan_query(pipelines, QueryRequest(f"from index {name}", wait_ms=30_000)))


def test_no_query_overtakes_one_that_waits_for_a_snapshot(desk: Run, monkeypatch) -> None:
    monkeypatch.setattr("pynori.queries.match.index_source.AWAITED_SNAPSHOTS_MAX", 1)

    async def test(desk: Desk) -> None:
        index = await built_index(desk)
        with index.indexer._lock:
            await desk.put("users/1", "Users", name="Ada")
            first, second = (waiting_query(desk, "ByName") for _ in range(2))
            await until(lambda: index.hurry)
            first.cancel()
            third = waiting_query(desk, "ByName")
            await asyncio.wait([first])
            await until(lambda: index.hurry and index.indexer.has_targets)
        await asyncio.wait([second, third], return_when=asyncio.FIRST_COMPLETED)
        assert second.done() and not third.done()
        for query in (second, third):
            planned = await query
            assert not planned.source.awaited.is_stale
            planned.close()

    desk(test)


def test_the_queries_of_a_slow_index_do_not_take_all_snapshots(desk: Run, monkeypatch) -> None:
    monkeypatch.setattr("pynori.queries.match.index_source.AWAITED_SNAPSHOTS_MAX", 1)

    async def test(desk: Desk) -> None:
        slow, other = await built_index(desk, "Slow"), await built_index(desk, "Other")
        ask = partial(desk.ids, WaitForNonStaleResults=True)
        with slow.indexer._lock:
            with other.indexer._lock:
                await desk.put("users/1", "Users", name="Ada")
                asking_slow = asyncio.ensure_future(ask("from index Slow"))
                await until(lambda: slow.hurry)
                asking_other = asyncio.ensure_future(ask("from index Other"))
                await until(lambda: other.hurry)
            assert await asking_other == ["users/1"]
        assert await asking_slow == ["users/1"]

    desk(test)


def test_reopening_an_index_does_not_undo_its_replacement(tmp_path: Path, monkeypatch) -> None:
    """The replacement catches up when the old files have just been opened again."""

    async def test() -> None:
        async with opened_api(data_dir=tmp_path) as api:
            desk = Desk(api)
            await desk.put("users/1", "Users", name="Ada")
            old = await built_index(desk)
            indexes = api.server.databases.find("db").indexes
            await api.json("POST", "/databases/db/admin/indexes/stop", None, 204)
            await desk.define("ByName", "from u in docs.Users select new { title = u.name }")
            replacement = indexes.find("ReplacementOf/ByName")
            open_again = indexes._opener.open_again

            async def open_and_catch_up(index: Index, path: Path) -> Index | None:
                reopened = await open_again(index, path)
                indexes.resume(replacement)
                assert await replacement.wait_non_stale(timeout_s=WAIT_SECONDS)
                return reopened

            monkeypatch.setattr(indexes._opener, "open_again", open_and_catch_up)
            await indexes._reopen(old, old.path)
            assert indexes.all() == [replacement] and old.latest is replacement
            assert await desk.ids("from index ByName where title = 'Ada'") == ["users/1"]

    uvloop.run(test())
