"""Treats the function of a migration like that of a transaction, when it calls the database instead of its step.

Its reads are recorded for the commit, and its writes are refused, since they would be repeated with each attempt.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Sequence
from typing import NoReturn

from pynori.api.connected import Connected, Running, running_transactions
from pynori.api.document import decoder
from pynori.api.precedence import Precedence
from pynori.api.query_guards import QueryGuards
from pynori.api.values import decode_with_texts
from pynori.documents.guards import QueryGuard
from pynori.errors import InvalidArgument


class _NoticedQueries(QueryGuards):
    """Notices every query and scan."""

    has_queried = False

    def add(self, guards: Iterable[QueryGuard]) -> None:
        added = list(guards)
        self.has_queried |= bool(added)
        super().add(added)


class Supervision(Running):
    """The calls on the database during one attempt at a step."""

    write_refusal = (
        "a write in the function of a migration must go through its step. Give the function a second parameter, and "
        "use its put(), delete() and move()."
    )
    queries: _NoticedQueries

    def __init__(self, database: Connected) -> None:
        queries = _NoticedQueries(database.backend, database.options)
        super().__init__(database, {}, queries, Precedence(database.backend, is_nested=True))

    def note_independent_write(self, ids: Sequence[str]) -> NoReturn:
        raise InvalidArgument(self.write_refusal)

    def run(self, work: Callable[[], None]) -> None:
        surrounding = running_transactions.get()
        surrounding_decoder = decoder.get()
        try:
            decoder.set(decode_with_texts)
            running_transactions.set((*surrounding, self))
            work()
        finally:
            self.database = None
            decoder.set(surrounding_decoder)
            running_transactions.set(surrounding)

    def may_have_missed(self, changed_keys: Container[str]) -> bool:
        """Return whether a read could have had another result if these changes had been committed."""
        return self.queries.has_queried or any(key in changed_keys for key in self.reads)
