"""The attempts of `Database.transaction`, for both its blocking and its asyncio form.

A transaction is optimistic. Each `Attempt` runs the user's function with a new session that records the version of
each document and the result of each query, and then commits with a check of both. After a conflict, the caller goes on
to the next attempt. After several, it first asks for precedence (`precedence.py`).

While the function runs, the context variable `running_transactions` marks its thread or task. Reads that bypass the
session are then recorded too, and writes that bypass it are refused. The function can still write through a nested
transaction or a second `pynori.open`. If it overwrites what it has read in that way, it causes its *own conflict*,
which no retry will resolve.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import TypeVar

from pynori import limits
from pynori.api.backend import pause_ms
from pynori.api.connected import Connected, Running, running_transactions
from pynori.api.hooks import Hooks
from pynori.api.names import collection_of_id, folded, is_possible_id
from pynori.api.precedence import Precedence
from pynori.api.query_guards import ALL_DOCUMENTS, QueryGuards
from pynori.api.session import Session
from pynori.errors import (
    ConcurrencyError,
    Conflict,
    DocumentDoesNotExist,
    DocumentDoesNotFit,
    DuplicateValue,
    Forbidden,
    InvalidArgument,
    PynoriError,
    SchemaViolation,
)
from pynori.runtime.time.clock import SystemClock

T = TypeVar("T")
# A transaction gives up after this many own conflicts, because each attempt repeats the write that causes them.
OWN_CONFLICTS_MAX = 10
OWN_WRITES_EXAMINED_MAX = 16  # each may take a request
# After any other error, such as a timeout, a commit may be stored.
_REFUSALS = (Conflict, DocumentDoesNotExist, DocumentDoesNotFit, Forbidden, InvalidArgument, SchemaViolation)
_now_ms = SystemClock().monotonic_ms


def _call_within[T](transactions: tuple[Running, ...], function: Callable[[], T]) -> T:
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

    def __init__(
        self, database: Connected, hooks: Hooks, number: int, own_conflicts: int, precedence: Precedence
    ) -> None:
        queries = QueryGuards(database.backend, database.options)
        self.session = Session(database, hooks.copy(), None, queries, precedence)
        self.precedence = precedence
        self._database = database
        self._number = number
        self._may_be_stored = False  # Its save has begun, and has not been refused.
        self._earlier_own_conflicts = own_conflicts
        self._running = Running(database, self.session._first_read, queries, precedence)

    @property
    def pause_ms(self) -> float:
        """The time to wait before the next attempt."""
        return 0 if self.precedence.is_due else pause_ms(self._number)

    @property
    def own_conflicts(self) -> int:
        """The number of attempts so far, including this one, that have overwritten a document which they had read."""
        return self._earlier_own_conflicts + bool(self._running.overwritten_id)

    def _gives_up(self, conflict: ConcurrencyError) -> bool:
        """Return whether a conflict is final. If own conflicts are the reason, add a note that says so to it."""
        if not conflict.document_id and not self._running.overwritten_id:
            self._running.overwritten_id = self._find_own_write_in_queries()
        if self.own_conflicts >= OWN_CONFLICTS_MAX:
            conflict.add_note(
                f"The function has read document '{self._running.overwritten_id}' and then written it past its "
                f"session, in {OWN_CONFLICTS_MAX} attempts. Those writes are stored. Write through the session."
            )
            return True
        return self._number == limits.UPDATE_TRIES_MAX - 1

    def _find_own_write_in_queries(self) -> str:
        """Return an id that the function has written past its session into a collection that it has queried, or ""."""
        texts = folded(" ".join(self._running.queries.bodies))
        for id in filter(is_possible_id, self._running.independent_ids[:OWN_WRITES_EXAMINED_MAX]):
            head = self._database.backend.head(id)
            collection = collection_of_id(id) if head is None else head.collection
            if ALL_DOCUMENTS in texts or re.search(rf"from\W+{re.escape(folded(collection or ''))}\b", texts):
                return id
        return ""

    def run(self, function: Callable[[Session], T]) -> T:
        """Call the function with the session. Meanwhile all reads are recorded, and writes that bypass it are
        refused.
        """
        began_ms = _now_ms()
        try:
            return _call_within((*running_transactions.get(), self._running), partial(function, self.session))
        finally:
            self._running.database = None
            self.precedence.note_duration(_now_ms() - began_ms)

    async def run_async(self, function: Callable[[], Awaitable[T]]) -> T:
        """As `run`. Tasks that the function starts belong to the transaction only until the function ends."""
        began_ms = _now_ms()
        token = running_transactions.set((*running_transactions.get(), self._running))
        try:
            return await function()
        finally:
            self._running.database = None
            running_transactions.reset(token)
            self.precedence.note_duration(_now_ms() - began_ms)

    def commit(self) -> bool:
        """Save the session. Return False after a conflict, so that the function has to run again.

        If this was the last attempt, raise the ConcurrencyError instead.
        """
        if running_transactions.get() and ((changes := self.session.changes()) or self._running.queries):
            self._database.note_independent_write(changes)  # A commit with queries may wait like a write.
        self.session._make_room_for_writes()
        try:
            self._save()
        except ConcurrencyError as conflict:
            if self._gives_up(conflict):
                raise
            return False
        except (DuplicateValue, DocumentDoesNotExist, DocumentDoesNotFit) as error:
            if self.has_read_consistently(error):  # A function that sees the present documents may avoid the error.
                raise
            return False
        return True

    def _save(self) -> None:
        self._may_be_stored = True
        try:
            _call_within((), self.session.save)  # a transaction within another one is independent of it
        except _REFUSALS:
            self._may_be_stored = False
            raise

    def end(self) -> None:
        """Make the session warn of further writes. If nothing is stored, undo its changes to the caller's objects."""
        self.session._has_ended = True
        if not self._may_be_stored:
            self.session._undo_log.undo()

    def has_read_consistently(self, error: Exception) -> bool:
        """After the function has raised `error`, return whether all that it read is still unchanged.

        If so, the caller raises the error. If not, the error may be due to inconsistent reads, and the function has to
        run again. On the last attempt, ConcurrencyError is raised instead.
        """
        try:
            self.session._make_room_for_writes()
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
    precedence = Precedence(database.backend, bool(running_transactions.get()))
    for number in range(limits.UPDATE_TRIES_MAX):
        attempt = Attempt(database, hooks, number, own_conflicts, precedence)
        yield attempt
        own_conflicts = attempt.own_conflicts
