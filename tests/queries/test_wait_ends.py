"""What a query finds when its wait for an index ends, and what may happen to the index or to the query meanwhile."""

from __future__ import annotations

import asyncio
import threading
from typing import Any

import pytest

from pynori.indexes.index import Index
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
