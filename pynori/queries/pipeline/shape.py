"""`Shape`: what is planned once for all requests that differ only in their values and their page.

A shape knows nothing of an index. Its `Pipeline` adds that, and is made again when another index serves the shape.
"""

from __future__ import annotations

from dataclasses import fields, replace
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

import msgspec
from pynori_core.plans import CacheEntry

from pynori.limits import QUERY_SHORT_MS
from pynori.queries.dependencies import is_volatile, reads_cluster_state, script_facts, time_read_by
from pynori.queries.match.computed import ComputedParameters
from pynori.queries.plan.parsing import parsed
from pynori.queries.plan.planner import Access, plan, selects_by_terms
from pynori.queries.request import PAGE_SIZE_MAX, QueryRequest, written_digits
from pynori.queries.results.projection import projected_parameters
from pynori.rql.ast import Call, Parameter, Query, has_series_queries, included, is_call, walk
from pynori.runtime.system.resources import processors

if TYPE_CHECKING:
    from pynori_core import plans

    from pynori.queries.values import Values

SLOW_MS: Final = 0.4  # a shape with more CPU time on average runs in threads, on all cores

_OF_EACH_REQUEST: Final = ("text", "parameters", "start", "page_size", "written", "trace_id")
_OPTIONS: Final = tuple(field.name for field in fields(QueryRequest) if field.name not in _OF_EACH_REQUEST)
# The URL has the first of these options, and clients cache by URL. The others do not change a response.
_IN_NO_ETAG: Final = (
    "time_series_names",
    "native_stages",
    "creates_index",
    "scans_first",
    "widens_index",
    "has_stable_pages",
    "requires_all",
)

options_of = attrgetter(*_OPTIONS)
etag_options_of = attrgetter(*(name for name in _OPTIONS if name not in _IN_NO_ETAG))


def slow_ms() -> float:
    """Return the mean CPU time above which a shape runs in threads."""
    return SLOW_MS if processors() > 1 else QUERY_SHORT_MS


class Shape(CacheEntry):
    """A parsed and planned query, with the measurements of its runs. Any thread may use it."""

    def __init__(self, request: QueryRequest, values: Values) -> None:
        """Plan the shape of a request. Raises InvalidQuery."""
        super().__init__(slow_ms())
        self.options = replace(request, parameters={}, start=0, page_size=PAGE_SIZE_MAX, written={}, trace_id="")
        self.plan = msgspec.structs.replace(plan(parsed(request), request, values), ids=())
        query = self.plan.query
        self.pipeline: Any = None  # the last `Pipeline`, which `Pipelines` keeps here
        self.computed = ComputedParameters(query)
        self.has_index = self.plan.access in (Access.INDEX, Access.AUTO_INDEX)
        self.selects_by_terms = selects_by_terms(query)
        self.is_distinct = query.select is not None and query.select.distinct
        self.is_timed = bool(included(query, "timings"))
        self.has_series_queries = has_series_queries(query)
        self.has_scripts = bool(query.declarations) or (query.select is not None and query.select.script is not None)
        self.script_parameters = _shown_parameters(query)
        # What the response depends on besides the documents and the index.
        self.is_volatile = is_volatile(query)
        self.reads_time = bool(time_read_by(query, values.now))
        self.reads_cluster_state = reads_cluster_state(request.text)
        self.reads_series = request.reads_series
        self.uses_sorters = any(is_call(order.expression, "custom") for order in query.order_by)
        self.reads_outside = self.reads_time or self.reads_cluster_state or self.reads_series or self.uses_sorters
        conditions = walk(query.where) if query.where is not None and "embedding.text" in query.called_names else ()
        self.calls_model = any(is_call(node, "embedding.text") for node in conditions)  # which may take any time
        if request.exact_numbers or self.script_parameters != frozenset():
            self.written_digits = self._written_digits

    def request_of(self, call: plans.Call, trace_id: str) -> QueryRequest:
        """Return a request of this shape as it was sent."""
        parameters = msgspec.json.decode(call.parameters_json)
        return replace(
            self.options,
            text=call.text,
            parameters=parameters,
            start=call.start,
            page_size=call.page_size,
            trace_id=trace_id,
        )

    def _written_digits(self, parameters: dict[str, Any], body: bytes) -> dict[str, msgspec.Raw]:
        is_exact = self.options.exact_numbers
        return written_digits(None if is_exact else self.script_parameters, parameters, body, is_exact)


def _shown_parameters(query: Query) -> frozenset[str] | None:
    """Return the names of the parameters that a result or a script may get, or None if a script reads them all."""
    if script_facts(query).reads_all_parameters:
        return None
    nodes = [] if query.filter is None else list(walk(query.filter))
    has_script = any(isinstance(node, Call) for node in nodes) and (query.declarations or "regex" in query.called_names)
    in_filter = {node.name for node in nodes if isinstance(node, Parameter)} if has_script else set()
    return frozenset(projected_parameters(query) | in_filter)
