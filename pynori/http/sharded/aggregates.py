"""Queries of a sharded database whose results are computed from many documents: groups, facets and suggestions."""

from __future__ import annotations

from pynori.errors import NotSupportedInSharding
from pynori.http.core.response import Answer
from pynori.http.sharded.orchestrator import Orchestrator
from pynori.queries.plan.planner import selects_by_terms
from pynori.queries.request import QueryRequest
from pynori.queries.service import parsed


def handles(orchestrator: Orchestrator, query: QueryRequest) -> bool:
    """Return whether the results of a query are groups, facets or suggestions. Raises InvalidQuery."""
    tree = parsed(query)
    return bool(tree.group_by) or selects_by_terms(tree)


async def respond(orchestrator: Orchestrator, query: QueryRequest) -> Answer:
    """Respond to a query that `handles` has accepted. For /streams/queries, `query.streams` is set."""
    raise NotSupportedInSharding("a sharded database does not support groups, facets and suggestions")
