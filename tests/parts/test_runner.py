"""The task runner starts, replaces, pauses, retries and cancels tasks; a follower repeats what was not acknowledged."""

import asyncio
from functools import partial

import pytest

from pynori import limits
from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.stream.follower import StoredFollower
from pynori.documents.stream.readers import heads
from pynori.documents.tombstones import ETAG_MAX
from pynori.errors import NoLeader
from pynori.parts.runner import NO_MAJORITY, Host, Task, TaskRunner
from pynori.runtime.time.clock import SystemClock
from pynori.runtime.time.clock_watch import ClockWatch
from tests.waiting import until


class Cluster(Host):
    responsible = majority = confirms = True
    asked = 0

    def __init__(self) -> None:
        super().__init__(SystemClock(), ClockWatch(SystemClock()))

    def is_responsible(self, task: Task) -> bool:
        return self.responsible

    def has_majority(self) -> bool:
        return self.majority

    async def confirm_majority(self) -> None:
        self.asked += 1
        if not self.confirms:
            raise NoLeader("none")


class Noting(Task):
    key, title, id = "noting/7", "noting", 7
    error = ""

    def __init__(self, events: list[str], definition: str) -> None:
        self.events, self.definition = events, definition

    async def run(self) -> None:
        if self.error:
            raise OSError(self.error)
        self.events.append(f"run {self.definition}")
        try:
            await super().run()
        finally:
            await asyncio.sleep(0.01)
            self.events.append(f"end {self.definition}")


@pytest.fixture(autouse=True)
def quick_retries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "TASK_RETRY_MS_MIN", 1)


def test_a_task_follows_its_definition_and_its_node() -> None:
    """The same definition runs on, another one runs after the end of the first, and another node's is cancelled."""

    async def main() -> None:
        host, events = Cluster(), []
        runner = TaskRunner(host)
        for definition in "aabc":
            runner.assign("owner", [Noting(events, definition)])
            await (asyncio.sleep(0) if definition == "b" else until(lambda d=definition: f"run {d}" in events))
        host.responsible = False
        runner.assign("owner", [Noting(events, "c")])
        assert runner.status(7) is None
        await runner.close()
        assert [each for each in events if each[-1] != "b"] == ["run a", "end a", "run c", "end c"]

    asyncio.run(main())


def test_a_task_pauses_without_a_majority_and_is_retried() -> None:
    """It does not begin before the majority has answered. A failure is a problem until a run succeeds."""

    async def main() -> None:
        host, events = Cluster(), []
        runner, task = TaskRunner(host), Noting(events, "a")
        host.confirms = False
        runner.assign("owner", [task])
        await until(lambda: host.asked > 2)
        assert not events
        host.confirms = True
        await until(lambda: events)
        host.majority, task.error = False, "no space"
        runner.look()
        assert runner.status(7) == ("NotActive", NO_MAJORITY)
        await until(lambda: events == ["run a", "end a"])
        host.majority = True
        await until(runner.problems)
        assert runner.status(7) == ("Reconnect", "noting failed: no space")
        task.error = ""
        await until(lambda: len(events) == 3 and not runner.problems())
        assert runner.status(7) == ("Active", None)
        await runner.close()

    asyncio.run(main())


def test_a_follower_continues_after_what_it_has_acknowledged() -> None:
    """It waits for a commit, keeps the tombstones that it has yet to acknowledge, and stores its position."""

    async def main() -> None:
        database = await Database.create(None, "db", DatabaseOptions())
        follower, reader = StoredFollower(database, "mine"), partial(heads, count=1)
        waiting = asyncio.ensure_future(follower.next_batch(reader))
        await database.put("a", b"{}")
        assert [each.id for each in await waiting] == ["a"]
        await database.put("b", b"{}")
        assert [each.id for each in await follower.next_batch(reader)] == ["a"] and database.tombstones.etag_max == 0
        await follower.acknowledge()
        assert database.tombstones.etag_max == 1
        follower.close()
        assert database.tombstones.etag_max == ETAG_MAX
        assert [each.id for each in await StoredFollower(database, "mine").next_batch(reader)] == ["b"]
        await database.close()

    asyncio.run(main())
