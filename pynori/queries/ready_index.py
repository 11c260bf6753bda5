"""Keeps the native plan of a prepared query in step with the commits of its index."""

from __future__ import annotations

from typing import TYPE_CHECKING

from pynori.queries.match.names import IndexNames
from pynori.queries.match.native import Compiler

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot
    from pynori_core.plans import Plan

    from pynori.queries.match.index_source import OpenIndex
    from pynori.queries.ready_results import FacetResults
    from pynori.rql.ast import Query


class IndexPlans:
    """Gives the plan of a query for each commit of an index."""

    def __init__(self, query: Query, index: OpenIndex) -> None:
        self._query = query
        self.index = index
        self.facets: FacetResults | None = None
        self._compiled: tuple[int, Compiler] | None = None  # with the number of fields, which only grows

    @property
    def compiler(self) -> Compiler:
        """That of the last plan."""
        assert self._compiled is not None
        return self._compiled[1]

    def __call__(self, snapshot: IndexSnapshot) -> Plan:
        compiler = self.compiler_for(snapshot)
        plan = compiler.plan(snapshot)
        return plan if self.facets is None else plan.with_facets(self.facets.plain_fields(compiler.names))

    def compiler_for(self, snapshot: IndexSnapshot) -> Compiler:
        """Return a compiler that knows the fields of this snapshot. Other threads may read other snapshots."""
        compiled, field_count = self._compiled, len(snapshot.fields())
        if compiled is None or compiled[0] != field_count:
            view = self.index.view(snapshot)
            names = IndexNames(snapshot, self._query, auto=view.auto, declared=view.declared)
            compiled = self._compiled = field_count, Compiler(self._query, names, view)
        return compiled[1]
