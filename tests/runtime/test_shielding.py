"""Work that several callers share outlasts the cancellation of one."""

import asyncio

import pytest

from pynori.runtime.scheduling.shielding import shield


async def leave_early(work):
    shield(work).cancel()
    await asyncio.sleep(0)


def test_the_other_caller_gets_the_result():
    async def share():
        work = asyncio.Future()
        waiting = shield(work)
        await leave_early(work)
        work.set_result(5)
        return await waiting

    assert asyncio.run(share()) == 5


@pytest.mark.parametrize("is_handled", [True, False])
def test_an_error_is_logged_only_if_nobody_handles_it(is_handled, caplog):
    async def share():
        work = asyncio.Future()
        await leave_early(work)
        work.set_exception(ConnectionError("the node is down"))
        if is_handled:
            with pytest.raises(ConnectionError):
                await shield(work)
        await asyncio.sleep(0)

    asyncio.run(share())
    assert ("the node is down" in caplog.text) != is_handled


def test_cancelled_work_cancels_its_caller():
    async def wait():
        work = asyncio.Future()
        asyncio.get_running_loop().call_soon(work.cancel)
        await shield(work)

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(wait())
