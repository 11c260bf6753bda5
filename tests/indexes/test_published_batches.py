"""The batches that waiting queries run: they need no sync, become durable later, and may be lost in a crash."""

from __future__ import annotations

import asyncio
import itertools
import signal
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import uvloop

import pynori
from pynori import limits
from pynori.drill.launcher import LaunchedServer
from pynori.indexes import worker
from pynori.indexes.index import Index
from tests.http.conftest import opened_api
from tests.indexes.published_crash import HOUR_MS, SOURCES, fill, find_red, has_worker_begun, index_of, postpone_workers
from tests.queries.conftest import Desk, opened_desk
from tests.queries.moment_queries import INDEXES
from tests.queries.moments import WAIT, HttpClient, define_indexes, plain_calls, run_beside_writers
from tests.servers import ANY_PORT_URL, ROOT
from tests.waiting import until, wait_until

SEED = 2
PAIRS = 10  # of a put and a query
BY_COLOR = "from i in docs.Items select new { i.color }"
each_source = pytest.mark.parametrize("source", SOURCES)


@pytest.fixture
def slow_workers(monkeypatch: pytest.MonkeyPatch) -> None:
    """No timer of a worker ends during the test, however busy the machine is."""
    postpone_workers(monkeypatch.setattr)


@pytest.fixture
def db(tmp_path: Path) -> Iterator[pynori.Database]:
    with pynori.open(tmp_path / "shop", scan_first=False) as db:
        yield db


def syncs_of(index: Index) -> int:
    return index.store.statistics()["syncs"]


def is_asleep(index_worker: worker.IndexWorker) -> bool:
    """Return whether a worker waits to be woken. One that only pauses will run a batch when its pause ends."""
    return index_worker.is_idle and bool(index_worker._woken._waiters)


async def deploy(desk: Desk, source: str) -> None:
    name = source.removeprefix("index ")
    if name in INDEXES:
        await desk.define(name, *INDEXES[name]["Maps"], Reduce=INDEXES[name].get("Reduce"))


@each_source
@pytest.mark.usefixtures("slow_workers")
def test_a_put_and_a_waiting_query_cost_a_server_one_sync(tmp_path: Path, source: str) -> None:
    async def test() -> None:
        async with opened_api(data_dir=tmp_path) as api:
            desk = Desk(api)
            opened = api.server.databases.find("db")
            text = f"from {source} where color = $color"
            await deploy(desk, source)
            await desk.put("items/first", "Items", color="red", size=1)
            index = opened.indexes.find((await desk.ask(text, p={"color": "red"}, **WAIT))["IndexName"])
            await until(lambda: has_worker_begun(index))
            index_syncs = syncs_of(index)
            database_syncs = opened.database.store.environment()["syncs"]
            for number in range(PAIRS):
                await desk.put(f"items/{number}", "Items", color=f"color {number}", size=1)
                response = await desk.ask(text, p={"color": f"color {number}"}, **WAIT)
                assert (response["TotalResults"], response["IsStale"]) == (1, False)
            assert opened.database.store.environment()["syncs"] == database_syncs + PAIRS
            assert syncs_of(index) == index_syncs

    uvloop.run(test())


@each_source
@pytest.mark.usefixtures("slow_workers")
def test_a_put_and_a_waiting_query_cost_a_folder_one_sync(db: pynori.Database, source: str) -> None:
    fill(db, source)
    index = index_of(db, source)
    index_syncs = syncs_of(index)
    database_syncs = db.backend.store.environment()["syncs"]
    for number in range(PAIRS):
        db.put(f"items/new-{number}", {"color": f"color {number}", "size": 1}, collection="Items")
        assert len(db.query(f"from {source} where color = $color", color=f"color {number}")) == 1
    assert db.backend.store.environment()["syncs"] == database_syncs + PAIRS
    assert syncs_of(index) == index_syncs


@pytest.mark.usefixtures("slow_workers")
def test_embedded_texts_are_durable_before_a_query_sees_them(tmp_path: Path) -> None:
    with pynori.open(tmp_path / "notes", embed=lambda texts: [[1.0, len(text)] for text in texts]) as db:
        for number in range(PAIRS):
            db.put(f"notes/{number}", {"text": "tea"}, collection="Notes")
            result = db.query("from Notes where vector.search(embedding.text(text), 'tea')")
            assert len(result) == number + 1
            assert db.backend.loaded_queries().indexes.find(result.index).durable_progress is None


@pytest.mark.parametrize("has_worker_announced", [False, True])
def test_a_put_and_a_waiting_query_cost_one_sync_after_an_idle_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_worker_announced: bool
) -> None:
    """The interval between two batches is over, so nothing else keeps the worker from committing before the query."""
    monkeypatch.setattr(worker, "SYNC_INTERVAL_MS", HOUR_MS)

    async def test() -> None:
        async with opened_api(data_dir=tmp_path) as api:
            desk = Desk(api)
            indexes = api.server.databases.find("db").indexes
            text = "from Items where color = 'red'"
            index = indexes.find((await desk.ask(text, **WAIT))["IndexName"])

            async def is_published() -> bool:
                await desk.put("items/1", "Items", color="red")
                await desk.ask(text, **WAIT)
                return index.durable_progress is not None

            await until(is_published)
            await until(lambda: is_asleep(indexes._workers[index]))
            if has_worker_announced:  # as when the query's batch ends just after one of the worker's
                indexes._workers[index]._was_awaited = False
            monkeypatch.setattr(limits, "INDEX_BATCH_INTERVAL_MS", HOUR_MS)
            indexes._workers[index]._last_commit_ms -= 2 * HOUR_MS
            sync_count = syncs_of(index)
            await desk.put("items/2", "Items", color="red")
            await asyncio.sleep(0.05)  # the query is on its way, and the worker has its chance
            assert await desk.ids(text, **WAIT) == ["items/1", "items/2"]
            assert syncs_of(index) == sync_count

    uvloop.run(test())


def publish_a_batch(db: pynori.Database, source: str) -> tuple[Index, int]:
    """Put and query until the query's batch comes before the worker's. Return the index, and its syncs before that."""
    index = index_of(db, source)
    sync_counts = []

    def is_published() -> bool:
        sync_counts.append(syncs_of(index))
        db.put("items/new", {"color": "red", "size": len(sync_counts)}, collection="Items")
        find_red(db, source)
        return index.durable_progress is not None

    wait_until(is_published)
    return index, sync_counts[-1]


@each_source
def test_published_batches_become_durable_by_themselves(
    db: pynori.Database, source: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(worker, "SYNC_INTERVAL_MS", limits.INDEX_BATCH_INTERVAL_MS)
    fill(db, source)
    index, sync_count = publish_a_batch(db, source)
    wait_until(lambda: index.durable_progress is None)
    assert syncs_of(index) > sync_count


@each_source
@pytest.mark.usefixtures("slow_workers")
def test_published_batches_become_durable_at_close(
    db: pynori.Database, source: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(db, source)
    index, _ = publish_a_batch(db, source)
    expected = find_red(db, source)
    db.close()
    monkeypatch.setattr(Index, "may_run", False)  # so the reopened index has only what its files have
    with pynori.open(tmp_path / "shop", timeout=1, scan_first=False) as reopened:
        assert reopened.backend.loaded_queries().indexes.find(index.name).progress == index.progress
        assert find_red(reopened, source) == expected


def test_indexes_recover_from_a_kill_that_loses_published_deletions(tmp_path: Path) -> None:
    folder = tmp_path / "shop"
    with pynori.open(folder, scan_first=False) as db:
        fill(db, *SOURCES)
        db.delete("items/0")
        for source in SOURCES:
            find_red(db, source)
    command = [sys.executable, "-m", "tests.indexes.published_crash", folder]
    killed = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert killed.returncode == -signal.SIGKILL, killed.stderr

    with pynori.open(folder, scan_first=False) as db:
        last_etag = db.backend.last_etag()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Index, "may_run", False)
            indexes = db.backend.loaded_queries().indexes.all()
            assert [index.is_stale(last_etag) for index in indexes] == [True] * len(SOURCES), "the batches are lost"
        red_ids = ["items/1", "items/5", "items/6", "items/7", "items/new"]
        for source in ("Items", "index CSharp", "index Script"):
            results = db.query(f"from {source} where color = 'red'")
            assert (sorted(results.ids), results.total) == (red_ids, len(red_ids)), source
        assert find_red(db, "index Sums") == [{"color": "red", "items": len(red_ids), "size": len(red_ids)}]


@each_source
def test_a_waiting_query_runs_no_batch_of_a_paused_index(source: str) -> None:
    async def test() -> None:
        async with opened_desk() as desk:
            text = f"from {source} where color = 'blue'"
            await deploy(desk, source)
            await desk.put("items/1", "Items", color="red", size=1)
            name = (await desk.ask(text, **WAIT))["IndexName"]
            await desk.api.json("POST", f"/databases/db/admin/indexes/stop?name={name}", None, 204)
            assert not (await desk.ask(text, **WAIT))["IsStale"]
            await desk.put("items/2", "Items", color="blue", size=1)
            for flags in ("", "nativeStages=false"):
                response = await desk.ask(text, flags=flags, **WAIT | {"WaitForNonStaleResultsTimeout": "00:00:00.05"})
                assert (response["TotalResults"], response["IsStale"]) == (0, True)
            waiting = await start_waiting(desk, name, text)
            await desk.api.json("POST", f"/databases/db/admin/indexes/start?name={name}", None, 204)
            response = await waiting
            assert (response["TotalResults"], response["IsStale"]) == (1, False)

    uvloop.run(test())


async def start_waiting(desk: Desk, name: str, text: str, status: int = 200) -> asyncio.Future[Any]:
    """Send a query, and return its future as soon as it waits for the paused index with this name."""
    index = desk.api.server.databases.find("db").indexes.find(name)
    waiting = asyncio.ensure_future(desk.ask(text, status, **WAIT))
    await until(lambda: index.hurry)
    return waiting


def test_a_query_fails_when_the_static_index_that_it_waits_for_is_deleted() -> None:
    async def test() -> None:
        async with opened_desk() as desk:
            await desk.define("ByColor", BY_COLOR)
            await desk.api.json("POST", "/databases/db/admin/indexes/stop?name=ByColor", None, 204)
            await desk.put("items/1", "Items", color="red")
            waiting = await start_waiting(desk, "ByColor", "from index ByColor", 500)
            await desk.api.json("DELETE", "/databases/db/indexes?name=ByColor", None, 204)
            assert (await waiting)["Type"].endswith("IndexDoesNotExistException")

    uvloop.run(test())


@pytest.fixture(scope="module")
def server_url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with LaunchedServer("--url", ANY_PORT_URL, "--data-dir", tmp_path_factory.mktemp("data"), cwd=ROOT) as server:
        yield server.url


def reset_index(client: HttpClient, turn: int) -> None:
    name = ("CSharp", "Sums")[turn % 2]
    client.send("RESET", f"/indexes?name={name}")


def replace_index(client: HttpClient, turn: int) -> None:
    """Deploy a definition that has one more field, and so gives the same results."""
    text = INDEXES["CSharp"]["Maps"][0].replace("i.rank", f"i.rank, turn = {turn}")
    client.send("PUT", "/admin/indexes", {"Indexes": [{"Name": "CSharp", "Maps": [text]}]})


def delete_automatic_indexes(client: HttpClient, turn: int) -> None:
    for name in client.send("GET", "/indexes?namesOnly=true")["Results"]:
        if name.startswith("Auto/"):
            client.send("DELETE", f"/indexes?name={name}", allowed_status=404)  # a wider one may have replaced it


@pytest.mark.parametrize(
    ("change", "beginnings"),
    [
        (reset_index, ("from index CSharp", "from index Sums")),
        (replace_index, ("from index CSharp",)),
        (delete_automatic_indexes, ("from Items as",)),
    ],
)
def test_results_stay_true_while_their_index_is_changed(
    server_url: str, change: Any, beginnings: tuple[str, ...]
) -> None:
    name = change.__name__
    with pynori.open(f"{server_url}/{name}", topology_cache=False, scan_first=False) as db:
        define_indexes(db, "CSharp", "Sums")
    calls = plain_calls(SEED, rounds=8, beginnings=beginnings)
    turns = itertools.count()
    history = run_beside_writers(
        partial(HttpClient, server_url, name), calls, SEED, lambda client: change(client, next(turns))
    )
    assert history.find_wrong_reads() == []
