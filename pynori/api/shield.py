"""Runs a write that can be neither voided nor traced afterwards, such as a delete by query, out of reach of Ctrl-C.

Only the main thread gets the exceptions of signal handlers. It hands such a write to another thread, and waits. If that
wait is interrupted, the thread becomes a leftover (`write_order.py`), just as that of a cancelled asyncio call does.
The two threads share only flags and `SimpleQueue`s, which an interrupt cannot leave locked.
"""

from __future__ import annotations

import contextvars
import queue  # gevent replaces its classes, possibly after this import.
import threading
from collections.abc import Callable, Iterator
from functools import partial, wraps
from operator import attrgetter
from typing import Any, Final, TypeVar, cast

from pynori.api.write_order import Leftover, WriteOrder, ordered
from pynori.errors import OperationCanceled, PynoriError
from pynori.runtime.scheduling import green, threads
from pynori.runtime.scheduling.waits import running

T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Any])
_POLL_MS: Final = 2


class Shield(Leftover):
    """One such write."""

    def __init__(self, order: WriteOrder) -> None:
        self._order = order
        self._is_running = False
        self._is_abandoned = False
        # Each is a request for a piece, or None when the write has ended.
        self._requests: queue.SimpleQueue[Iterator[bytes] | None] = queue.SimpleQueue()
        self._pieces: queue.SimpleQueue[bytes | Exception | None] = queue.SimpleQueue()  # None: the source has ended

    def run(self, write: Callable[[], T]) -> T:
        """Return the result of the write, or raise its error."""
        main_thread = threading.main_thread()
        is_exiting = not main_thread.is_alive()  # No thread can be started then.
        # gevent's timeouts and kills interrupt any greenlet.
        is_interruptible = threading.current_thread() is main_thread or green.is_patched()
        if not is_interruptible or running.fiber is not None or is_exiting:
            return write()
        results: list[T] = []
        errors: list[BaseException] = []

        def run_write() -> None:
            self._is_running = True  # It comes first, so a write that later ones do not wait for never begins.
            try:
                if not self._is_abandoned:
                    results.append(write())
            except BaseException as error:
                errors.append(error)
            self._is_running = False
            self._requests.put(None)

        try:
            threads.start("write", partial(contextvars.copy_context().run, run_write))
            self._serve_until_end()
        except BaseException:
            self._is_abandoned = True
            self._pieces.put(OperationCanceled("the call was interrupted"))
            self._order.add(self)
            raise
        if errors:
            raise errors.pop()
        return results[0]

    def _serve_until_end(self) -> None:
        while (source := self._requests.get()) is not None:
            try:
                self._pieces.put(next(source, None))
            except PynoriError as error:
                self._pieces.put(error)

    def read_in_caller(self, source: Iterator[bytes]) -> Iterator[bytes]:
        """Yield the pieces of a file of the program, which only the caller's thread reads. An interrupt aborts that."""
        if not self._is_running:
            yield from source
            return
        while True:
            self._requests.put(source)
            piece = self._pieces.get()
            if piece is None:
                return
            if isinstance(piece, Exception):
                raise piece
            yield piece

    def wait_briefly(self) -> bool:
        if self._is_running:
            threads.sleep(_POLL_MS)
        return not self._is_running


def shielded(database_path: str) -> Callable[[F], F]:
    """As `ordered`, and run the whole method behind a `Shield`. It must not call another ordered method."""
    database_of = attrgetter(database_path)

    def decorate(method: F) -> F:
        @ordered(database_path)
        @wraps(method)
        def write(*arguments: Any, **keywords: Any) -> Any:
            shield = Shield(database_of(arguments[0]).backend.write_order)
            return shield.run(partial(method, *arguments, **keywords))

        return cast(F, write)

    return decorate
