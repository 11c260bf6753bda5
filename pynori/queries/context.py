"""`QueryContext`: the state of one request that all stages of its pipeline share."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

import msgspec

from pynori.documents.script_extensions import ANSWERS, Answers
from pynori.queries.scripts import QueryScripts

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

    from pynori.documents.database import Database
    from pynori.indexes.moment import Moment
    from pynori.queries.facts import Facts
    from pynori.queries.match.view import IndexView
    from pynori.queries.plan.planner import Plan
    from pynori.queries.request import QueryRequest
    from pynori.queries.timings import Timings
    from pynori.queries.values import Values
    from pynori.runtime.scheduling.jobs import Job
    from pynori.runtime.time.clock import Clock


class QueryContext(msgspec.Struct):
    """One request with its open snapshots. Whoever has it must close it, and a second `close` does nothing."""

    plan: Plan
    options: QueryRequest  # as all requests of its shape have them; its parameters and its page are not this request's
    values: Values
    documents: DocumentSnapshot
    view: IndexView | None  # None if the query reads documents directly
    facts: Facts
    database: Database
    clock: Clock
    job: Job  # has the deadline and the memory account
    began_ms: float  # when the request arrived, before it waited for its index
    timings: Timings | None = None
    sorters: Mapping[str, str] = {}
    script_parameters: frozenset[str] | None = None  # the names that its scripts use; None: any
    answers: Answers = msgspec.field(default_factory=lambda: ANSWERS)  # serves reads of counters and other extensions
    on_close: Callable[[QueryContext], None] | None = None
    moment: Moment | None = None  # that `documents` and `view` are of
    owns_snapshots: bool = True  # False if they outlast the query
    # What the stages report.
    matched_ms: float = 0.0  # when matching finished, or 0 until then
    result_count: int | None = None  # of the response, if it is known before they are written
    python_stage_count: int = 0
    _scripts: QueryScripts | None = None

    @property
    def scripts(self) -> QueryScripts:
        """The scripts of the query, which are prepared at the first use."""
        if self._scripts is None:
            values = self.values
            parameters = {**values.parameters, **values.written}
            if self.script_parameters is not None:
                parameters = {name: parameters[name] for name in self.script_parameters if name in parameters}
            database = self.database
            query = self.plan.query
            self._scripts = QueryScripts(
                query, parameters, self.documents, database.scripts, self.sorters, database.value_of, database.id
            )
            self._scripts.answers = self.answers
        return self._scripts

    def find(self, pattern: str, texts: Sequence[str]) -> Sequence[bool]:
        """As `QueryScripts.find`."""
        return self.scripts.find(pattern, texts)

    def sort(self, name: str, values: list[Any]) -> list[int]:
        """As `QueryScripts.sort`."""
        return self.scripts.sort(name, values)

    def close(self) -> None:
        """Give back the snapshots."""
        if self.owns_snapshots:
            self.documents.close()
            if self.view is not None:
                self.view.snapshot.close()
        on_close = self.on_close
        self.on_close = None
        if on_close is not None:
            on_close(self)
