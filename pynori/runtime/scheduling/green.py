"""Makes Pynori's threads behave as threads when gevent has turned them into greenlets.

A *green thread* differs from a real one in two ways that matter here. It shares asyncio's running loop with the other
greenlets, and it survives a fork. A trace function, which greenlet calls at each switch, removes both differences.

**Invariant:** a green thread has its own running loop, and works only in the process that has started it.
"""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Callable
from functools import cache, partial
from typing import Any

from pynori.runtime.system.imports import loaded


def is_patched(module: str = "threading") -> bool:
    """Return whether gevent has patched a module of the standard library."""
    return module in (loaded("gevent.monkey", "saved") or ())


def as_thread(call: Callable[[], object]) -> Callable[[], object]:
    """Return the function by which another thread makes a call."""
    return partial(_GreenThread().run, call) if is_patched() else call


@cache
def thread_class() -> type[threading.Thread]:
    """Return the class of green threads. It is defined after the patch, which replaces its base."""

    class PromptThread(threading.Thread):
        """Its `start` does not wait. A timeout or a kill in that wait would leave it without an owner."""

        def start(self) -> None:
            self._starter = sys.modules["gevent"].spawn(super().start)

        def is_alive(self) -> bool:
            return not self._starter.dead or super().is_alive()

        def join(self, timeout: float | None = None) -> None:
            self._starter.join()
            super().join(timeout)

    return PromptThread


class _Forked(SystemExit):
    """Ends a green thread in the child of a fork. An event loop lets only SystemExit and KeyboardInterrupt pass."""


class _GreenThread:
    def __init__(self) -> None:
        self.process_id = os.getpid()
        self.is_ending = False
        # These are its own while it is suspended, and those of the other greenlets while it runs.
        self._hidden_loop: Any = None
        self._hidden_hooks: Any = (None, None)

    def run(self, call: Callable[[], object]) -> None:
        try:
            if self.process_id == os.getpid():
                self._run_traced(call)
        finally:
            # In a child it never returns, since `threading` has forgotten it. Its frames stay, as a real thread's do,
            # so the parent's tasks are not finalized here.
            while self.process_id != os.getpid():
                _inherited.add(sys.modules["gevent"].getcurrent())
                sys.modules["gevent"].get_hub().switch()

    def _run_traced(self, call: Callable[[], object]) -> None:
        from greenlet import getcurrent

        _install_tracer()
        _green_threads[getcurrent()] = self
        self.swap_loops()
        try:
            call()
        finally:
            self.swap_loops()
            del _green_threads[getcurrent()]
            _install_tracer()  # greenlet removes a trace function that has raised.

    def swap_loops(self) -> None:
        if (get_running_loop := loaded("asyncio", "_get_running_loop")) is None:
            return
        loop = get_running_loop()
        hooks = sys.get_asyncgen_hooks()
        sys.modules["asyncio"]._set_running_loop(self._hidden_loop)
        sys.set_asyncgen_hooks(*self._hidden_hooks)
        self._hidden_loop = loop
        self._hidden_hooks = hooks


_green_threads: dict[object, _GreenThread] = {}  # by their greenlets
_inherited: set[object] = set()  # the greenlets of the parent's green threads
_tracers: dict[int, _Tracer] = {}  # the newest of each real thread


class _Tracer:
    def __init__(self, previous: Callable[..., object] | None) -> None:
        self._previous = previous
        self.is_replaced = False  # The trace function of another library may still call it.

    def __call__(self, event: str, greenlets: tuple[object, object]) -> None:
        if self._previous is not None:
            self._previous(event, greenlets)
        if self.is_replaced:
            return
        origin, target = greenlets
        if (suspended := _green_threads.get(origin)) is not None:
            suspended.swap_loops()
        if (resumed := _green_threads.get(target)) is not None:
            resumed.swap_loops()
            if resumed.process_id != os.getpid() and not resumed.is_ending:
                resumed.is_ending = True
                raise _Forked


def _install_tracer() -> None:
    from greenlet import gettrace, settrace

    present = gettrace()
    if isinstance(present, _Tracer) and not present.is_replaced:
        return
    thread_id = sys.modules["gevent.monkey"].get_original("_thread", "get_ident")()
    if thread_id in _tracers:
        _tracers[thread_id].is_replaced = True
    _tracers[thread_id] = _Tracer(present)
    settrace(_tracers[thread_id])


class PatchableLock[AnyLock]:
    """Declares an attribute for a lock under which code waits, and which may be older than gevent's patch.

    gunicorn patches its workers after `--preload` has opened the database. A real lock would block all their greenlets,
    or admit all if it is reentrant. So the attribute gives one of gevent's from then on.
    """

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __set__(self, holder: object, lock: AnyLock) -> None:
        vars(holder)[self._name] = {is_patched(): lock}

    def __get__(self, holder: object, owner: type) -> AnyLock:
        locks: dict[bool, Any] = vars(holder)[self._name]
        lock: AnyLock = locks.get(is_patched()) or locks.setdefault(True, threading.RLock())
        return lock
