"""A list of tasks. The same code runs on a folder and on a cluster, and passes mypy and pyright.

python chores.py tasks "Buy milk"
python chores.py http://127.0.0.1:8080/Tasks "Buy milk"
"""

import sys
from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import date, timedelta

import pynori


@dataclass
class Task:
    title: str
    due: date
    done: bool = False
    id: str | None = None


def add(db: pynori.Database, title: str, due: date) -> str:
    return db.collection(Task).put(Task(title, due))


def due_by(db: pynori.Database, day: date) -> list[str]:
    return [task.title for task in db.collection(Task).query("done = false and due <= $day order by due", day=day)]


def postpone_all(db: pynori.Database, days: int) -> None:
    with db.session() as session:
        for task in session.query(Task, "done = false"):
            task.due += timedelta(days)


async def finish(db: pynori.AsyncDatabase, id: str) -> Task:
    return await db.collection(Task).update(id, done=True)


async def finished(db: pynori.AsyncDatabase) -> AsyncIterator[str]:
    """The titles of finished tasks, and of those that are finished from now on."""
    async for change in db.collection(Task).watch(since=""):
        if change.value is not None and change.value.done:
            yield change.value.title


if __name__ == "__main__":
    with pynori.open(sys.argv[1]) as tasks:
        for word in sys.argv[2:]:
            add(tasks, word, date.today())
        print(*due_by(tasks, date.today()), sep="\n")
