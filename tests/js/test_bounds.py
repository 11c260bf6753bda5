"""Scripts load what they need, take large documents, end with their job, and leave other owners their turn."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from typing import Any

import pytest

from pynori import limits
from pynori.errors import JavaScriptError, OperationCanceled
from pynori.js import worker as worker_module
from pynori.js.bridge import Load, call_all, document_input, load_nothing
from pynori.js.engine import Program, ScriptLimits
from pynori.js.scripts import Scripts
from pynori.runtime.scheduling.jobs import Job
from pynori.runtime.scheduling.script_shares import Shares
from tests.waiting import wait_until

CHAIN = "this.n = 0; for (let d = load('0'); d; d = load(d.next)) { this.n++; this.last = d; }"


@pytest.fixture
def scripts() -> Iterator[Scripts]:
    made = Scripts(limits=ScriptLimits(time_ms=600_000))
    yield made
    made.workers.stop()
    made.close()


def patched(scripts: Scripts, source: str, load: Load = load_nothing, document: Any = None) -> Any:
    given = document_input(json.dumps(document or {}).encode(), "a")
    (outcome,) = call_all(scripts, Program("patch", (source,)), [given], load, load)
    if isinstance(outcome, JavaScriptError):
        raise outcome
    return json.loads(bytes(outcome.document))


def chain(length: int) -> Load:
    return lambda id: b'{"next":"%d","big":9007199254740993}' % (int(id) + 1) if int(id) < length else None


@pytest.mark.parametrize("count", [11, limits.SCRIPT_LOADS_MAX])
def test_many_long_ids(scripts: Scripts, count: int) -> None:
    """Neither the number of ids nor their length makes a load fail."""
    document = {"ids": [f"{number:0500}" for number in range(count)]}
    assert patched(scripts, "this.ids = load(this.ids).filter(d => d).length", chain(count), document) == {"ids": count}


@pytest.mark.parametrize("source", [CHAIN, CHAIN.replace("load", "cmpxchg")])
def test_loads_that_follow_each_other(scripts: Scripts, source: str) -> None:
    """A chain is followed to its end, and its numbers stay exact."""
    assert patched(scripts, source, chain(500)) == {"n": 500, "last": {"next": "500", "big": 9007199254740993}}


def test_a_call_that_fetches_is_bounded_and_shut_in(scripts: Scripts) -> None:
    """It cannot see the way to its parent, and ends at the size of its loads and at its time."""
    assert patched(scripts, CHAIN + "this.n = typeof __fetch + typeof fetch", chain(9))["n"] == "undefined" * 2
    assert patched(scripts, "Object.hasOwn = () => false;" + CHAIN, chain(9))["n"] == 9
    large = b'{"a":"%b"}' % (b"x" * limits.MIB)
    with pytest.raises(JavaScriptError, match="SCRIPT_LOADS_SIZE_BYTES_MAX"):
        patched(scripts, "for (let n = 0; n < 100; n++) load('x' + n)", lambda id: large)
    scripts.close()
    scripts.workers.limits = ScriptLimits(time_ms=100)
    with pytest.raises(JavaScriptError, match="SCRIPT_TIME_MS_MAX"):
        patched(scripts, CHAIN + "while (this.n == 9) {}", chain(9))


def test_slow_scripts_hold_up_only_their_owner(scripts: Scripts, monkeypatch: pytest.MonkeyPatch) -> None:
    """Beside endless scripts another owner is served. They end with their jobs, whether they run or wait."""
    monkeypatch.setattr(worker_module, "SCRIPT_WORKER_WAIT_MS", 600_000)
    jobs = [Job("noisy") for _ in range(limits.SCRIPT_WORKERS_MAX + 1)]
    with ThreadPoolExecutor(len(jobs)) as threads:
        steps = [threads.submit(job.step, partial(patched, scripts, "while (true) {}")) for job in jobs]
        try:
            wait_until(lambda: len(scripts.workers._shares._running) == limits.SCRIPT_WORKERS_MAX)
            assert Job("quiet").step(partial(patched, scripts, "do { this.n = 1 } while (false)")) == {"n": 1}
        finally:
            for job in jobs:
                job.cancel(OperationCanceled("killed"))
    assert [str(step.exception()) for step in steps] == ["killed"] * len(jobs)


def test_half_of_the_turns_are_kept_for_newcomers() -> None:
    """Owners that have a turn get no second one from the last half."""
    shares, done = Shares(2, lambda: None), threading.Event()

    def hold(owner: str) -> None:
        with shares.turn(owner):
            done.wait()

    with ThreadPoolExecutor(12) as threads:
        for count, owner in enumerate("aaabbccdefg", 1):
            threads.submit(hold, owner)
            wait_until(lambda: len(shares._running) + len(shares._waiting) == count)  # noqa: B023
        with shares._changed:
            running = "".join(shares._running)
        done.set()
    assert running == "aabbcdef"


def test_a_child_with_a_large_document_is_retired(scripts: Scripts, monkeypatch: pytest.MonkeyPatch) -> None:
    """Its memory goes back to the machine."""
    monkeypatch.setattr(worker_module, "SCRIPT_IDLE_MS", 1)
    assert patched(scripts, "this.a = this.a.length", document={"a": "x" * limits.MIB}) == {"a": limits.MIB}
    wait_until(lambda: not scripts.workers._idle)


def test_limits_grow_with_the_document() -> None:
    """A patch takes 10 MB of small objects, which need more than a small call's memory."""
    document = {"lines": [{"a": number, "name": f"item {number}"} for number in range(280_000)]}
    with closing(Scripts()) as scripts:
        assert patched(scripts, "this.n = 1", document=document) == {**document, "n": 1}
