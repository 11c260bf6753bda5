"""Timeouts in a task that has been asked to cancel before, which Python 3.11.2 gets wrong."""

import asyncio
import contextlib
import socket

import pytest

from pynori.runtime.net.address import Address
from pynori.runtime.net.sockets import dial
from pynori.runtime.scheduling import timeouts

SOON = [lambda: timeouts.timeout(0), lambda: timeouts.timeout_at(0)]


@pytest.fixture(autouse=True, params=["as installed", "corrected"])
def correction(request, monkeypatch):
    """Run the correction on newer Pythons too."""
    if request.param == "corrected":
        monkeypatch.setattr(timeouts, "_NEEDS_CORRECTION", True)


async def survive_a_cancellation():
    asyncio.current_task().cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await asyncio.Event().wait()


@pytest.mark.parametrize("soon", SOON)
def test_an_earlier_cancellation_does_not_turn_a_timeout_into_another(soon):
    async def clean_up():
        await survive_a_cancellation()
        async with soon():
            await asyncio.Event().wait()

    with pytest.raises(TimeoutError):
        asyncio.run(clean_up())


@pytest.mark.parametrize("soon", SOON)
def test_a_cancellation_at_the_moment_of_the_timeout_is_kept(soon):
    async def clean_up():
        await survive_a_cancellation()
        async with soon():
            asyncio.get_running_loop().call_soon(asyncio.current_task().cancel)
            await asyncio.Event().wait()

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(clean_up())


def test_a_client_that_cleans_up_learns_that_its_server_is_silent():
    async def clean_up(port):
        await survive_a_cancellation()
        await dial(Address("https", "127.0.0.1", port), asyncio.Protocol, 10)

    with socket.create_server(("127.0.0.1", 0)) as silent, pytest.raises(ConnectionError):
        asyncio.run(clean_up(silent.getsockname()[1]))
