"""Keeps the native plan of a query's shape in step with its index.

A plan names fields by their numbers in the index, and an index gains fields as it meets new documents. The query is
compiled again when that has happened. The sort key of an order such as `as long` also depends on the kinds of values in
its field, so such a query has a plan for each commit of the index. So does `intersect()`, which is native only
while each document has one entry.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from pynori.queries.match.computed import ComputedParameters
from pynori.queries.match.names import IndexNames
from pynori.queries.match.native import DECLINED, Compiler, is_intersection
from pynori.queries.plan.grouping import order_of
from pynori.rql.ast import OrderKind, walk
from pynori.runtime.threadsafe.locking import Locked

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.index import IndexSnapshot
    from pynori_core.plans import PlainFacet, Plan

    from pynori.queries.match.open_index import OpenIndex
    from pynori.queries.values import Values
    from pynori.rql.ast import Expression

_DEPEND_ON_VALUES: Final = (OrderKind.STRING, OrderKind.LONG, OrderKind.DOUBLE)


class _Compiled(NamedTuple):
    field_count: int  # of the index. Fields are only added, so their number identifies the set.
    names: IndexNames
    compiler: Compiler | None  # None if native plans do not take the query's conditions
    range_plans: dict[int, Plan | None]  # of the conditions in facets, by the `id` of their nodes


class _Planned(NamedTuple):
    txn_id: int
    compiled: _Compiled
    plan: Plan | None


class IndexPlans(Locked):
    """The native plans of one shape on one index. Any thread may use it, each with a snapshot of its own."""

    def __init__(self, computed: ComputedParameters, index: OpenIndex) -> None:
        super().__init__()
        self._computed = computed
        self._query = computed.query
        self.index = index
        sorts_by_kinds = any(order.kind in _DEPEND_ON_VALUES for order in order_of(self._query))
        self.is_per_commit = sorts_by_kinds or is_intersection(self._query)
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
        if last is None or last.compiled.field_count != field_count:
            compiled = self._compile(snapshot, field_count)
            plan = self._plan(compiled.compiler, snapshot)
        else:
            compiled = last.compiled
            plan = self._plan(compiled.compiler, snapshot) if self.is_per_commit else last.plan
        planned = _Planned(snapshot.txn_id, compiled, plan)
        with self._lock:
            self._last = planned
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
