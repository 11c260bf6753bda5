"""The tutorial's to-do list. It runs on a folder and on a cluster, and passes mypy and pyright in strict mode.

python chores.py tasks "Buy milk"
python chores.py http://127.0.0.1:8080/Tasks "Buy milk"
"""

import sys
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from datetime import date, timedelta

import pynori


@dataclass
class Task:
    title: str
    due: date
    tags: list[str] = field(default_factory=list[str])
    done: bool = False
    postponed: int = 0
    id: str | None = None


def tasks_of(db: pynori.Database) -> pynori.Collection[Task]:
    return db.collection(Task, unique=["title"])


def add_tags(task: pynori.Document) -> None:
    """A migration for tasks that were stored without tags."""
    task.setdefault("tags", [])


def add(db: pynori.Database, title: str, due: date, ttl: timedelta | None = None) -> str:
    """Add a task, or replace the one with this title."""
    return tasks_of(db).upsert(Task(title, due), on="title", ttl=ttl)


def due_by(db: pynori.Database, day: date) -> list[str]:
    fields = tasks_of(db).fields
    return [task.title for task in tasks_of(db).where("done = false", fields.due <= day).order_by(fields.due)]


def snooze(db: pynori.Database, id: str) -> int:
    return tasks_of(db).increment(id, postponed=1).postponed


def postpone_all(db: pynori.Database, days: int) -> None:
    def postpone(session: pynori.Session) -> None:
        for task in session.query(Task, "done = false"):
            task.due += timedelta(days)
            task.postponed += 1

    db.transaction(postpone)


def clear_finished(db: pynori.Database) -> int:
    return tasks_of(db).where("done = true").delete()


async def finish(db: pynori.AsyncDatabase, id: str) -> Task:
    return await db.collection(Task).update(id, done=True)


async def finished(db: pynori.AsyncDatabase) -> AsyncIterator[str]:
    """The titles of finished tasks, and of those that are finished from now on."""
    async for change in db.collection(Task).watch(since=""):
        if change.value is not None and change.value.done:
            yield change.value.title


if __name__ == "__main__":
    with pynori.open(sys.argv[1]) as tasks:
        tasks_of(tasks).migrate(add_tags)
        for word in sys.argv[2:]:
            add(tasks, word, date.today())
        print(*due_by(tasks, date.today()), sep="\n")
