"""Records the queries of one attempt of a transaction, for its commit to confirm (`queries/serializable.py`)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Final

import msgspec

from pynori.api import queries
from pynori.api.backend import Backend, Query, Question
from pynori.api.names import quoted
from pynori.api.options import Options
from pynori.api.records import Response
from pynori.api.results import Answer, Results, read_answer
from pynori.documents.guards import (
    ANY_CHANGE,
    SCRIPT_FAILS,
    Guards,
    QueryGuard,
    result_digest,
    versions_digest,
)
from pynori.documents.wire import STAMP_FIELD
from pynori.errors import JavaScriptError, OperationFailed
from pynori.runtime.threadsafe.locking import Locked

ALL_DOCUMENTS: Final = "@all_docs"


def guard_of(query: Query, response: Response, stamp: str) -> QueryGuard:
    """Return the guard of a query's whole result."""
    answer = read_answer(response)
    return QueryGuard(query.body.decode(), stamp, result_digest(answer), answer.total_results)


class QueryGuards(Locked):
    """The queries of one attempt. Tasks of its function may use it from several threads."""

    def __init__(self, backend: Backend, options: Options) -> None:
        super().__init__()
        self._backend = backend
        # A stale result is true of no moment, so the queries of a transaction always wait for their indexes.
        self.options = msgspec.structs.replace(options, allow_stale=False) if options.allow_stale else options
        self._guards: dict[tuple[str, str, int | None], QueryGuard] = {}  # by query and result
        self._with_used_total: set[str] = set()
        self._is_relied_on = False  # Some read has left out the versions of its documents.
        self._versions: dict[str, str] = {}  # those for which the commit's batch has no room

    def __bool__(self) -> bool:
        with self._lock:
            return bool(self._guards or self._versions) or self._is_relied_on

    @property
    def bodies(self) -> set[str]:
        with self._lock:
            return {guard.query for guard in self._guards.values()}

    @property
    def ids(self) -> list[str]:
        with self._lock:
            return list(self._versions)

    def replace_versions(self) -> None:
        """Note that a count or a sum relies on these guards, and does not guard the version of each document."""
        with self._lock:
            self._is_relied_on = True

    # ---- reads

    def ask(self, questions: Sequence[Question]) -> Sequence[Response]:
        """Return the responses to some questions, and guard the queries among them."""
        try:
            stamped = self._backend.ask_all_stamped(questions)
        except JavaScriptError:  # A document may be the cause. After the error of several, a session asks singly.
            if len(questions) == 1 and isinstance(questions[0], Query):
                self.add([QueryGuard(questions[0].body.decode(), "", SCRIPT_FAILS)])
            raise
        for question, (response, stamp) in zip(questions, stamped, strict=True):
            if isinstance(question, Query):
                self.add([guard_of(question, response, stamp)])
        return [response for response, _ in stamped]

    def add(self, guards: Iterable[QueryGuard]) -> None:
        with self._lock:
            for guard in guards:
                self._guards[guard.query, guard.digest, guard.total] = guard

    def use_total(self, query: Query, answer: Answer) -> int:
        """Return the number of all matches of a query, and guard it. Otherwise only the query's page is guarded."""
        with self._lock:
            self._with_used_total.add(query.body.decode())
        return answer.total_results

    def guard_total_at_use(self, query: Query, answer: Answer, results: Results[Any]) -> None:
        results.count_later(partial(self.use_total, query, answer))

    def guard_scan(self, collection: str | None) -> None:
        """Let the commit fail after any later change of a collection or, for None, of the database."""
        query = self._count_query(collection or ALL_DOCUMENTS)
        _, stamp = self._backend.ask_stamped(query, True)
        if not stamp:
            raise OperationFailed(f"a scan in a transaction needs the header {STAMP_FIELD}, which a proxy drops")
        self.add([QueryGuard(query.body.decode(), stamp, ANY_CHANGE)])

    def _count_query(self, collection: str) -> Query:
        return queries.unchecked_request(f"from {quoted(collection)}", {}, self.options, 0, 0)

    # ---- the commit

    def take_over(self, versions: Mapping[str, str]) -> None:
        """Guard the change vectors of some documents by one digest, instead of a command for each."""
        with self._lock:
            self._versions.update(versions)

    def for_commit(self) -> Guards:
        """Return the guards of the commit."""
        with self._lock:
            guards = [
                guard if guard.query in self._with_used_total else msgspec.structs.replace(guard, total=None)
                for guard in self._guards.values()
            ]
            if not self._versions:
                return Guards(guards)
            return Guards(guards, list(self._versions), versions_digest(self._versions.values()))
