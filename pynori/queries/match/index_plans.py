"""Keeps the native plan of a query's shape in step with its index.

A plan names fields by their numbers in the index, and an index gains fields as it meets new documents. Its sort keys
depend on the kinds of values in a field. So there is a plan for each commit of the index, and the query is compiled
again if there are new fields.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

from pynori.queries.match.computed import ComputedParameters
from pynori.queries.match.names import IndexNames
from pynori.queries.match.native import DECLINED, Compiler
from pynori.rql.ast import walk

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import IndexSnapshot
    from pynori_core.plans import PlainFacet, Plan

    from pynori.queries.match.index_source import OpenIndex
    from pynori.queries.values import Values
    from pynori.rql.ast import Expression


class _Compiled(NamedTuple):
    field_count: int  # of the index. Fields are only added, so their number identifies the set.
    names: IndexNames
    compiler: Compiler | None  # None if native plans do not take the query's conditions
    range_plans: dict[int, Plan | None]  # of the conditions in facets, by the `id` of their nodes


class _Planned(NamedTuple):
    txn_id: int
    compiled: _Compiled
    plan: Plan | None


class IndexPlans:
    """The native plans of one shape on one index. Any thread may use it, each with a snapshot of its own."""

    def __init__(self, computed: ComputedParameters, index: OpenIndex) -> None:
        self._computed = computed
        self._query = computed.query
        self.index = index
        self.plain_facets_for: Callable[[Compiler], tuple[PlainFacet, ...]] | None = None
        self._last: _Planned | None = None  # one tuple, so that a thread replaces all its parts at once

    def plan_for(self, snapshot: IndexSnapshot) -> Plan | None:
        """Return the plan for a snapshot, or None if native plans do not take the query's conditions or its order."""
        return self._planned(snapshot).plan

    def names_for(self, snapshot: IndexSnapshot) -> IndexNames:
        return self._planned(snapshot).compiled.names

    def compiler_for(self, snapshot: IndexSnapshot) -> Compiler | None:
        return self._planned(snapshot).compiled.compiler

    @property
    def compiler(self) -> Compiler:
        """The compiler that has made the last plan."""
        assert self._last is not None and self._last.compiled.compiler is not None
        return self._last.compiled.compiler

    def range_plan_for(self, snapshot: IndexSnapshot, condition: Expression) -> Plan | None:
        """Return the plan for a condition in the query's facets, or None if it has none."""
        return self._planned(snapshot).compiled.range_plans.get(id(condition))

    def parameters_for(self, values: Values, documents: DocumentSnapshot) -> dict[str, Any]:
        """Return the parameters to which a plan is bound."""
        return self._computed.parameters_for(values, documents)

    def _planned(self, snapshot: IndexSnapshot) -> _Planned:
        last = self._last
        if last is not None and last.txn_id == snapshot.txn_id:
            return last
        field_count = len(snapshot.fields())
        is_compiled = last is not None and last.compiled.field_count == field_count
        compiled = last.compiled if last is not None and is_compiled else self._compile(snapshot, field_count)
        planned = self._last = _Planned(snapshot.txn_id, compiled, self._plan(compiled.compiler, snapshot))
        return planned

    def _compile(self, snapshot: IndexSnapshot, field_count: int) -> _Compiled:
        query = self._query
        view = self.index.view(snapshot)
        names = IndexNames(snapshot, query, auto=view.auto, declared=view.declared)
        try:
            compiler = Compiler(query, names, view, self.index.vector_defaults, reads_documents=True)
        except DECLINED:
            return _Compiled(field_count, names, None, {})
        fields = () if query.select is None or self.plain_facets_for is None else query.select.fields
        ranges = [node for field in fields for node in walk(field.expression) if compiler.is_condition(node)]
        return _Compiled(field_count, names, compiler, {id(node): _range_plan(compiler, node) for node in ranges})

    def _plan(self, compiler: Compiler | None, snapshot: IndexSnapshot) -> Plan | None:
        if compiler is None:
            return None
        try:
            plan = compiler.plan(snapshot)
        except DECLINED:
            return None
        return plan if self.plain_facets_for is None else plan.with_facets(self.plain_facets_for(compiler))


def _range_plan(compiler: Compiler, condition: Expression) -> Plan | None:
    try:
        return compiler.unordered(condition)
    except DECLINED:
        return None
