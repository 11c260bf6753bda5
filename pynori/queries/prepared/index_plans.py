"""Keeps the engine's plan of a prepared query in step with its index.

A plan names fields by their numbers in the index, and an index gains fields as it meets new documents. So the engine
asks for the plan again after each commit of the index, and the query is compiled again if there are new fields.
"""

from __future__ import annotations

from contextlib import closing
from functools import partial
from typing import TYPE_CHECKING

from pynori_core.plans import NotNative

from pynori.queries.match.names import IndexNames
from pynori.queries.match.native import Compiler

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot
    from pynori_core.plans import Plan

    from pynori.documents.database import Database
    from pynori.queries.match.index_source import OpenIndex
    from pynori.queries.prepared.results import FacetResults
    from pynori.rql.ast import Query


class IndexPlans:
    """A callable that returns the plan of one query for a snapshot of one index. Any thread may call it.

    It returns None if native plans do not take the query's conditions or its order.
    """

    def __init__(self, query: Query, index: OpenIndex, database: Database) -> None:
        self._database = database
        self._query = query
        self.index = index
        self.facets: FacetResults | None = None  # set for a query that selects facets
        # The number of the index's fields, and the compiler for them. One tuple, so that threads replace both at once.
        self._compiled: tuple[int, Compiler] | None = None
        self._names: tuple[int, IndexNames] | None = None  # likewise

    @property
    def compiler(self) -> Compiler:
        """The compiler that has made the last plan."""
        assert self._compiled is not None
        return self._compiled[1]

    def __call__(self, snapshot: IndexSnapshot) -> Plan | None:
        try:
            compiler = self.compiler_for(snapshot)
            plan = compiler.plan(snapshot)
        except NotNative:
            return None
        if self.facets is None:
            return plan
        return plan.with_facets(self.facets.plain_facets_for(compiler))

    def compiler_for(self, snapshot: IndexSnapshot) -> Compiler:
        """Return a compiler that knows the fields of this snapshot. Other threads may read other snapshots."""
        compiled = self._compiled
        field_count = len(snapshot.fields())  # fields are only added, so their number identifies the set
        if compiled is None or compiled[0] != field_count:
            view = self.index.view(snapshot)
            read_json = partial(_read_json, self._database)
            compiler = Compiler(self._query, self.names_for(snapshot), view, self.index.vector_defaults, read_json)
            compiled = (field_count, compiler)
            self._compiled = compiled
        return compiled[1]

    def names_for(self, snapshot: IndexSnapshot) -> IndexNames:
        """Return the names of the fields of this snapshot."""
        known = self._names
        field_count = len(snapshot.fields())
        if known is None or known[0] != field_count:
            view = self.index.view(snapshot)
            known = (field_count, IndexNames(snapshot, self._query, auto=view.auto, declared=view.declared))
            self._names = known
        return known[1]


def _read_json(database: Database, id: str) -> bytes | None:
    """Return a document as it is now, which is never older than what a snapshot of an index has seen."""
    with closing(database.snapshot()) as documents:
        stored = documents.get(id)
        return None if stored is None else stored.json
