"""When sockets go to threads and come back, and how many threads there are."""

import resource
import time

import pytest
import uvloop
from pynori_core.net import Load

from pynori.config import Settings
from pynori.http.connection import network
from pynori.http.connection.network import default_thread_count
from tests.net.peers import serve

WINDOW_US = 50_000


class Windows:
    """Shows a `Load` one window after another."""

    def __init__(self):
        self.load = Load()
        self.now_us = 0
        self.cpu_us = 0

    def add(self, busy_share, inputs_per_step):
        for _ in range(100):
            self.load.note_step(inputs_per_step)
        self.now_us += WINDOW_US
        self.cpu_us += busy_share * WINDOW_US
        self.load.end_window(self.now_us, self.cpu_us)
        return self.load.is_high


@pytest.mark.parametrize(
    ("busy_share", "inputs_per_step", "is_high"),
    [
        pytest.param(0.95, 8, True, id="many clients saturate the loop"),
        pytest.param(0.95, 1, False, id="one client keeps the loop busy"),
        pytest.param(0.4, 8, False, id="bursts leave the loop time"),
        pytest.param(1.0, 0, False, id="the loop is busy with other work"),
    ],
)
def test_threads_are_used_only_where_requests_wait_for_each_other(busy_share, inputs_per_step, is_high):
    assert Windows().add(busy_share, inputs_per_step) == is_high


def test_threads_stay_until_a_whole_second_was_quiet():
    windows = Windows()
    assert windows.add(1.0, 8)
    assert all(windows.add(0.5, 2) for _ in range(40))
    assert all(windows.add(1.5, 1) for _ in range(40))
    assert [windows.add(0.8, 1) for _ in range(21)] == [True] * 20 + [False]


@pytest.fixture
def under_load(monkeypatch):
    """Undo what `ci/transport` may have chosen."""
    monkeypatch.setitem(network.HAND_OVERS, "UnderLoad", network.HandOver.UNDER_LOAD)


def pretend_high_load(load):
    """Return the end of the pretended window. It is so late that the network ends none of its own."""
    later_us = time.monotonic() * 1e6 + 1e9
    load.end_window(later_us, 0)
    load.end_window(later_us + WINDOW_US, 2 * WINDOW_US)
    return later_us + WINDOW_US


async def send(client, server, request):
    client.write(request)
    await client.exchange_until(lambda: server.heard.endswith(request))


def test_a_socket_follows_the_load_with_its_next_read_or_write(under_load):
    async def main():
        async with serve({"network_threads": 2}) as served:
            client, server = await served.connect()
            high_us = pretend_high_load(served.network.load)
            await send(client, server, b"first")
            await send(client, server, b"second")
            assert (served.network.threads_in_use, served.network.move_count) == (2, 1)
            served.network.load.end_window(high_us + 2e6, 2 * WINDOW_US)
            server.transport.write(b"news")
            await client.exchange_until(lambda: client.heard and served.network.move_count == 2)
            assert served.network.threads_in_use == 0

    uvloop.run(main())


def test_the_loop_serves_alone_if_no_thread_can_be_set_up(under_load):
    async def main():
        async with serve({"network_threads": 2}) as served:
            client, server = await served.connect()
            pretend_high_load(served.network.load)
            limits = resource.getrlimit(resource.RLIMIT_NOFILE)
            resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
            try:
                await send(client, server, b"first")
                await send(client, server, b"second")
            finally:
                resource.setrlimit(resource.RLIMIT_NOFILE, limits)
            assert (served.network.threads_in_use, served.network.move_count) == (0, 0)

    uvloop.run(main())


@pytest.mark.parametrize(("processors", "thread_count"), [(1, 0), (2, 1), (3, 1), (4, 2), (6, 4), (32, 4)])
def test_the_number_of_threads_follows_the_processors(processors, thread_count):
    assert default_thread_count(processors) == thread_count


def test_the_setting_overrides_the_processors():
    assert network.count_threads(Settings(network_threads=9)) == 9
