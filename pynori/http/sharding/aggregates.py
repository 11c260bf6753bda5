"""Serves the queries of a sharded database whose results are groups, facets or suggestions.

Such results are computed from the documents of all shards. The orchestrator sends the request to any one shard, and
adds the query key `merged`. That shard's ordinary handler then plans the query over all shards
(`server/sharding/merged_queries.py`), so every format and option of the response works as without sharding.
"""

from __future__ import annotations

from functools import partial

import msgspec

from pynori.cluster.model.records import find_name
from pynori.errors import ShardMoved
from pynori.http.core.response import Answer, settle
from pynori.http.handlers import compare_exchange
from pynori.http.handlers.queries import MERGED, body_for_url
from pynori.http.sharding.orchestrator import Orchestrator
from pynori.http.sharding.query_parts import catch_up_for
from pynori.letters import to_lower
from pynori.queries.dependencies import reads_cluster_state
from pynori.queries.plan.parsing import parsed
from pynori.queries.plan.planner import selects_by_terms
from pynori.queries.request import QueryRequest
from pynori.queries.values import Values
from pynori.rql.ast import Query, SourceKind
from pynori.rql.reports import is_report
from pynori.runtime.net.calls import Streamed
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server
from pynori.server.sharding import partial_results
from pynori.server.sharding.calls import Needs
from pynori.server.sharding.merged_queries import ERRORS_CALL


def handles(orchestrator: Orchestrator, query: QueryRequest) -> bool:
    """Return whether the results of a query are groups, facets or suggestions. Raises InvalidQuery.

    It is also true for an index that this node has yet to hear of, since that may have a reduce.
    """
    return _is_aggregate(orchestrator, parsed(query)) is not False


async def respond(orchestrator: Orchestrator, query: QueryRequest) -> Answer:
    """Respond to a request to /queries or /streams/queries whose query `handles` has accepted."""
    request, tree = orchestrator.request, parsed(query)
    if _is_aggregate(orchestrator, tree) is None:
        await request.server.databases.catch_up("")
        if _is_aggregate(orchestrator, tree) is False:
            raise ShardMoved(f"this node has just heard of the index '{tree.source.name}'")
    if len(orchestrator.map.all_shards()) == 1 and not reads_cluster_state(query.text):
        return await settle(orchestrator.forward(orchestrator.any_shard()))
    return await orchestrator.send(
        orchestrator.any_shard(),
        method="POST",  # also for a GET, whose query becomes the body
        query="&".join(filter(None, (request.query_text, f"{MERGED}=true"))),
        body=body_for_url(request) if request.method == "GET" else None,
        fields=request.fields,
    )


def _is_aggregate(orchestrator: Orchestrator, query: Query) -> bool | None:
    """Return whether a query computes groups, facets or suggestions, or None if this node does not know its index."""
    if query.group_by or is_report(query) or selects_by_terms(query):
        return True
    return query.source.kind is SourceKind.INDEX and is_map_reduce(orchestrator, query.source.name)


def is_map_reduce(orchestrator: Orchestrator, index_name: str) -> bool | None:
    """Return whether an index has a reduce, or None if this node knows no index of that name."""
    name = to_lower(index_name).removeprefix("replacementof/")
    for table in orchestrator.request.server.state.definitions.index_tables(orchestrator.map.record_name):
        if (known := find_name(table, name)) is not None:
            return bool(table[known].get("Reduce") or table[known].get("GroupByFields"))
    return None


def register(server: Server) -> None:
    """Add the calls that the merging shard makes on the others."""
    server.sharding.calls.register(partial_results.CALL, partial(_serve_partial_result, server), settles=True)
    server.sharding.calls.register(ERRORS_CALL, _note_merge_errors, Needs.CURRENT)


def _note_merge_errors(opened: OpenDatabase, index_name: str, messages: list[str]) -> None:
    opened.indexes.find(index_name).note_merge_errors(messages)


async def _serve_partial_result(server: Server, opened: OpenDatabase, json: bytes) -> Streamed:
    question = msgspec.json.decode(json, type=partial_results.Question)
    request = question.request
    await catch_up_for(server, request)
    find = compare_exchange.finder(server.state, opened.name)
    values = Values(request.parameters, question.now, find, request.written, request.exact_numbers)
    query_plan = await partial_results.plan_of(request, values)
    if query_plan.report is not None:
        from pynori.server.sharding import merged_reports  # slow to import

        return await merged_reports.serve(server, opened, question, values)
    return await partial_results.serve(server, opened, query_plan, question, values)
