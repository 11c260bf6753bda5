"""Results that Python computes for a prepared query: facets and suggestions.

The engine finds the matches and then calls one of these objects. Each gives the same JSON as the general path, or
declines by raising `NotNative`.
"""

from __future__ import annotations

from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NoReturn

from pynori_core.plans import NotNative

from pynori.limits import LOOP_ITEMS_MAX
from pynori.queries.json_text import encode
from pynori.queries.match.native import DECLINED, Compiler, require
from pynori.queries.prepared.deadline import run_within_deadline
from pynori.queries.results import suggestions
from pynori.queries.results.facets import (
    ALL_RESULTS,
    Aggregates,
    Facet,
    FacetOptions,
    FacetRange,
    Facets,
    facets_of,
    range_text,
)
from pynori.queries.values import Values
from pynori.rql.ast import And, Between, Call, Comparison, Expression, Parameter, Path, Query, Select, children, walk

if TYPE_CHECKING:
    from collections.abc import Callable

    from pynori_core.index import IndexSnapshot, Matches
    from pynori_core.plans import PlainAggregation, PlainFacet, PlainRange, Plan

    from pynori.queries.match.names import IndexNames

UNUSED_TIME: Final = datetime.min.replace(tzinfo=UTC)  # given as the present time to queries that never read it
VOLATILE_FUNCTIONS: Final = ("now", "today", "cmpxchg")
AGGREGATE_KINDS: Final = ("Sum", "Average", "Min", "Max")  # the engine knows each by its position
PLAIN_RANGES_MAX: Final = 128  # of one query; the engine binds all their conditions at once
RANGE_NODES: Final = (Comparison, And, Between)
ALL_MATCHES: Final = FacetRange(And(()), ALL_RESULTS)  # the one range of a facet that has only aggregations


class FacetResults:
    """Computes the facets that a query selects. Any thread may call it.

    A plain facet has no options, and no parameters other than the ends of its ranges. If all facets are plain, the
    engine computes them by itself.
    """

    def __init__(self, query: Query, compiler_for: Callable[[IndexSnapshot], Compiler]) -> None:
        assert query.select is not None
        nodes = [node for field in query.select.fields for node in walk(field.expression)]
        require(not any(isinstance(node, Call) and node.name in VOLATILE_FUNCTIONS for node in nodes))
        self._query = query
        self._compiler_for = compiler_for
        has_parameters = any(isinstance(node, Parameter) for node in nodes)
        self._constant_facets = [] if has_parameters else self._facets_for({})
        self.plain_facets = self._find_plain_facets(query.select)
        # A compiler, and its plans for the ranges by the ids of their nodes. One tuple, so that threads replace both.
        self._range_plans: tuple[Compiler, dict[int, Plan]] | None = None

    def _find_plain_facets(self, select: Select) -> list[Facet]:
        """Return the facets if all of them are plain. In the texts of their ranges, null stands for each parameter."""
        arguments = [argument for field in select.fields for argument in children(field.expression)]
        if any(_parameter_names(argument) for argument in arguments if not isinstance(argument, RANGE_NODES)):
            return []
        names = [name for argument in arguments for name in _parameter_names(argument)]
        facets = self._constant_facets or self._facets_for(dict.fromkeys(names))
        if sum(len(facet.ranges) for facet in facets) > PLAIN_RANGES_MAX:
            return []
        return facets if all(facet.options == FacetOptions() for facet in facets) else []

    def plain_facets_for(self, compiler: Compiler) -> tuple[PlainFacet, ...]:
        """Return the plain facets as the engine takes them, or none at all if it cannot take one of them."""
        try:
            return tuple(self._plain_facet(facet, compiler) for facet in self.plain_facets)
        except DECLINED:  # a field that the index lacks may be an error only for a query that has matches
            return ()

    def _plain_facet(self, facet: Facet, compiler: Compiler) -> PlainFacet:
        """Return a facet as the engine takes it: the number of its field or None, its ranges, and its aggregations."""
        aggregations = tuple(_plain_aggregation(aggregates, compiler.names) for aggregates in facet.aggregates)
        if facet.path is not None:
            return _field_number(facet.path, compiler.names), (), aggregations
        ranges = facet.ranges or (ALL_MATCHES,)
        return None, tuple(self._plain_range(facet_range, compiler) for facet_range in ranges), aggregations

    def _plain_range(self, facet_range: FacetRange, compiler: Compiler) -> PlainRange:
        """Return the name and the plan of a range. A name that shows parameters is a function of them."""
        condition = facet_range.condition
        plan = self._range_plan(compiler, condition)
        if _parameter_names(condition):
            return partial(_range_name, condition, self._query.source.alias), plan
        return facet_range.text.encode(), plan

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
        cached_compiler, plans = self._range_plans or (None, {})
        if cached_compiler is not compiler:  # the index has gained fields, or nothing is cached yet
            plans = {}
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


def _parameter_names(expression: Expression) -> list[str]:
    return [node.name for node in walk(expression) if isinstance(node, Parameter)]


def _range_name(condition: Expression, alias: str | None, parameters: dict[str, Any]) -> bytes:
    return range_text(condition, Values(parameters, UNUSED_TIME), alias).encode()


def _field_number(path: Path, names: IndexNames) -> int:
    field = names.find(path)
    if field is None:
        raise NotNative
    return field.number


def _plain_aggregation(aggregates: Aggregates, names: IndexNames) -> PlainAggregation:
    kinds = bytes(map(AGGREGATE_KINDS.index, aggregates.kinds))
    return encode(aggregates.name), _field_number(aggregates.path, names), kinds


def _decline_setup_document(id: str) -> NoReturn:
    """Decline facets that are defined in a document, since that may change between two requests."""
    raise NotNative
