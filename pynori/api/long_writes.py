"""Stops a call that writes many transactions, such as `put_many`, when its coroutine is cancelled.

Later writes then wait only for the transaction that is under way, and not for the program's iterator or function.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar

from pynori.errors import OperationCanceled

current_long_write: ContextVar[LongWrite | None] = ContextVar("long_write", default=None)


class LongWrite:
    """One such call. Any thread may stop it."""

    def __init__(self) -> None:
        self.describe_progress: Callable[[], str] | None = None  # for a note on the cancellation
        self._lock = threading.Lock()
        self._running_count = 0
        self._on_stopped: Callable[[], object] | None = None

    def stop(self, on_stopped: Callable[[], object]) -> None:
        """Refuse further transactions, and call a function as soon as none is running."""
        with self._lock:
            self._on_stopped = on_stopped
            if not self._running_count:
                on_stopped()

    @contextmanager
    def transaction(self) -> Iterator[None]:
        with self._lock:
            if self._on_stopped is not None:
                raise OperationCanceled("the call was cancelled")
            self._running_count += 1
        try:
            yield
        finally:
            self._end_transaction()

    def _end_transaction(self) -> None:
        with self._lock:
            self._running_count -= 1
            if self._on_stopped is not None and not self._running_count:
                self._on_stopped()


def next_transaction() -> AbstractContextManager[None]:
    """Return the context for one transaction of a long write. It raises OperationCanceled if that was stopped."""
    long_write = current_long_write.get()
    return nullcontext() if long_write is None else long_write.transaction()
