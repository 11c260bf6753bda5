"""The `filter` of a prepared query that calls declared functions or `regex()`.

`SplitFilter` divides the clause into native conditions and a script. A simple script runs as native steps
(simple_scripts.py). For any other, the engine writes the matching documents in batches, one on each line, and the
script is called for each line (pynori/js/many.py). That works only for *plain* calls, which return a value and neither
write nor throw. If the page needs any other call, the request goes to the general path, which repeats the call or
reports its error.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from pynori_core.plans import NotNative

from pynori.queries.match.native import require
from pynori.queries.prepared.parameters import ScriptArguments
from pynori.queries.prepared.simple_scripts import SimpleScript
from pynori.queries.results.filtering import GIVEN, SplitFilter
from pynori.queries.scripts import QueryScripts, query_program
from pynori.queries.values import Values

if TYPE_CHECKING:
    from collections.abc import Callable
    from datetime import datetime

    from pynori_core.documents import DocumentSnapshot
    from pynori_core.plans import DocumentFilter

    from pynori.documents.database import Database
    from pynori.queries.request import QueryRequest
    from pynori.rql.ast import Query


class ScriptedFilter:
    """A `filter` clause with a script. Any thread may call it. The constructor may raise `NotNative`."""

    def __init__(self, query: Query, request: QueryRequest, database: Database, now: datetime) -> None:
        """Prepare the filter of a shape. `request` is any request of that shape.

        The native conditions must not read the time, because `now` stays the same for all requests.
        """
        self._query = query
        self._database = database
        self._now = now
        self._split = SplitFilter(query, Values(request.parameters, now))
        assert self._split.script is not None
        self._program = query_program(query, self._split.script, (GIVEN,), database.id)
        self._arguments = ScriptArguments(self._program.sources)
        self._simple: SimpleScript | None = None
        try:
            self._simple = SimpleScript(query, self._split.script, GIVEN)
        except NotNative:
            require(not (query.loads or request.reads_series))  # only the general path gives those to a script

    @property
    def runs_in_batches(self) -> bool:
        """Whether the script needs the script engine."""
        return self._simple is None

    def __call__(self, parameters: dict[str, Any], body: bytes) -> DocumentFilter:
        """Return the filter for a request."""
        values = Values(parameters, self._now)
        conditions_in_script = [condition.bind(values) for condition in self._split.given]
        precondition = self._split.first.bind(values)
        if self._simple is not None:
            return precondition.with_script(self._simple.bind(parameters, body), conditions_in_script)
        return precondition.with_batches(
            partial(self._open_batches, self._arguments.encode(parameters, body)), conditions_in_script
        )

    def _open_batches(self, arguments: bytes, snapshot: DocumentSnapshot) -> Callable[[bytes], bytes]:
        """Return the function that runs the script over the lines of a batch."""
        database = self._database
        scripts = QueryScripts(self._query, {}, snapshot, database.scripts, {}, database.value_of, database.id)
        return scripts.plain_calls(self._program, arguments).run_joined
