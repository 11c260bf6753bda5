"""Settings and priority of indexes: what they change, what is refused, what is told as passed over."""

from __future__ import annotations

import asyncio
import re
import threading
from collections.abc import Awaitable, Callable
from functools import partial

import pytest

from pynori import limits
from pynori.errors import IndexNotCreated, InvalidArgument
from pynori.indexes import statistics
from pynori.indexes.batch import BatchOutcome
from pynori.indexes.progress import IndexProgress
from pynori.indexes.settings import WorkSettings, check_configuration, check_names, passed_over, work_settings
from pynori.indexes.worker import IndexThreads
from tests.indexes.shop import Shop

Run = Callable[..., None]
NAMES = "from u in docs.Users select new { u.Name }"


def test_which_settings_win() -> None:
    """A definition's settings go before its database's; what the latter cannot mean changes nothing."""
    database = {"Indexing.MapBatchSize": "7", "Indexing.MapTimeoutInSec": "soon", "Databases.Other": "1"}
    assert work_settings({}, database) == WorkSettings(documents_max=7)
    own = {"indexing.mapbatchsize": "9", "Indexing.MapTimeoutInSec": "2", "Indexing.Throttling.TimeIntervalInMs": "40"}
    assert work_settings(own, database) == WorkSettings(9, 2_000, 40)
    idle = {"Indexing.TimeToWaitBeforeMarkingAutoIndexAsIdleInMin": "1"}
    assert work_settings({}, idle).idle_ms == 60_000


@pytest.mark.parametrize(
    ("key", "value", "said"),
    [
        ("Indexing.MapBatchSize", "0", "from 1 to"), ("Indexing.MapTimeoutInSec", "x", "an integer"),
        ("Indexing.IndexMissingFieldsAsNull", "yes", "true or false"),
        ("Indexing.Analyzers.Exact.Default", "StandardAnalyzer", "KeywordAnalyzer"),
        ("Indexing.Static.SearchEngineType", "Other", "Corax or Lucene"),
    ],
)  # fmt: skip
def test_values_that_cannot_be_obeyed(key: str, value: str, said: str) -> None:
    """A definition with such a value is refused, and the setting is named."""
    with pytest.raises(InvalidArgument, match=said) as error:
        check_configuration("X", {key: value})
    assert key in str(error.value)


@pytest.mark.parametrize(
    ("key", "meant"),
    [
        ("Indexing.MapTimeoutInSecs", "; did you mean Indexing.MapTimeoutInSec"),
        ("Indexing.CleanupIntervalInMin", ""),  # of a server
        ("Sorting.Order", ""),
    ],
)
def test_names_that_are_no_settings(key: str, meant: str) -> None:
    """A definition with such a name is refused; names of RavenDB are known in any case of letters."""
    with pytest.raises(IndexNotCreated, match=re.escape(f"'{key}' is not recognized{meant}") + "$"):
        check_names("X", {key: "5"})
    check_names("X", {"indexing.mapbatchsize": "5", "Indexing.Lucene.MergeFactor": "8"})


def test_what_is_passed_over(run: Run) -> None:
    """A setting of RavenDB's engine is kept in the definition and told in the statistics."""
    assert passed_over({"Indexing.ScratchSpaceLimitInMb": "1", "Indexing.MapBatchSize": "1"}) == [
        "Indexing.ScratchSpaceLimitInMb"
    ]

    async def steps(shop: Shop) -> None:
        index = await shop.define("Names", NAMES, Configuration={"Indexing.ScratchSpaceLimitInMb": "1"})
        shown = statistics.full(index, shop.database)
        assert shown["IgnoredSettings"] == ["Indexing.ScratchSpaceLimitInMb"]

    run(steps)


def test_batches_of_a_size_and_a_time(run: Run) -> None:
    """A batch ends after so many documents, or when its time is up; in the end all are there."""

    async def steps(shop: Shop) -> None:
        await shop.put_all("Users", {f"users/{i}": {"Name": f"N{i}"} for i in range(50)})
        small = await shop.define("Small", NAMES, Configuration={"Indexing.MapBatchSize": "10"})
        assert await shop.ids(small, "Name", "n49") == ["users/49"]
        assert max(each.documents for each in small.batches) <= 10 and len(small.batches) >= 5
        timed = await shop.define("Timed", NAMES, Configuration={"Indexing.MapTimeoutInSec": "0"})
        assert await shop.ids(timed, "Name", "n49") == ["users/49"]

    run(steps)


def test_entries_without_fields(run: Run) -> None:
    """A document whose map gives no field has no entry, unless the definition asks for one."""

    async def steps(shop: Shop) -> None:
        await shop.put_all("Users", {"users/1": {"Name": "A"}, "users/2": {"Other": 1}})
        counts = []
        for name, configuration in (("Usual", {}), ("All", {"Indexing.IndexEmptyEntries": "true"})):
            index = await shop.define(name, NAMES, Configuration=configuration)
            await shop.ids(index, "Name", "a")
            with index.read() as snapshot:
                counts.append(snapshot.entry_count)
        assert counts == [1, 2]

    run(steps)


def test_default_analyzers(run: Run) -> None:
    """Fields that name no analyzer take the one of the configuration, searched ones their own."""

    async def steps(shop: Shop) -> None:
        await shop.put("users/1", "Users", Name="Ada Lovelace", Text="Running Fast")
        index = await shop.define(
            "Cut", "from u in docs.Users select new { u.Name, u.Text }",
            Fields={"Text": {"Indexing": "Search"}},
            Configuration={
                "Indexing.Analyzers.Default": "SimpleAnalyzer",
                "Indexing.Analyzers.Search.Default": "WhitespaceAnalyzer",
            },
        )  # fmt: skip
        assert await shop.ids(index, "Name", "lovelace") == ["users/1"]
        assert await shop.ids(index, "Text", "Running") == ["users/1"]
        assert await shop.ids(index, "Text", "running") == []

    run(steps)


def test_batches_in_a_row_stay_on_one_thread() -> None:
    """Also when several threads have been started."""
    names = []
    all_started = threading.Barrier(limits.INDEX_THREADS)

    def batch() -> BatchOutcome:
        names.append(threading.get_ident())
        return BatchOutcome(IndexProgress(), [], 0)

    def overlapping_batch() -> BatchOutcome:
        all_started.wait(60)
        return batch()

    async def main() -> None:
        threads = IndexThreads()
        await asyncio.gather(*(threads.run(overlapping_batch, "Normal") for _ in range(limits.INDEX_THREADS)))
        for _ in range(6):
            await threads.run(batch, "Normal")
        threads.close()

    asyncio.run(main())
    assert len(set(names)) == limits.INDEX_THREADS and len(set(names[-6:])) == 1


def test_batches_wait_by_priority() -> None:
    """When all threads are taken, high priority goes first, low last, equals in their order."""

    async def main() -> None:
        threads, order = IndexThreads(), []
        gate, others = asyncio.Event(), asyncio.Event()  # one thread goes on alone, so the order is its own
        loop = asyncio.get_running_loop()

        def blocked(event: asyncio.Event) -> BatchOutcome:
            asyncio.run_coroutine_threadsafe(event.wait(), loop).result(10)
            return BatchOutcome(IndexProgress(), [], 0)

        def noted(name: str) -> Callable[[], BatchOutcome]:
            def call() -> BatchOutcome:
                order.append(name)
                return BatchOutcome(IndexProgress(), [], 0)

            return call

        running: list[Awaitable[BatchOutcome]] = [
            asyncio.ensure_future(threads.run(partial(blocked, others if number else gate), "Low"))
            for number in range(limits.INDEX_THREADS)
        ]
        await asyncio.sleep(0)
        for name, priority in (("a", "Low"), ("b", "Normal"), ("c", "High"), ("d", "Normal"), ("e", "High")):
            running.append(asyncio.ensure_future(threads.run(noted(name), priority)))
            await asyncio.sleep(0)
        gone = asyncio.ensure_future(threads.run(noted("gone"), "High"))
        await asyncio.sleep(0)
        gone.cancel()
        gate.set()
        await asyncio.gather(*running[limits.INDEX_THREADS :])
        others.set()
        await asyncio.gather(*running)
        assert order == ["c", "e", "b", "d", "a"]
        threads.close()

    asyncio.run(main())
