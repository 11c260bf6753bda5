"""Waiting for several calls at once."""

import asyncio

import pytest

from pynori.sharding.shards import together


def test_the_streams_of_cancelled_calls_can_be_closed_after_a_failure():
    async def endless():
        try:
            await asyncio.Event().wait()
            yield
        finally:
            await asyncio.sleep(0)

    async def fail():
        await asyncio.sleep(0)
        raise ValueError("the first failure")

    async def main():
        stream = endless()
        with pytest.raises(ValueError, match="the first failure"):
            await together([anext(stream), fail()])
        assert not stream.ag_running
        await stream.aclose()

    asyncio.run(main())


def test_a_failure_does_not_hide_a_cancellation():
    async def fail_when_cancelled():
        try:
            await asyncio.Event().wait()
        finally:
            raise ValueError("a failure")

    async def main():
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.001):
                await together([fail_when_cancelled(), asyncio.Event().wait()])

    asyncio.run(main())


def test_no_calls_do_not_hide_a_cancellation():
    async def main():
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                assert await together([]) == []
                await asyncio.Event().wait()

    asyncio.run(main())
