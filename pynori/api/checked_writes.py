"""Commits a write together with guards for the queries by which the client has checked it (`unique_readings.py`).

The database refuses the write if one of those queries would have another result by then. It is then checked again.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

import msgspec

from pynori import limits
from pynori.api.backend import Backend, Transaction
from pynori.api.options import Options
from pynori.api.precedence import Precedence
from pynori.api.query_guards import QueryGuards
from pynori.api.records import Written
from pynori.documents.guards import Guards
from pynori.errors import ConcurrencyError
from pynori.runtime.time.clock import SystemClock

Check = Callable[[Transaction, QueryGuards], None]
Write = Callable[[Transaction], Sequence[Written]]
_now_ms = SystemClock().monotonic_ms


def write_checked(
    backend: Backend, options: Options, transaction: Transaction, check: Check, write: Write, is_nested: bool
) -> Sequence[Written]:
    """Check and write a transaction. One that guards reads of its own is tried once, and its caller repeats it."""
    own_guards = transaction.guards or Guards()
    precedence = Precedence(backend, is_nested)

    for tries_left in reversed(range(limits.UPDATE_TRIES_MAX)):
        queries = QueryGuards(backend, options)
        began_ms = _now_ms()
        try:
            check(transaction, queries)
            if not (queries or precedence.id):
                return write(transaction)
            guards = msgspec.structs.replace(
                own_guards,
                queries=own_guards.queries + queries.for_commit().queries,
                precedence=precedence.id or own_guards.precedence,
            )
            results = write(Transaction(transaction.commands, transaction.checks, guards=guards))
            precedence.id = ""  # The commit has ended it.
            return results
        except ConcurrencyError as conflict:
            may_concern_caller = conflict.document_id or own_guards.queries or own_guards.ids
            if may_concern_caller or not queries or not tries_left:
                raise
        finally:
            precedence.end()
        precedence.note_duration(_now_ms() - began_ms)
        precedence.note_loss(queries.bodies, (), {})
        if precedence.is_due:
            precedence.take()
    raise AssertionError("the last try returns or raises")
