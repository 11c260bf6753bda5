"""The tests of todo.py, with Pynori's fixtures: run `pytest` in this folder."""

import asyncio
from datetime import date
from typing import Any, assert_type

import todo

import pynori

DAY = date(2026, 5, 1)


def test_a_postponed_task_is_not_due(pynori_db: pynori.Database) -> None:
    id = todo.add(pynori_db, "Buy milk", DAY)
    assert todo.due_by(pynori_db, DAY) == ["Buy milk"]
    todo.postpone_all(pynori_db, 1)
    assert todo.due_by(pynori_db, DAY) == []
    assert assert_type(pynori_db.collection(todo.Task).get(id), todo.Task | None) is not None


def test_a_finished_task_is_told(pynori_async_db: pynori.AsyncDatabase) -> None:
    async def steps() -> None:
        assert assert_type(await pynori_async_db.query("from Tasks"), pynori.Results[pynori.Document]) == []
        await todo.finish(pynori_async_db, todo.add(pynori_async_db.sync, "Buy milk", DAY))
        assert await anext(todo.finished(pynori_async_db)) == "Buy milk"

    asyncio.run(steps())


def test_the_official_client_reads_a_task(pynori_url: str, pynori_store: Any) -> None:
    with pynori.open(pynori_url) as db:
        id = todo.add(db, "Buy milk", DAY)
    with pynori_store.open_session() as session:
        assert session.load(id, dict)["title"] == "Buy milk"
