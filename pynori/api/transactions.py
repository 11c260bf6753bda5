"""The attempts of `Database.transaction`, for both its blocking and its asyncio form.

A transaction is optimistic. Each `Attempt` runs the user's function with a new session that records the version of
everything that the function reads, and then commits with a check of those versions. After a conflict, the caller goes
on to the next attempt.

While the function runs, the context variable `running_transactions` marks its thread or task. Reads that bypass the
session are then recorded too, and writes that bypass it are refused. The function can still write through a nested
transaction or a second `pynori.open`. If it overwrites what it has read in that way, it causes its *own conflict*,
which no retry will resolve.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import TypeVar

from pynori import limits
from pynori.api.backend import Connected, Running, pause_ms, running_transactions
from pynori.api.hooks import Hooks
from pynori.api.session import Session
from pynori.errors import ConcurrencyError, PynoriError

T = TypeVar("T")
# A transaction gives up after this many own conflicts, because each attempt repeats the write that causes them.
OWN_CONFLICTS_MAX = 10


def _call_within(transactions: tuple[Running, ...], function: Callable[[], T]) -> T:
    """Call a function with `running_transactions` set to `transactions`.

    This is not a context manager, because a KeyboardInterrupt could skip its exit and leave the thread marked.
    """
    surrounding = running_transactions.get()
    try:
        running_transactions.set(transactions)
        return function()
    finally:
        running_transactions.set(surrounding)


class Attempt:
    """One run of the function of a transaction."""

    def __init__(self, database: Connected, hooks: Hooks, number: int, own_conflicts: int) -> None:
        self.session = Session(database, hooks.copy(), None, guards_reads=True)
        self.pause_ms = pause_ms(number)
        self._database = database
        self._number = number
        self._earlier_own_conflicts = own_conflicts
        self._running = Running(database, self.session._first_read)

    @property
    def own_conflicts(self) -> int:
        """The number of attempts so far, including this one, that have overwritten a document which they had read."""
        return self._earlier_own_conflicts + bool(self._running.overwritten_id)

    def _gives_up(self, conflict: ConcurrencyError) -> bool:
        """Return whether a conflict is final. If own conflicts are the reason, add a note that says so to it."""
        if self.own_conflicts >= OWN_CONFLICTS_MAX:
            conflict.add_note(
                f"The function has read document '{self._running.overwritten_id}' and then written it past its "
                f"session, in {OWN_CONFLICTS_MAX} attempts. Those writes are stored. Write through the session."
            )
            return True
        return self._number == limits.UPDATE_TRIES_MAX - 1

    def run(self, function: Callable[[Session], T]) -> T:
        """Call the function with the session. Meanwhile all reads are recorded, and writes that bypass it are
        refused.
        """
        try:
            return _call_within((*running_transactions.get(), self._running), partial(function, self.session))
        finally:
            self._running.database = None

    async def run_async(self, function: Callable[[], Awaitable[T]]) -> T:
        """As `run`. Tasks that the function starts belong to the transaction only until the function ends."""
        token = running_transactions.set((*running_transactions.get(), self._running))
        try:
            return await function()
        finally:
            self._running.database = None
            running_transactions.reset(token)

    def commit(self) -> bool:
        """Save the session. Return False after a conflict, so that the function has to run again.

        If this was the last attempt, raise the ConcurrencyError instead.
        """
        if running_transactions.get():
            self._database.note_independent_write(self.session.changes())
        self.session._make_room_for_writes(self._running.outside_ids)
        try:
            _call_within((), self.session.save)  # a transaction within another one is independent of it
        except ConcurrencyError as conflict:
            if self._gives_up(conflict):
                raise
            return False
        return True

    def has_read_consistently(self, error: Exception) -> bool:
        """After the function has raised `error`, return whether all that it read is still unchanged.

        If so, the caller raises the error. If not, the error may be due to inconsistent reads, and the function has to
        run again. On the last attempt, ConcurrencyError is raised instead.
        """
        try:
            self.session._check_reads()
        except ConcurrencyError as conflict:
            if self._gives_up(conflict):
                raise conflict from error
            return False
        except PynoriError as failure:
            error.add_note(f"The reads of the transaction could not be checked for consistency: {failure}")
        return True


def attempts(database: Connected, hooks: Hooks) -> Iterator[Attempt]:
    """Yield a new attempt for each try of a transaction. The caller stops when one has committed."""
    own_conflicts = 0
    for number in range(limits.UPDATE_TRIES_MAX):
        attempt = Attempt(database, hooks, number, own_conflicts)
        yield attempt
        own_conflicts = attempt.own_conflicts
