"""An operation by query reaches each document once, however far it reads ahead."""

import asyncio
from typing import Any

import pytest

from pynori.errors import Overloaded
from pynori.queries import by_query


@pytest.mark.parametrize("ahead_bytes", [1, 60, 10_000])
@pytest.mark.parametrize("condition", ["", "where n >= 0"])
def test_each_document_is_patched_once(desk: Any, monkeypatch: Any, ahead_bytes: int, condition: str) -> None:
    monkeypatch.setattr(by_query, "BY_QUERY_BATCH", 4)
    monkeypatch.setattr(by_query, "BY_QUERY_AHEAD_SIZE_BYTES", ahead_bytes)

    async def test(opened: Any) -> None:
        for number in range(20):
            await opened.put(f"a/{number}", "A", n=number)
        body = {"Query": f"from A {condition} update {{ this.n += 100 }}"}
        begun = await opened.api.json("PATCH", "/databases/db/queries?staleTimeout=00:00:20", body)
        path = f"/databases/db/operations/state?id={begun['OperationId']}"
        while (state := await opened.api.json("GET", path))["Status"] == "InProgress":
            await asyncio.sleep(0.01)
        assert state["Result"]["Total"] == 20
        assert await opened.results("from A") == [{"n": 100 + number} for number in range(20)]

    desk(test)


def test_a_failure_to_prepare_the_next_batch_counts_what_was_written(desk: Any, monkeypatch: Any) -> None:
    monkeypatch.setattr(by_query, "BY_QUERY_BATCH", 4)
    prepare = by_query.MassPatch.prepare

    def prepare_only_the_first(patch, ids):
        if ids[0] != "a/0":
            raise Overloaded("the process of a script was ended")
        return prepare(patch, ids)

    monkeypatch.setattr(by_query.MassPatch, "prepare", prepare_only_the_first)

    async def test(opened: Any) -> None:
        for number in range(10):
            await opened.put(f"a/{number}", "A", n=0)
        begun = await opened.api.json("PATCH", "/databases/db/queries", {"Query": "from A update { this.n += 1 }"})
        path = f"/databases/db/operations/state?id={begun['OperationId']}"
        while (state := await opened.api.json("GET", path))["Status"] == "InProgress":
            await asyncio.sleep(0.01)
        assert (state["Status"], state["Progress"]["Processed"]) == ("Faulted", 4)
        assert sum(document["n"] for document in await opened.results("from A")) == 4

    desk(test)
