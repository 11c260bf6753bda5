"""Keeps a write that its caller has abandoned from overtaking a later one. DESIGN.md states the invariant.

A *leftover* is what still runs of an abandoned write. Each backend has one `WriteOrder`, which holds its leftovers.
A public method that writes is decorated with `ordered`, and so waits for them before it reads or locks anything.
The two methods `put` call `admit` themselves: they nest no write, and the decorator would slow them by up to a fifth.
"""

from __future__ import annotations

import os
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from functools import wraps
from operator import attrgetter
from typing import Any, Final, TypeVar, cast

from pynori.errors import OperationCanceled, Overloaded
from pynori.runtime.scheduling.waits import run_blocking
from pynori.runtime.time.clock import SystemClock

F = TypeVar("F", bound=Callable[..., Any])
STILL_RUNS: Final = "nothing was written, because an earlier write that was cancelled or interrupted still runs"
has_precedence = ContextVar("has_precedence", default=False)  # within such an attempt of an asyncio transaction
# The orders that have admitted the writes which the caller is inside.
admitted_by: ContextVar[Sequence[WriteOrder]] = ContextVar("admitted_by", default=())
_now_ms = SystemClock().monotonic_ms


class Preparation:
    """The part of an asyncio call before its first write, in which it reads the caller's objects."""

    is_cancelled = False
    has_ended = False


current_preparation: ContextVar[Preparation | None] = ContextVar("preparation", default=None)


def stop_if_cancelled(*, begins_write: bool) -> None:
    """Raise OperationCanceled if the call was cancelled before its first write. Its caller may reuse the objects."""
    preparation = current_preparation.get()
    if preparation is None or preparation.has_ended:
        return
    if preparation.is_cancelled:
        raise OperationCanceled("the call was cancelled")
    preparation.has_ended = begins_write


class Leftover(ABC):
    """Work that goes on although no caller waits for it."""

    is_whole_call = False  # It may itself make nested writes, or wait for the lock of another call.

    @abstractmethod
    def wait_briefly(self) -> bool:
        """Block for a fraction of a second at most, and return whether the work has ended."""

    @property
    def is_suspended(self) -> bool:
        """Whether the program has stopped the event loop that it needs, so that a wait would be in vain."""
        return False


class Leftovers:
    """A set for any thread. `pending` is replaced and never changed, so reading it needs no lock."""

    def __init__(self) -> None:
        self.pending: dict[Leftover, int] = {}  # with the id of the process, since a fork does not inherit the work
        self._lock = threading.RLock()  # A signal handler may write.

    def add(self, leftover: Leftover) -> None:
        with self._lock:
            self.pending = {**self.pending, leftover: os.getpid()}

    def discard(self, leftover: Leftover) -> None:
        with self._lock:
            self.pending = {other: process_id for other, process_id in self.pending.items() if other is not leftover}

    def ahead(self) -> list[Leftover]:
        """Return what the caller has to wait for."""
        return [leftover for leftover, process_id in self.pending.items() if process_id == os.getpid()]


class WriteOrder(Leftovers):
    """The leftovers of the writes to one open database."""

    def __init__(self, timeout_ms: int) -> None:
        super().__init__()
        self.timeout_ms = timeout_ms

    def ahead(self) -> list[Leftover]:
        """Return what must end before the caller writes. That excludes calls which may be waiting for the caller."""
        is_nested = has_precedence.get() or self in admitted_by.get()
        return [leftover for leftover in super().ahead() if not (is_nested and leftover.is_whole_call)]

    def admit(self) -> None:
        """Block until the caller may write. Raises Overloaded."""
        if not self.wait_for(self.ahead()):
            raise Overloaded(STILL_RUNS)

    def wait_before_close(self) -> None:
        """Let interrupted writes end, since the program may open the database again. Asyncio awaits its own calls."""
        self.wait_for([leftover for leftover in self.ahead() if not leftover.is_whole_call])

    def wait_for(self, leftovers: Sequence[Leftover]) -> bool:
        """Block until some leftovers have ended. Return False after the timeout."""
        deadline_ms = _now_ms() + self.timeout_ms
        for leftover in leftovers:
            while not leftover.is_suspended:
                if run_blocking(leftover.wait_briefly):
                    self.discard(leftover)
                    break
                if _now_ms() >= deadline_ms:
                    return False
        return True


def ordered(database_path: str) -> Callable[[F], F]:
    """Return the decorator for the writes of a class, whose objects have their `Connected` at this attribute path."""
    order_of = attrgetter(f"{database_path}.backend.write_order")

    def decorate(method: F) -> F:
        @wraps(method)
        def write(*arguments: Any, **keywords: Any) -> Any:
            order = order_of(arguments[0])
            if order.pending:
                order.admit()
            outer = admitted_by.get()
            inner = [*outer, order]
            try:
                admitted_by.set(inner)
                return method(*arguments, **keywords)
            finally:
                del inner[:]  # A task that the call has started inherits the list, and may outlive the call.
                admitted_by.set(outer)

        return cast(F, write)

    return decorate
