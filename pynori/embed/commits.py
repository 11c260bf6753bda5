"""Commits the transactions of an embedded database in their callers' threads (`queries/serializable.py`).

The steps are coroutines, because a server shares them. Here each one blocks instead of suspending, so they need no
loop.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, TypeVar

from pynori_core.documents import Batch

from pynori.documents.database import Database, barrier_batch
from pynori.documents.guards import Guards, PrecedenceRequest
from pynori.documents.precedence import Entry
from pynori.embed.steps import result_of
from pynori.queries.serializable import AddGuards, Committer

if TYPE_CHECKING:
    from pynori.embed.queries import EmbeddedQueries

T = TypeVar("T")


class EmbeddedCommitter(Committer):
    """Any thread may call it."""

    def __init__(self, database: Database, load_queries: Callable[[], EmbeddedQueries]) -> None:
        super().__init__(database)
        self._load_queries = load_queries

    def commit_now(self, guards: Guards, batch: Batch, execute: Callable[[Batch], T]) -> T:
        """As `commit`. `execute` writes the guarded copy of the batch."""

        async def write(add_guards: AddGuards) -> T:
            return execute(add_guards(batch))

        return result_of(self.commit(guards, batch, write))

    def give_precedence_now(self, request: PrecedenceRequest) -> str:
        return result_of(self.give_precedence(request))

    async def _wait(self, entry: Entry, wait_ms: int | None = None) -> None:
        self._queue.block(entry, wait_ms)

    async def _run_query(self, body: bytes) -> tuple[bytes, int]:
        return self._load_queries().answer_with_etag(body)

    async def _compute(self, size_bytes: int, call: Callable[[], T]) -> T:
        return call()

    async def _finish_writes(self) -> None:
        self._database.execute(barrier_batch())
