"""Reads a streamed response to its end when its program is too slow for it.

A server ends a response that its client does not take, since that keeps a snapshot open. So a thread watches each long
response. Once the program takes less than a step in a period, the thread moves the rest into a spool, from which the
program then reads. The pace decides only where the bytes wait, and never which ones the program gets.

**Invariant:** only the holder of `_reading` uses the response.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Generator
from contextlib import suppress
from queue import SimpleQueue
from typing import Final

from pynori import limits
from pynori.api.spool import Place, Spool
from pynori.runtime.scheduling import threads
from pynori.runtime.scheduling.waits import run_blocking

PERIOD_MS: Final = 10_000  # well within the patience of a server (IDLE_TIMEOUT_MS), and of usual proxies


def read_ahead(pieces: Generator[bytes], check_open: Callable[[], None], spool: Spool) -> Generator[bytes]:
    """Return the same pieces, for a caller of any pace. `check_open` raises once they are of no more use."""
    watched = _Response(pieces, check_open, spool).pieces()
    next(watched)  # From here on, closing the generator closes the response.
    return watched


class _Response:
    def __init__(self, pieces: Generator[bytes], check_open: Callable[[], None], spool: Spool) -> None:
        self._pieces = pieces
        self._check_open = check_open
        self._spool = spool
        # The pieces that were read ahead, and the error that followed them. None says that `_reading` is free again.
        self._ahead: SimpleQueue[Place | Exception | None] = SimpleQueue()
        self._reading = threading.Lock()
        self._open = threading.Lock()  # is held until the end. Unlike an event, a finalizer can release it safely.
        self._taken_size_bytes = 0  # by the program

    def pieces(self) -> Generator[bytes]:
        """Yield an empty piece, and then those of the response."""
        self._open.acquire()
        try:
            if self._read_beginning():
                with suppress(RuntimeError):  # Without a thread, a scan that is cut off begins again.
                    threads.start("read-ahead", self._watch)
            yield b""
            while (piece := self._next_piece()) is not None:
                self._taken_size_bytes += len(piece)
                yield piece
        finally:
            self._open.release()
            self._close_if_unused()

    def _read_beginning(self) -> bool:
        """Read the first pieces, and return whether more may follow. A short response thus needs no thread."""
        size_bytes = 0
        try:
            for piece in self._pieces:
                self._ahead.put(piece)
                size_bytes += len(piece)
                if size_bytes >= limits.CHUNK_SIZE_BYTES:
                    return True
        except Exception as error:
            self._ahead.put(error)
        return False

    def _next_piece(self) -> bytes | None:
        while True:
            if self._reading.acquire(blocking=False):
                try:
                    if self._ahead.empty():
                        return next(self._pieces, None)
                finally:
                    self._reading.release()
            entry = run_blocking(self._ahead.get) if self._ahead.empty() else self._ahead.get()
            if isinstance(entry, Exception):
                raise entry
            if entry is not None:
                return self._spool.read(entry)

    def _close_if_unused(self) -> None:
        if self._reading.acquire(blocking=False):
            self._pieces.close()

    def _watch(self) -> None:
        earlier_size_bytes = 0
        while not self._open.acquire(timeout=PERIOD_MS / 1_000):
            is_slow = self._taken_size_bytes - earlier_size_bytes < limits.STEP_SIZE_BYTES
            earlier_size_bytes = self._taken_size_bytes
            if is_slow and self._reading.acquire(blocking=False):
                self._read_rest()
                return

    def _read_rest(self) -> None:
        """Move the response into the spool while that has room, and then release `_reading`."""
        try:
            for piece in self._pieces:
                self._check_open()
                place = self._spool.add(piece)
                self._ahead.put(place)
                if isinstance(place, bytes) or not self._open.locked():
                    break
        except Exception as error:
            self._pieces.close()
            self._ahead.put(error)
        finally:
            self._reading.release()
            self._ahead.put(None)
        if not self._open.locked():
            self._close_if_unused()
