"""Fibers share the greenlets, the epoll set and the timer of their loop, and nothing else."""

import asyncio
import contextvars
import gc
import socket
import weakref
from functools import partial

import pytest
import uvloop
from greenlet import getcurrent

from pynori.errors import OperationCanceled
from pynori.runtime.net.waiting_socket import WaitingSocket
from pynori.runtime.scheduling.fibers import Fiber

on_both_loops = pytest.mark.parametrize("run_loop", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])


def start(call) -> tuple[Fiber, asyncio.Future]:
    future = asyncio.Future()

    def run() -> None:
        try:
            future.set_result(call())
        except Exception as error:
            future.set_result(type(error))

    fiber = Fiber(asyncio.get_running_loop(), None, run)
    fiber.resume()
    return fiber, future


@pytest.fixture
def connect():
    sockets = []

    def make(timeout_s: float) -> tuple[WaitingSocket, socket.socket]:
        own, peer = socket.socketpair()
        sockets.extend([own, peer])
        own.settimeout(timeout_s)
        return WaitingSocket(own), peer

    yield make
    for connected in sockets:
        connected.close()


@on_both_loops
def test_each_wait_ends_by_its_own_timeout_data_or_interruption(run_loop, connect) -> None:
    async def main() -> None:
        pairs = [connect(timeout_s) for timeout_s in (3_600, 0.03, 0.01, 3_600)]
        for _ in range(2):
            fibers, futures = zip(*(start(partial(own.receive, 9)) for own, _ in pairs), strict=True)
            assert await asyncio.gather(*futures[1:3]) == [TimeoutError, TimeoutError]
            pairs[0][1].send(b"late")
            fibers[3].interrupt()
            assert (await futures[0], await futures[3]) == (b"late", OperationCanceled)

    run_loop(main())


@on_both_loops
def test_a_reused_greenlet_has_the_new_context_and_ends_with_its_loop(run_loop) -> None:
    variable = contextvars.ContextVar("variable")

    def note() -> tuple[int, weakref.ref]:
        return variable.set(-1).old_value, weakref.ref(getcurrent())

    async def main() -> weakref.ref:
        variable.set(1)
        _, reference = await start(note)[1]
        variable.set(2)
        assert await start(note)[1] == (2, reference)
        return reference

    reference = run_loop(main())
    gc.collect()
    assert reference() is None


def test_a_thread_times_out_on_a_peer_that_neither_reads_nor_writes(connect) -> None:
    own, _ = connect(0.01)
    with pytest.raises(TimeoutError):
        own.send_all(bytes(10_000_000))
    with pytest.raises(TimeoutError):
        own.receive(1)


def test_a_send_times_out_on_a_socket_that_returns_zero_when_it_is_full():
    class QuietSocket(socket.socket):
        def send(self, data):
            try:
                return super().send(data)
            except BlockingIOError:
                return 0

    own, other = socket.socketpair()
    with other, QuietSocket(fileno=own.detach()) as quiet:
        quiet.settimeout(0.05)
        with pytest.raises(TimeoutError):
            WaitingSocket(quiet).send_all(bytes(10_000_000))
