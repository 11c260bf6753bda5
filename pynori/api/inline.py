"""Lets a short read of an embedded database run *inline*, which means on the event loop of its caller.

The backend charges the work of such a read to a `Budget`. When that is spent, or before anything that may wait, it
raises `NeedsThread`, and the asyncio API begins the read again in a thread. The engine limits the time of each query.
"""

from __future__ import annotations

import threading
from collections.abc import Callable

from pynori import limits


class NeedsThread(BaseException):
    """An inline read would take long. Like a cancellation, this passes the handlers of errors."""


class Budget:
    """What one inline read has used."""

    request_count = 0
    document_count = 0
    size_bytes = 0

    def charge_request(self) -> None:
        self.request_count += 1
        if self.request_count > limits.INLINE_REQUESTS_MAX:
            raise NeedsThread

    def charge_documents(self, count: int, size_bytes: int) -> None:
        self.document_count += count
        self.size_bytes += size_bytes
        if self.document_count > limits.INLINE_DOCUMENTS_MAX or self.size_bytes > limits.INLINE_SIZE_BYTES_MAX:
            raise NeedsThread


class _InlineRead(threading.local):
    """It is no context variable, because callbacks that a read gives to the database's loop would inherit that."""

    budget: Budget | None = None  # None outside an inline read


inline_read = _InlineRead()


def run_inline[T](read: Callable[[], T]) -> T:
    """Return the result of a read that can be repeated. Raises NeedsThread."""
    try:
        inline_read.budget = Budget()
        return read()
    finally:
        inline_read.budget = None


def require_thread() -> None:
    """Raise NeedsThread within an inline read."""
    if inline_read.budget is not None:
        raise NeedsThread
