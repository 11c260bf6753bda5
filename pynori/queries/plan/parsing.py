"""Parses the text of a request, and checks that its route allows its clauses."""

from __future__ import annotations

from typing import Final

from pynori.errors import InvalidQuery
from pynori.queries.request import QueryRequest
from pynori.rql.ast import Path, Query
from pynori.rql.parser import parse

INCLUDED_APART: Final = ("counters", "timeseries", "revisions", "cmpxchg")  # includes that follow all results


def parsed(request: QueryRequest) -> Query:
    """Return the syntax tree of a query. Raise InvalidQuery if it is wrong, or has a clause that this route lacks."""
    query = parse(request.text)
    if query.update is not None and not request.patches:
        raise InvalidQuery(
            "update is allowed only in a patch by query, so nothing was changed. Use PATCH /databases/{db}/queries."
        )
    if request.streams and any(isinstance(item, Path) or item.name in INCLUDED_APART for item in query.includes):
        refusal = InvalidQuery(
            "Includes are not supported by this type of query: a stream has only results. "
            "Use load and select, or run the query without streaming."
        )
        refusal.wire_name = "System.NotSupportedException"  # as RavenDB has it; Pynori's clients go by the code
        raise refusal
    return query
