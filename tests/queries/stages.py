"""Ways to choose and to observe the form of a query's stages: native, or in Python."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import pytest
from pynori_core.plans import Finished, Workers

from pynori.js.scripts import Scripts
from pynori.queries.pipeline.cache import NO_FLAGS, Pipelines
from tests.queries.conftest import IN_PYTHON, TIMES, Desk

AMPLE_MS = 60_000


@pytest.fixture(autouse=True)
def ample_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lift the time limits, so that a slow machine does not change where a query runs."""
    for module in ("pipeline.cache", "pipeline.stages", "threads"):
        monkeypatch.setattr(f"pynori.queries.{module}.QUERY_LOOP_MS_MAX", AMPLE_MS)
    for name in ("shape.SLOW_MS", "shape.QUERY_SHORT_MS", "cache.BINDING_VALID_MS"):
        monkeypatch.setattr(f"pynori.queries.pipeline.{name}", AMPLE_MS)
    monkeypatch.setattr("pynori.server.server.Scripts", partial(Scripts, server_time_ms=1_000))
    monkeypatch.setattr("pynori.js.engine.GUARDED_DEFINE_TIME_MS", 1_000)
    monkeypatch.setattr("pynori.queries.pipeline.cache.QUERY_BRIEF_MS_MAX", 0)
    monkeypatch.setattr("pynori.queries.threads.processors", lambda: 2)


def pipelines_of(desk: Desk) -> Pipelines:
    return desk.api.server.databases.find("db").pipelines


def body_of(text: str, **parameters: object) -> bytes:
    return json.dumps({"Query": text, "QueryParameters": parameters}).encode()


def run_natively(desk: Desk, text: str, **parameters: object) -> Any:
    """Return the response that the engine gives alone, or None if it leaves anything to Python."""
    outcome = pipelines_of(desk).try_run(body_of(text, **parameters), NO_FLAGS)
    return json.loads(outcome.body) if isinstance(outcome, Finished) else None


async def run_counted(desk: Desk, text: str, **parameters: object) -> tuple[Any, int]:
    """Return the response to a query, and how many of its stages have run in Python."""
    pipelines = pipelines_of(desk)
    count_before = pipelines.python_stage_count
    response = await desk.api.json("POST", "/databases/db/queries", body_of(text, **parameters))
    return response, pipelines.python_stage_count - count_before


async def run_in_both_forms(desk: Desk, text: str, python_stages: int = 0, **parameters: object) -> Any:
    """Return a response that both forms give. At most so many stages may fail to be native."""
    expected = await desk.ask(text, flags=IN_PYTHON, p=parameters)
    response, count = await run_counted(desk, text, **parameters)
    assert response | TIMES == expected | TIMES, (text, parameters)
    assert count <= python_stages, (text, parameters, count)
    return response


@contextmanager
def busy_loop(desk: Desk) -> Iterator[Workers]:
    """Send every eligible run to the workers, as if the event loop were busy."""
    pipelines = pipelines_of(desk)
    workers = desk.api.server.query_threads.workers
    pipelines.brief_ms = -1
    pipelines.brief_ms_max = pipelines.worker_ms_max = AMPLE_MS
    try:
        yield workers
    finally:
        pipelines.brief_ms_max = -1


def make_slow(desk: Desk, body: bytes) -> None:
    """Let the shape of a request count as slow until it has run again. A slow shape does not wait for a busy loop."""
    shape = pipelines_of(desk).read_call(body, NO_FLAGS).entry
    while not shape.is_slow:
        shape.note_timeout(1)


async def in_a_worker(desk: Desk, text: str, **parameters: object) -> Any:
    """Run a query in a worker thread and return its response, or None if no worker has taken it."""
    body = body_of(text, **parameters)
    make_slow(desk, body)
    with busy_loop(desk) as workers:
        outcome = pipelines_of(desk).try_run(body, NO_FLAGS, workers)
    if asyncio.isfuture(outcome):
        return json.loads((await outcome).body)
    await desk.api.json("POST", "/databases/db/queries", body)  # after which the shape is quick again
    return None


async def settled(desk: Desk) -> None:
    """Wait until all indexes are up to date and their background tasks have ended."""
    indexes = desk.api.server.databases.find("db").indexes
    for index in indexes.all():
        await index.wait_non_stale()
    await indexes._tasks.finish()
