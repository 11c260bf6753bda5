"""Full collections wait for the end of a large request, and not for ever."""

import asyncio
import gc
import weakref

import pytest

from pynori import limits
from pynori.runtime.scheduling.garbage import QUIET_REST_TIMES, FullCollections
from pynori.runtime.time.clock import ManualClock

pytestmark = pytest.mark.skipif(not gc.get_threshold()[2], reason="this Python collects in increments")


@pytest.fixture(autouse=True)
def threshold_of_python():
    """The suite runs with a higher one."""
    before = gc.get_threshold()
    gc.set_threshold(700)
    yield
    gc.set_threshold(*before)


class Knot:
    def __init__(self) -> None:
        self.itself = self


@pytest.mark.parametrize("request_ends", [True, False])
def test_old_garbage_goes_after_a_large_request(request_ends: bool) -> None:
    """Or when the wait is over. Python's own rule holds again after the server."""

    async def main() -> None:
        knot, clock = Knot(), ManualClock()
        gc.collect()
        collections = FullCollections(clock)
        running = asyncio.create_task(collections.run())
        await asyncio.sleep(0)
        garbage, knot = weakref.ref(knot), None
        request = [[] for _ in range(400_000)]
        collections.look()
        assert garbage() is not None
        if request_ends:
            request.clear()
        else:
            clock.advance(limits.GARBAGE_WAIT_MS)
        collections.look()
        assert garbage() is None
        running.cancel()

    before = gc.get_threshold()
    asyncio.run(main())
    assert gc.get_threshold() == before


def test_young_garbage_waits_for_the_next_poll() -> None:
    """It outlasts more new objects than Python's own threshold, but not the poll after them."""

    async def main() -> None:
        usual_threshold = gc.get_threshold()[0]
        collections = FullCollections(ManualClock())
        running = asyncio.create_task(collections.run())
        await asyncio.sleep(0)
        gc.collect()
        garbage = weakref.ref(Knot())
        requests = [[] for _ in range(2 * usual_threshold)]
        assert garbage() is not None
        collections.collect_young()
        assert garbage() is None
        requests.clear()
        running.cancel()

    asyncio.run(main())


def test_a_process_that_has_hardly_grown_collects_rarely(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = ManualClock()
    took_ms = 200
    collected_at_ms = []

    def collect() -> None:
        collected_at_ms.append(clock.monotonic_ms())
        clock.advance(took_ms)

    monkeypatch.setattr(gc, "collect", collect)
    monkeypatch.setattr(gc, "get_count", lambda: (0, 0, 1_000))
    monkeypatch.setattr("sys.getallocatedblocks", lambda: 1_000_000)
    collections = FullCollections(clock)
    collections.look()
    clock.advance(limits.GARBAGE_WAIT_MS)
    collections.look()
    assert len(collected_at_ms) == 1
    monkeypatch.setattr("sys.getallocatedblocks", lambda: 1_030_000)
    collections.look()
    assert len(collected_at_ms) == 2
    clock.advance(took_ms * QUIET_REST_TIMES)
    collections.look()
    assert len(collected_at_ms) == 3
