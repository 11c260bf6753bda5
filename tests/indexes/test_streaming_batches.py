"""During a stream of writes, the batches of indexes leave a processor to the threads that serve."""

import asyncio
import threading
from unittest.mock import Mock

import pytest

from pynori import limits
from pynori.indexes import worker
from pynori.indexes.batch import BatchOutcome
from pynori.indexes.progress import IndexProgress


@pytest.mark.parametrize(("processor_count", "intervals"), [(1, 2), (2, 2), (3, 1), (16, 1)])
def test_a_batch_waits_for_another_for_a_bounded_time(
    monkeypatch: pytest.MonkeyPatch, processor_count: int, intervals: int
) -> None:
    monkeypatch.setattr(worker, "processors", lambda: processor_count)
    may_end = threading.Event()

    def other_batch() -> BatchOutcome:
        may_end.wait(60)
        return BatchOutcome(IndexProgress(), [], 0)

    def intervals_until_due(threads: worker.IndexThreads) -> int:
        clock = Mock()
        waiting = worker.IndexWorker(Mock(feeder=None), Mock(), threads, clock, Mock(), Mock())
        waiting._last_commit_ms = 0
        for count in range(10):
            clock.monotonic_ms.return_value = count * limits.INDEX_BATCH_INTERVAL_LOW_MS
            if waiting._is_due():
                return count
        raise AssertionError("the batch is never due")

    async def main() -> None:
        threads = worker.IndexThreads()
        running = asyncio.create_task(threads.run(other_batch, "Normal"))
        await asyncio.sleep(0)
        assert intervals_until_due(threads) == intervals
        may_end.set()
        await running
        assert intervals_until_due(threads) == 1
        threads.close()

    asyncio.run(main())
