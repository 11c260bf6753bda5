"""One database's calls take only its share of the threads."""

import asyncio
import threading
from contextvars import copy_context

import pytest

from pynori.runtime.scheduling.fair_pool import FairPool, work_for

WAIT_S = 10


def test_a_busy_database_keeps_no_other_waiting() -> None:
    """Its further calls wait, in their order, and a failing one frees its place."""
    gate, begun = threading.Event(), []

    def blocked(number: int) -> int:
        begun.append(number)
        assert gate.wait(WAIT_S)
        return 10 // (number - 2)

    async def ask(name: str, call, *arguments):
        work_for(name)
        return await asyncio.to_thread(call, *arguments)

    async def main() -> None:
        asyncio.get_running_loop().set_default_executor(FairPool(share=1, threads_max=2))
        noisy = [asyncio.create_task(ask(name, blocked, number)) for number, name in enumerate("aAaAa")]
        await asyncio.sleep(0)
        assert await asyncio.wait_for(ask("b", len, "quiet"), WAIT_S) == 5
        assert begun in ([], [0])
        noisy[3].cancel()
        await asyncio.wait([noisy[3]])
        gate.set()
        assert [await noisy[number] for number in (0, 1, 4)] == [-5, -10, 5]
        with pytest.raises(ZeroDivisionError):
            await noisy[2]
        assert begun == [0, 1, 2, 4]

    asyncio.run(main())


def test_calls_that_wait_end_before_the_pool() -> None:
    pool, gate = FairPool(share=1), threading.Event()
    futures = [copy_context().run(pool.submit, gate.wait, WAIT_S) for _ in range(3)]
    pool.shutdown(wait=False)
    gate.set()
    assert [future.result(WAIT_S) for future in futures] == [True] * 3
