"""The members of a prepared query's response that Python adds after the engine has written the results.

They are the included counters, time series, revisions and compare-exchange values, and the timings. They need only the
ids of the results. Python reads a result's document only if an include has a path into it.
"""

from __future__ import annotations

from functools import partial
from itertools import repeat
from typing import TYPE_CHECKING, Any, Final

import msgspec

from pynori.limits import QUERY_ROWS_BATCH
from pynori.queries.json_text import encode
from pynori.queries.match.native import require
from pynori.queries.match.rows import Row
from pynori.queries.prepared.deadline import run_within_deadline
from pynori.queries.results.execution import NOTHING_INCLUDED
from pynori.queries.results.includes import EXTENSION_INCLUDES, IncludeClause, Includes
from pynori.queries.timings import Timings
from pynori.rql.ast import Call, Path, Query, included

if TYPE_CHECKING:
    from collections.abc import Iterator

    from pynori_core.documents import DocumentSnapshot

    from pynori.queries.values import Values
    from pynori.runtime.time.clock import Clock

# The functions of `include` that this module serves. Those of the second set are served only without `select`.
NEED_ONLY_IDS: Final = frozenset(EXTENSION_INCLUDES)
NEED_WHOLE_DOCUMENTS: Final = frozenset(("cmpxchg", "timings"))  # these look into a projection, or measure it

_decode_ids = msgspec.json.Decoder(list[str]).decode


class _RowsOnDemand(msgspec.Struct):
    """The rows of some documents, which are made when the first include goes through them."""

    documents: DocumentSnapshot
    ids: list[str]
    rows: list[Row] | None = None

    def __iter__(self) -> Iterator[Row]:
        if self.rows is None:
            self.rows = list(map(Row, repeat(self.documents), self.ids))
        return iter(self.rows)


class FurtherMembers:
    """Makes these members for one shape. Any thread may call it.

    The constructor and a call raise one of `DECLINED` if the query or the request needs the general path.
    """

    def __init__(self, query: Query, clock: Clock) -> None:
        include_functions = {item.name for item in query.includes if isinstance(item, Call)}
        if query.select is None:
            require(include_functions <= NEED_ONLY_IDS | NEED_WHOLE_DOCUMENTS)
        else:
            require(include_functions <= NEED_ONLY_IDS and query.select.script is None)
        self._clause = IncludeClause(query)
        self._clock = clock
        self._is_timed = "timings" in include_functions
        self._reads_series = "timeseries" in include_functions
        self._may_read_documents = bool(include_functions & {"cmpxchg", "revisions"}) or _names_owner_of_counters(query)
        self.needs_ids = include_functions != {"timings"}

    def __call__(
        self, ids_json: bytes, documents: DocumentSnapshot, values: Values, matched_ms: float, retrieved_ms: float
    ) -> bytes:
        """Return the JSON of the members, each after a comma.

        `ids_json` is the array of the results' ids. The durations are those that the engine has measured for its own
        steps.
        """
        timings = Timings(self._clock) if self._is_timed else None
        members: dict[str, Any] = {}
        if self.needs_ids:
            ids = _decode_ids(ids_json)
            # A deadline is checked only within a time series and between documents, so nothing else needs one.
            if self._reads_series or (self._may_read_documents and len(ids) > 1):
                members = run_within_deadline(partial(self._read_includes, ids, documents, values))
            else:
                members = self._read_includes(ids, documents, values)
        if timings is not None:
            timings.add_earlier("Match", matched_ms)
            timings.add_earlier("Retrieve", retrieved_ms)
            timings.add_earlier("Project", 0)
            members["Timings"] = timings.as_json()
        return b"," + encode(members)[1:-1]

    def _read_includes(self, ids: list[str], documents: DocumentSnapshot, values: Values) -> dict[str, Any]:
        require(len(ids) <= QUERY_ROWS_BATCH)
        includes = Includes(self._clause, values, NOTHING_INCLUDED, are_whole=True)
        includes.add_for_members(ids, _RowsOnDemand(documents, ids))
        return includes.members(documents)


def _names_owner_of_counters(query: Query) -> bool:
    """Return whether `include counters()` has a path, which may lead through the documents of the results."""
    arguments = [argument for call in included(query, "counters") for argument in call.arguments]
    return any(isinstance(argument, Path) and not argument.quoted for argument in arguments)
