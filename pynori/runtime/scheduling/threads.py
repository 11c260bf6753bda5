"""Threads and a thread pool that suit a library inside another program. `start` creates daemon threads.

The standard pool refuses calls once the main thread has ended, although other threads and `atexit` functions still run,
and it hangs in the child of a fork. `Pool` works in both situations.
"""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import Any, ParamSpec, TypeVar

from pynori import limits
from pynori.runtime.scheduling import green
from pynori.runtime.scheduling.waits import run_blocking
from pynori.runtime.system.host import lower_thread_priority


def start(name: str, call: Callable[..., object], *arguments: Any) -> threading.Thread:
    """Start a daemon thread that runs `call`. Raises RuntimeError if the process cannot create another thread."""
    thread_class = green.thread_class() if green.is_patched() else threading.Thread
    thread = thread_class(target=green.as_thread(partial(call, *arguments)), name=f"pynori-{name}", daemon=True)
    thread.start()
    return thread


def run_aside(call: Callable[..., object], *arguments: Any) -> None:
    """Run a finalizer's call in a new thread, and wait for it for at most FINALIZER_WAIT_MS.

    The garbage collector may have interrupted the very thread for which the call waits, so a direct call could
    deadlock.
    """
    try:
        thread = start("finalizer", call, *arguments)
    except RuntimeError:
        call(*arguments)
    else:
        thread.join(limits.FINALIZER_WAIT_MS / 1_000)


def sleep(ms: float) -> None:
    run_blocking(threading.Event().wait, ms / 1_000)


def stand_back(nice: int) -> None:
    """Permanently lower the priority of the calling thread, and of those that it starts, if the platform allows it."""
    with contextlib.suppress(AttributeError, OSError):
        lower_thread_priority(nice)


T = TypeVar("T")
P = ParamSpec("P")


class Pool(ThreadPoolExecutor):
    """A pool that never refuses a call. If it must, it starts a separate thread, or runs the call in the caller's."""

    def __init__(self, threads_max: int, name: str) -> None:
        super().__init__(threads_max, name)
        self._process_id = os.getpid()

    def submit(self, call: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs) -> Future[T]:
        future: Future[T] = Future()
        # A pool that cannot start a thread raises, but has queued the call all the same. `run_once` keeps the call from
        # running twice.
        run = partial(run_once, future, [partial(call, *arguments, **keywords)])
        if os.getpid() == self._process_id:
            with contextlib.suppress(RuntimeError):
                super().submit(green.as_thread(run))
                return future
        try:
            start("call", run)
        except RuntimeError:
            run()
        return future


def submit_alone[T](call: Callable[[], T]) -> Future[T]:
    """Run a call in a thread of its own. Raises RuntimeError if none can be started."""
    future: Future[T] = Future()
    start("call", partial(run_once, future, [call]))
    return future


def run_once[T](future: Future[T], calls: list[Callable[[], T]]) -> None:
    """Run the single call in `calls` and set the future's outcome, unless another thread has already taken the call."""
    try:
        call = calls.pop()
    except IndexError:
        return
    if future.set_running_or_notify_cancel():
        try:
            future.set_result(call())
        except BaseException as error:
            future.set_exception(error)
