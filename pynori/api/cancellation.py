"""Lets one thread cancel a read that another thread is running, as when the coroutine that awaits it is cancelled.

The read runs inside `Cancellation.run`, which stores the cancellation in a context variable. Wherever the read blocks,
it uses `on_cancel` to register a function that ends that wait, for example by shutting down a socket.
`Cancellation.cancel` calls that function, and the read then raises OperationCanceled.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from contextvars import ContextVar
from typing import TypeVar

from pynori.errors import OperationCanceled

T = TypeVar("T")
CANCELLED = "the query was cancelled"
_current: ContextVar[Cancellation | None] = ContextVar("cancellation", default=None)
_NOTHING = nullcontext()
current_cancellation = _current.get  # for a path that is too frequent for `on_cancel`


class Cancellation:
    """The cancellation state of one call. Any thread may cancel it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._is_cancelled = False
        self._stop: Callable[[], object] | None = None

    def run(self, call: Callable[[], T]) -> T:
        token = _current.set(self)
        try:
            return call()
        finally:
            _current.reset(token)

    def cancel(self) -> None:
        with self._lock, suppress(OSError):
            self._is_cancelled = True
            if self._stop is not None:
                self._stop()

    @contextmanager
    def stopping(self, stop: Callable[[], object]) -> Iterator[None]:
        self._stop = stop
        try:
            if self._is_cancelled:
                raise OperationCanceled(CANCELLED)
            yield
        finally:
            with self._lock:
                self._stop = None
            if self._is_cancelled:
                raise OperationCanceled(CANCELLED)


def on_cancel(stop: Callable[[], object]) -> AbstractContextManager[None]:
    """Return a context manager for a blocking wait, during which a cancellation calls `stop` from another thread.

    It raises OperationCanceled if the call is cancelled. Outside a cancellable call, it does nothing.
    """
    current = _current.get()
    return _NOTHING if current is None else current.stopping(stop)
