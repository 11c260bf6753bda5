"""Plans the facets of a shape, and describes the plain ones to the engine, which counts them by itself.

A plain facet has no options, and no parameters other than the ends of its ranges.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final, NoReturn

from pynori_core.plans import NotNative

from pynori.queries.json_text import encode
from pynori.queries.match.native import DECLINED, Compiler
from pynori.queries.results.facets import (
    ALL_RESULTS,
    Aggregates,
    Facet,
    FacetOptions,
    FacetRange,
    facets_of,
    range_text,
)
from pynori.queries.values import FUNCTIONS, UNUSED_TIME, Values
from pynori.rql.ast import And, Call, Expression, Parameter, Path, Query, Select, children, is_call, walk
from pynori.runtime.threadsafe.locking import Locked

if TYPE_CHECKING:
    from pynori_core.plans import PlainAggregation, PlainFacet, PlainRange

    from pynori.queries.match.index_plans import IndexPlans
    from pynori.queries.match.names import IndexNames

AGGREGATE_KINDS: Final = ("Sum", "Average", "Min", "Max")  # the engine knows each by its position
PLAIN_RANGES_MAX: Final = 128  # of one query; the engine binds all their conditions at once
ALL_MATCHES: Final = FacetRange(And(()), ALL_RESULTS)  # the one range of a facet that has only aggregations


def selected_facets(query: Query, plans: IndexPlans) -> SelectedFacets | None:
    """Plan the facets of a query, and tell its plans of them. Return None if each request has to read its own."""
    assert query.select is not None
    nodes = [node for field in query.select.fields for node in walk(field.expression)]
    if any(is_call(node, "suggest") or (isinstance(node, Call) and node.name in FUNCTIONS) for node in nodes):
        return None
    try:
        facets = SelectedFacets(query, has_parameters=any(isinstance(node, Parameter) for node in nodes))
    except DECLINED:
        return None
    plans.plain_facets_for = facets.plain_for
    return facets


class SelectedFacets(Locked):
    """The facets that a shape selects. Any thread may use it. The constructor raises one of `DECLINED`."""

    def __init__(self, query: Query, has_parameters: bool) -> None:
        super().__init__()
        assert query.select is not None
        self._query = query
        self.constant = None if has_parameters else self._facets_for({})  # those of every request
        self.plain = self._find_plain(query.select)  # empty unless all are plain
        self._described: tuple[Compiler, tuple[PlainFacet, ...]] | None = None  # the last result of `plain_for`

    def _find_plain(self, select: Select) -> list[Facet]:
        """Return the facets if all of them are plain. In the texts of their ranges, null stands for each parameter."""
        arguments = [argument for field in select.fields for argument in children(field.expression)]
        if any(_parameter_names(argument) for argument in arguments if not Compiler.is_condition(argument)):
            return []
        names = [name for argument in arguments for name in _parameter_names(argument)]
        facets = self.constant or self._facets_for(dict.fromkeys(names))
        if sum(len(facet.ranges) for facet in facets) > PLAIN_RANGES_MAX:
            return []
        return facets if all(facet.options == FacetOptions() for facet in facets) else []

    def plain_for(self, compiler: Compiler) -> tuple[PlainFacet, ...]:
        """Return the plain facets as the engine takes them, or none at all if it cannot take one of them."""
        described = self._described
        if described is None or described[0] is not compiler:
            try:
                described = compiler, tuple(self._plain_facet(facet, compiler) for facet in self.plain)
            except DECLINED:  # a field that the index lacks may be an error only for a query that has matches
                described = compiler, ()
            with self._lock:
                self._described = described
        return described[1]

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
        plan = compiler.unordered(condition)
        if _parameter_names(condition):
            return partial(_range_name, condition, self._query.source.alias), plan
        return facet_range.text.encode(), plan

    def _facets_for(self, parameters: dict[str, Any]) -> list[Facet]:
        return facets_of(self._query, Values(parameters, UNUSED_TIME), _decline_setup_document)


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
