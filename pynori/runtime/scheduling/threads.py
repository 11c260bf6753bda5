"""Threads, and a pool of them, for a library inside another program: they never keep it from ending.

The standard pool refuses calls once the main thread has ended, while other threads and `atexit` functions still run,
and it hangs in the child of a fork.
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


def start(name: str, call: Callable[..., object], *arguments: Any) -> threading.Thread:
    """Raises: RuntimeError, when the process gets no further thread."""
    thread = threading.Thread(target=call, args=arguments, name=f"pynori-{name}", daemon=True)
    thread.start()
    return thread


def run_aside(call: Callable[..., object], *arguments: Any) -> None:
    """Run the call of a finalizer. The garbage collector may have interrupted a thread for which the call waits."""
    try:
        thread = start("finalizer", call, *arguments)
    except RuntimeError:
        call(*arguments)
    else:
        thread.join(limits.FINALIZER_WAIT_MS / 1_000)


def sleep(ms: float) -> None:
    threading.Event().wait(ms / 1_000)


def stand_back(nice: int) -> None:
    """Lower the priority of the calling thread for good, and so of those that it starts, where the platform can."""
    with contextlib.suppress(AttributeError, OSError):
        serving = os.getpriority(os.PRIO_PROCESS, os.getpid())
        os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), serving + nice)


T = TypeVar("T")
P = ParamSpec("P")


class Pool(ThreadPoolExecutor):
    """A call that the standard pool would refuse gets a thread of its own, or else runs at once."""

    def __init__(self, threads_max: int, name: str) -> None:
        super().__init__(threads_max, name)
        self._process_id = os.getpid()

    def submit(self, call: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs) -> Future[T]:
        future: Future[T] = Future()
        # A pool that gets no thread raises, and has queued the call all the same: who comes first takes it.
        run = partial(run_once, future, [partial(call, *arguments, **keywords)])
        if os.getpid() == self._process_id:
            with contextlib.suppress(RuntimeError):
                super().submit(run)
                return future
        try:
            start("call", run)
        except RuntimeError:
            run()
        return future


def run_once(future: Future[T], calls: list[Callable[[], T]]) -> None:
    """Take the call out of the list, if nobody has yet, and give its outcome to the future."""
    try:
        call = calls.pop()
    except IndexError:
        return
    if future.set_running_or_notify_cancel():
        try:
            future.set_result(call())
        except BaseException as error:
            future.set_exception(error)
