"""When sockets go to threads and come back, and how many threads there are."""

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


def test_a_socket_follows_the_load_with_its_next_read_or_write():
    async def main():
        async with serve({"network_threads": 2}) as served:
            client, server = await served.connect()

            async def ask(request):
                client.write(request)
                await client.exchange_until(lambda: server.heard.endswith(request))

            later_us = time.monotonic() * 1e6 + 1e9  # The network's own windows end before this, and are passed over.
            load = served.network.load
            load.end_window(later_us, 0)
            moves_before = served.network.move_count
            load.end_window(later_us + WINDOW_US, 2 * WINDOW_US)
            await ask(b"first")
            await ask(b"second")
            assert (served.network.threads_in_use, served.network.move_count - moves_before) == (2, 1)
            load.end_window(later_us + 2e6, 2 * WINDOW_US)
            server.transport.write(b"news")
            await client.exchange_until(lambda: client.heard and served.network.move_count - moves_before == 2)
            assert (served.network.threads_in_use, served.network.move_count - moves_before) == (0, 2)

    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(network.HAND_OVERS, "UnderLoad", network.HandOver.UNDER_LOAD)
        uvloop.run(main())


@pytest.mark.parametrize(("processors", "thread_count"), [(1, 0), (2, 1), (3, 1), (4, 2), (6, 4), (32, 4)])
def test_the_number_of_threads_follows_the_processors(processors, thread_count):
    assert default_thread_count(processors) == thread_count


def test_the_setting_overrides_the_processors():
    assert network.count_threads(Settings(network_threads=9)) == 9
