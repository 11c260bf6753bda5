"""The attempts of `Database.transaction`, for its blocking and its asyncio form."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from pynori import limits
from pynori.api.backend import Connected, pause_ms, running_transactions
from pynori.api.hooks import Hooks
from pynori.api.session import Session
from pynori.errors import ConcurrencyError, PynoriError


class Attempt:
    """One run of the function of a transaction."""

    def __init__(self, database: Connected, hooks: Hooks, number: int) -> None:
        self.session = Session(database, hooks.copy(), None, guards_reads=True)
        self.pause_ms = pause_ms(number)
        self._database = database
        self._is_last = number == limits.UPDATE_TRIES_MAX - 1

    @contextmanager
    def running(self) -> Iterator[None]:
        """Refuse writes that go past the session. Tasks that the function starts inherit this only until it ends."""
        databases = [self._database]
        token = running_transactions.set((*running_transactions.get(), databases))
        try:
            yield
        finally:
            databases.clear()
            running_transactions.reset(token)

    def commit(self) -> bool:
        """False: another write came between, and the function has to run again. Raises: ConcurrencyError at last."""
        token = running_transactions.set(())  # a transaction within another one is independent of it
        try:
            self.session.save()
        except ConcurrencyError:
            if self._is_last:
                raise
            return False
        finally:
            running_transactions.reset(token)
        return True

    def has_read_consistently(self, error: Exception) -> bool:
        """Whether the function's exception stands. Raises: ConcurrencyError at last."""
        try:
            self.session._check_reads()
        except ConcurrencyError as conflict:
            if self._is_last:
                raise conflict from error
            return False
        except PynoriError as failure:
            error.add_note(f"The reads of the transaction could not be checked for consistency: {failure}")
        return True


def attempts(database: Connected, hooks: Hooks) -> Iterator[Attempt]:
    return (Attempt(database, hooks, number) for number in range(limits.UPDATE_TRIES_MAX))
