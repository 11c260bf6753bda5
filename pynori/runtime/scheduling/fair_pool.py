"""The thread pool of a server's event loop, in which each database can occupy only its share of the threads.

A task calls `work_for` to name its *owner*, the database for which it works, and the tasks that it starts inherit that.
Calls beyond an owner's share wait in that owner's own queue, so they keep no other owner waiting.
"""

from __future__ import annotations

import threading
from collections import Counter, defaultdict, deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import ContextVar
from functools import partial
from typing import ParamSpec, TypeVar

from pynori.letters import to_lower
from pynori.limits import POOL_THREADS, POOL_THREADS_MAX
from pynori.runtime.scheduling.threads import run_once

T = TypeVar("T")
P = ParamSpec("P")

_owner: ContextVar[str] = ContextVar("owner", default="")  # "": the server itself


def work_for(database_name: str) -> None:
    """Count the threads that the current task asks for as this database's."""
    _owner.set(to_lower(database_name))


class FairPool(ThreadPoolExecutor):
    """A pool that runs at most `share` calls of one owner at a time."""

    def __init__(self, share: int = POOL_THREADS, threads_max: int = POOL_THREADS_MAX) -> None:
        super().__init__(threads_max, "pynori-pool")
        self._share = share
        self._lock = threading.Lock()  # guards `_counts` and `_waiting`
        self._counts = Counter[str]()  # of the calls that run or wait
        self._waiting: defaultdict[str, deque[Callable[[], None]]] = defaultdict(deque)

    def submit(self, call: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs) -> Future[T]:
        future: Future[T] = Future()
        owner = _owner.get()
        run = partial(run_once, future, [partial(call, *arguments, **keywords)])
        with self._lock:
            if self._counts[owner] < self._share:
                super().submit(self._work, owner, run)
            else:
                self._waiting[owner].append(run)
            self._counts[owner] += 1
        return future

    def _work(self, owner: str, run: Callable[[], None] | None) -> None:
        """Run a call, and then put the owner's next waiting call at the end of the pool's queue.

        A pool that is shutting down refuses that with RuntimeError. The call then runs in this thread.
        """
        while run is not None:
            run()
            run = self._next(owner)
            try:
                if run is not None:
                    super().submit(self._work, owner, run)
                return
            except RuntimeError:
                continue

    def _next(self, owner: str) -> Callable[[], None] | None:
        """Count one call of an owner as finished, and return the owner's next waiting call, if any."""
        with self._lock:
            self._counts[owner] -= 1
            if not self._counts[owner]:
                del self._counts[owner]
                self._waiting.pop(owner, None)
            waiting = self._waiting.get(owner)
            return waiting.popleft() if waiting else None
