"""Decides whether, and how, the indexes of an instance write their output documents.

They write through a *route*. An eventually consistent database has one for as long as it is open. In a strong database
only one member has one at a time (`strong/output_route.py`). A closed route drops its batches and never opens again, so
an index compares all its results with the documents before it uses another one (`indexes/output_repair.py`).
"""

from __future__ import annotations

import threading
from collections.abc import Callable

from pynori_core.documents import Batch


class OutputRoute:
    """Writes to this instance alone. Any thread may use it."""

    def __init__(self, execute: Callable[[Batch], object]) -> None:
        self.is_closed = False
        self._execute = execute
        self._changed = threading.Condition()
        self._running_count = 0

    def take_over(self) -> None:
        """Block until this instance has all that earlier routes have written, and they can write no more."""

    def write(self, batch: Batch) -> None:
        """Commit a batch, unless the route is closed. Blocks."""
        with self._changed:
            if self.is_closed:
                return
            self._running_count += 1
        try:
            self._execute(batch)
        finally:
            with self._changed:
                self._running_count -= 1
                self._changed.notify_all()

    def close(self) -> None:
        with self._changed:
            self.is_closed = True

    def wait_for_writes(self) -> None:
        with self._changed:
            self._changed.wait_for(lambda: not self._running_count)


class OutputRoutes:
    """The routes of one instance. Only its event loop changes them."""

    def __init__(self, execute: Callable[[Batch], object]) -> None:
        self.first = OutputRoute(execute)
        self.latest = self.first
        self.on_open: Callable[[], None] | None = None

    def open(self, route: OutputRoute) -> None:
        self.latest.close()
        self.latest = route
        if self.on_open is not None:
            self.on_open()
