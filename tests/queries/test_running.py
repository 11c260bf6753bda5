"""Queries under way: listed with what they ask, ended on request, gone when they are answered."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from pynori.errors import OperationCanceled
from pynori.queries.pipeline.planned import plan_query
from pynori.queries.request import QueryRequest
from tests.queries.conftest import Desk
from tests.waiting import until

Run = Callable[[Callable[[Desk], Awaitable[None]]], None]
PLACE = "/databases/db/debug/queries"


def test_a_query_is_listed_and_ended(desk: Run) -> None:
    """A query whose results are half read is listed; once it is killed its next batch fails."""

    async def test(desk: Desk) -> None:
        document = {"@metadata": {"@collection": "Users"}}
        puts = [{"Type": "PUT", "Id": f"users/{number}", "Document": document} for number in range(600)]
        await desk.api.json("POST", "/databases/db/bulk_docs", {"Commands": puts}, 201)
        opened = desk.api.server.databases.find("db")
        planned = await plan_query(opened.pipelines, QueryRequest("from Users", streams=True))
        execution = planned.begin()
        results = execution.results()
        next(results)
        shown = (await desk.api.json("GET", f"{PLACE}/running"))["collection/Users"]
        assert [(query["QueryInfo"]["Query"], query["IsStreaming"]) for query in shown] == [("from Users", True)]
        id = shown[0]["QueryId"]
        assert (await desk.api.call("POST", f"{PLACE}/kill?indexName=Other&id={id}")).status == 404
        assert (await desk.api.call("POST", f"{PLACE}/kill?indexName=collection/Users&id={id}")).status == 204
        with pytest.raises(OperationCanceled):
            list(results)
        execution.close()
        await asyncio.sleep(0)
        assert await desk.api.json("GET", f"{PLACE}/running") == {}
        assert len(await desk.ids("from Users")) == 600 and await desk.api.json("GET", f"{PLACE}/running") == {}

    desk(test)


async def slow_queries(desk: Desk) -> list[dict[str, Any]]:
    return (await desk.api.json("GET", "/admin/monitoring/slow-queries"))["Entries"]


def test_the_native_parts_of_shards_reach_the_slow_query_log(desk: Run, monkeypatch) -> None:
    monkeypatch.setattr("pynori.queries.sharding.native.QUERY_LOOP_MS_MAX", 60_000)
    monkeypatch.setattr("pynori.queries.pipeline.shape.slow_ms", lambda: 60_000)

    async def test(desk: Desk) -> None:
        record = {"DatabaseName": "split", "Sharding": {"Shards": {"0": {}, "1": {}}}}
        await desk.api.json("PUT", "/admin/databases?name=split&replicationFactor=1", record, 201)
        desk.api.server.monitor.slow_queries.threshold_ms = 0
        for id in ("users/1", "users/2", "users/3", "users/4"):
            user = {"name": "Ada", "@metadata": {"@collection": "Users"}}
            await desk.api.json("PUT", f"/databases/split/docs?id={id}", user, 201)
        for name in ("Ada", "Bob"):  # the first query builds the index
            body = {"Query": "from Users where name = $name limit 5", "QueryParameters": {"name": name}}
            await desk.api.json("POST", "/databases/split/queries", body)
        assert sum("Bob" in entry["Parameters"] for entry in await slow_queries(desk)) == 2

    desk(test)


@pytest.mark.parametrize("route", ["queries", "streams/queries", "streams/queries?format=csv"])
@pytest.mark.parametrize("is_paused", [False, True])
def test_a_query_is_listed_and_killed_while_it_waits_for_its_index(desk: Run, route: str, is_paused: bool) -> None:
    async def test(desk: Desk) -> None:
        await desk.define("ByName", "from u in docs.Users select new { u.name }")
        await desk.ask("from index ByName", WaitForNonStaleResults=True)
        opened = desk.api.server.databases.find("db")
        index = opened.indexes.find("ByName")
        if is_paused:
            opened.indexes.pause(index)
        body = {"Query": "from index ByName where name = 'Ada'", "WaitForNonStaleResults": True}
        with index.indexer._lock:
            await desk.put("users/1", "Users", name="Ada")
            asking = asyncio.ensure_future(desk.api.call("POST", f"/databases/db/{route}", body))
            await until(lambda: index.hurry)
            (shown,) = (await desk.api.json("GET", f"{PLACE}/running"))["ByName"]
            assert shown["QueryInfo"]["Query"] == body["Query"]
            desk.api.server.monitor.slow_queries.threshold_ms = 0
            await desk.api.json("POST", f"{PLACE}/kill?indexName=ByName&id={shown['QueryId']}", None, 204)
            assert b"cancelled on request" in (await asking).body
            assert await desk.api.json("GET", f"{PLACE}/running") == {}
            assert not index.indexer.has_targets and len(opened.pipelines.index_host.waiting) == 0
        (entry,) = await slow_queries(desk)
        assert entry["Stages"]["Wait"] > 0

    desk(test)


def test_a_query_that_has_waited_is_logged_once(desk: Run) -> None:
    async def test(desk: Desk) -> None:
        desk.compares_stages = False
        desk.api.server.monitor.slow_queries.threshold_ms = 0
        await desk.put("users/1", "Users", name="Ada")
        await desk.ask("from Users where name = 'Ada'")
        assert [entry["Results"] for entry in await slow_queries(desk)] == [1]
        assert await desk.api.json("GET", f"{PLACE}/running") == {}

    desk(test)


def test_a_query_that_fails_on_the_event_loop_reaches_the_slow_query_log(desk: Run, monkeypatch) -> None:
    monkeypatch.setattr("pynori.queries.threads.QUERY_LOOP_MS_MAX", 60_000)

    async def test(desk: Desk) -> None:
        await desk.define("ByName", "from u in docs.Users select new { u.name }")
        desk.api.server.monitor.slow_queries.threshold_ms = 0
        await desk.ask("from index ByName where age = $age", 400, p={"age": 1})
        assert [entry["Index"] for entry in await slow_queries(desk)] == ["ByName"]

    desk(test)
