"""A call that runs on an event loop while a thread of the program waits for it.

The waiting thread may get a KeyboardInterrupt at any time. `threading.Event` and `concurrent.futures.Future` take their
locks in Python code, where an interrupt can leave one held, and the loop would wait for it forever. `SimpleQueue` is
written in C, and safe from that.
"""

from __future__ import annotations

import asyncio
import queue  # gevent replaces its classes, possibly after this import.


class LoopCall[T]:
    """The outcome of one task on an event loop. One thread waits for it, and any thread may wake that thread."""

    def __init__(self) -> None:
        self._ended_task: asyncio.Task[T] | None = None
        self._wake_ups: queue.SimpleQueue[None] = queue.SimpleQueue()

    def end(self, task: asyncio.Task[T]) -> None:
        """Take the outcome of the finished task."""
        self._ended_task = task
        self.wake()

    def wake(self) -> None:
        self._wake_ups.put(None)

    def wait(self) -> None:
        """Block until the call has ended, or until `wake`."""
        if self._ended_task is None:
            self._wake_ups.get()

    def result(self) -> T:
        """Return the result of the call, which must have ended. Raises its exception, or asyncio.CancelledError."""
        assert self._ended_task is not None, "the call has not ended"
        return self._ended_task.result()

    @property
    def has_succeeded(self) -> bool:
        task = self._ended_task
        return task is not None and not task.cancelled() and task.exception() is None
