"""Results that Python computes for a prepared query: facets and suggestions.

The engine finds the matches and then calls one of these objects. Each gives the same JSON as the general path, or
declines by raising `NotNative`.
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final, NoReturn

from pynori_core.plans import NotNative

from pynori.errors import FieldNotIndexed
from pynori.limits import LOOP_ITEMS_MAX
from pynori.queries.json_text import encode
from pynori.queries.match.native import Compiler, require
from pynori.queries.prepared.deadline import run_within_deadline
from pynori.queries.results import suggestions
from pynori.queries.results.facets import Facet, FacetOptions, Facets, facets_of
from pynori.queries.values import Values
from pynori.rql.ast import Call, Expression, Parameter, Query, walk

if TYPE_CHECKING:
    from collections.abc import Callable

    from pynori_core.index import IndexSnapshot, Matches
    from pynori_core.plans import PlainFacet, Plan

    from pynori.queries.match.names import IndexNames

UNUSED_TIME: Final = datetime.min.replace(tzinfo=UTC)  # given as the present time to queries that never read it
VOLATILE_FUNCTIONS: Final = ("now", "today", "cmpxchg")
AGGREGATE_KINDS: Final = ("Sum", "Average", "Min", "Max")  # the engine knows each by its position


class FacetResults:
    """Computes the facets that a query selects. Any thread may call it.

    A plain facet has all terms of a field, in their order. If all facets are plain, the engine computes them by itself.
    """

    def __init__(self, query: Query, compiler_for: Callable[[IndexSnapshot], Compiler]) -> None:
        assert query.select is not None
        nodes = [node for field in query.select.fields for node in walk(field.expression)]
        require(not any(isinstance(node, Call) and node.name in VOLATILE_FUNCTIONS for node in nodes))
        self._query = query
        self._compiler_for = compiler_for
        has_parameters = any(isinstance(node, Parameter) for node in nodes)
        self._constant_facets = [] if has_parameters else self._facets_for({})
        are_all_plain = all(facet.path and facet.options == FacetOptions() for facet in self._constant_facets)
        self.plain_facets = self._constant_facets if are_all_plain else []
        # A compiler, and its plans for the ranges by the ids of their nodes. One tuple, so that threads replace both.
        self._range_plans: tuple[Compiler, dict[int, Plan]] | None = None

    def plain_facets_for(self, names: IndexNames) -> tuple[PlainFacet, ...]:
        """Return the plain facets as the engine takes them, or none at all if the index lacks one of their fields."""
        facets = []
        for facet in self.plain_facets:
            field = None if facet.path is None else names.find(facet.path)
            if field is None:
                return ()
            aggregations = []
            for aggregates in facet.aggregates:
                try:
                    aggregated_field = names.find(aggregates.path)
                except FieldNotIndexed:  # an error only for a query that has matches
                    return ()
                if aggregated_field is None:
                    return ()
                kinds = bytes(map(AGGREGATE_KINDS.index, aggregates.kinds))
                aggregations.append((encode(aggregates.name), aggregated_field.number, kinds))
            facets.append((field.number, tuple(aggregations)))
        return tuple(facets)

    def __call__(self, snapshot: IndexSnapshot, matches: Matches, parameters: dict[str, Any]) -> list[bytes]:
        """Return the JSON of each facet over the matches."""
        compiler = self._compiler_for(snapshot)
        calculator = Facets(
            snapshot,
            compiler.names.find,
            lambda condition, within: self._range_plan(compiler, condition).matches(snapshot, parameters, within),
        )

        def compute() -> list[bytes]:
            facets = self._constant_facets or self._facets_for(parameters)
            return [encode(calculator.answer(facet, matches)) for facet in facets]

        return run_within_deadline(compute)

    def _range_plan(self, compiler: Compiler, condition: Expression) -> Plan:
        """Return the plan of a range. Its condition is a node of the query, so its id stays the same."""
        known = self._range_plans
        plans = known[1] if known is not None and known[0] is compiler else {}
        plan = plans.get(id(condition))
        if plan is None:
            plan = compiler.unordered(condition)
            self._range_plans = (compiler, plans | {id(condition): plan})
        return plan

    def _facets_for(self, parameters: dict[str, Any]) -> list[Facet]:
        return facets_of(self._query, Values(parameters, UNUSED_TIME), _decline_setup_document)


class SuggestionResults:
    """Computes the suggestions that a query selects. Any thread may call it."""

    def __init__(self, query: Query, names_for: Callable[[IndexSnapshot], IndexNames]) -> None:
        self._query = query
        self._names_for = names_for

    def __call__(self, snapshot: IndexSnapshot, values: Values) -> list[bytes]:
        """Return the JSON of each result."""
        find = self._names_for(snapshot).find
        suggests = suggestions.suggests_of(self._query, values)
        require(all(suggest.options.page_size <= LOOP_ITEMS_MAX for suggest in suggests))
        return [encode(suggestions.answer(suggest, snapshot, find)) for suggest in suggests]


def _decline_setup_document(id: str) -> NoReturn:
    """Decline facets that are defined in a document, since that may change between two requests."""
    raise NotNative
