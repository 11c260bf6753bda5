"""Keeps batches from a database's writer for a while, as during a conversion of its consistency.

A `WriteFence` stands in for the writer in `WriteAdmission`. Its batches have passed all other checks, so they count as
being in the writer's queue, and keep their order.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from enum import IntEnum
from functools import partial
from typing import Any, Final, NamedTuple

from pynori_core.documents import Batch
from pynori_core.writer import Dispatcher, DocumentWriter

from pynori import limits
from pynori.errors import DatabaseClosed, Overloaded, PynoriError, Unavailable, with_our_errors

_HELD_MAX: Final = 65_536  # batches
_REASON: Final = "nothing was written, because the consistency of the database is being converted"


class Holding(IntEnum):
    """Which batches wait. The output of indexes never does, since it has its own route."""

    NOTHING = 0
    OWN_WRITES = 1  # but not what the cluster or another instance has accepted
    EVERYTHING = 2


class _Held(NamedTuple):
    submit: Callable[[], None]
    future: asyncio.Future[Any]
    timer: asyncio.TimerHandle


class WriteFence:
    """The batches that wait before one writer. Belongs to its event loop."""

    def __init__(self, writer: DocumentWriter) -> None:
        self._writer = writer
        self._held: deque[_Held] = deque()
        self._is_closed = False

    def submit(self, batch: Batch, future: asyncio.Future[Any], *arguments: Any) -> None:
        self._hold(partial(self._writer.submit, batch, future, *arguments), future)

    def submit_frame(self, batch: Batch, future: asyncio.Future[Any], dispatcher: Dispatcher) -> None:
        self._hold(partial(self._writer.submit_frame, batch, future, dispatcher), future)

    def _hold(self, submit: Callable[[], None], future: asyncio.Future[Any]) -> None:
        if self._is_closed:
            raise DatabaseClosed(_REASON)
        if len(self._held) >= _HELD_MAX:
            raise Overloaded(_REASON)
        wait_s = limits.CONVERSION_WRITE_WAIT_MS / 1_000
        timer = future.get_loop().call_later(wait_s, self._refuse_oldest, Unavailable)
        self._held.append(_Held(submit, future, timer))

    def _refuse_oldest(self, error_class: type[PynoriError]) -> None:
        held = self._held.popleft()
        if not held.future.done():
            held.future.set_exception(error_class(_REASON))

    def release(self) -> None:
        """Give the writer all batches that wait."""
        while self._held:
            held = self._held.popleft()
            held.timer.cancel()
            try:
                with_our_errors(held.submit)()
            except Exception as error:  # Without the fence, its caller would have got it.
                if not held.future.done():
                    held.future.set_exception(error)

    def close(self) -> None:
        """Refuse the batches that wait, and all that would have to."""
        self._is_closed = True
        while self._held:
            self._held[0].timer.cancel()
            self._refuse_oldest(DatabaseClosed)
