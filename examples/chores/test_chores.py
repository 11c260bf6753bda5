"""The tests of chores.py, with Pynori's fixtures: run `pytest` in this folder."""

import asyncio
from datetime import date
from typing import Any, assert_type

import chores

import pynori

DAY = date(2026, 5, 1)


def test_a_postponed_task_is_not_due(pynori_db: pynori.Database) -> None:
    id = chores.add(pynori_db, "Buy milk", DAY)
    assert chores.due_by(pynori_db, DAY) == ["Buy milk"]
    chores.postpone_all(pynori_db, 1)
    assert chores.due_by(pynori_db, DAY) == []
    assert chores.add(pynori_db, "Buy milk", DAY) == id and chores.snooze(pynori_db, id) == 1
    assert chores.clear_finished(pynori_db) == 0
    assert_type(chores.tasks_of(pynori_db).where().first(), chores.Task | None)
    assert assert_type(pynori_db.collection(chores.Task).get(id), chores.Task | None) is not None


def test_a_finished_task_is_told(pynori_async_db: pynori.AsyncDatabase) -> None:
    async def steps() -> None:
        assert assert_type(await pynori_async_db.query("from Tasks"), pynori.Results[pynori.Document]) == []
        await chores.finish(pynori_async_db, chores.add(pynori_async_db.sync, "Buy milk", DAY))
        assert await anext(chores.finished(pynori_async_db)) == "Buy milk"

    asyncio.run(steps())


def test_the_official_client_reads_a_task(pynori_url: str, pynori_store: Any) -> None:
    with pynori.open(pynori_url) as db:
        id = chores.add(db, "Buy milk", DAY)
    with pynori_store.open_session() as session:
        assert session.load(id, dict)["title"] == "Buy milk"
