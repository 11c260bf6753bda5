"""Keeps the engine's plan of a prepared query in step with its index.

A plan names fields by their numbers in the index, and an index gains fields as it meets new documents. So the engine
asks for the plan again after each commit of the index, and the query is compiled again if there are new fields.
"""

from __future__ import annotations

from contextlib import closing
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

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


class _CachedCompiler(NamedTuple):
    field_count: int  # of the index when the compiler was made
    compiler: Compiler


class _CachedNames(NamedTuple):
    field_count: int
    names: IndexNames


class IndexPlans:
    """A callable that returns the plan of one query for a snapshot of one index. Any thread may call it.

    It returns None if native plans do not take the query's conditions or its order.
    """

    def __init__(self, query: Query, index: OpenIndex, database: Database) -> None:
        self._database = database
        self._query = query
        self.index = index
        self.facets: FacetResults | None = None  # set for a query that selects facets
        # Each is one tuple, so that a thread replaces the value and its count of fields at once.
        self._compiled: _CachedCompiler | None = None
        self._names: _CachedNames | None = None

    @property
    def compiler(self) -> Compiler:
        """The compiler that has made the last plan."""
        assert self._compiled is not None
        return self._compiled.compiler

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
        if compiled is None or compiled.field_count != field_count:
            view = self.index.view(snapshot)
            read_json = partial(_read_json, self._database)
            compiler = Compiler(self._query, self.names_for(snapshot), view, self.index.vector_defaults, read_json)
            compiled = _CachedCompiler(field_count, compiler)
            self._compiled = compiled
        return compiled.compiler

    def names_for(self, snapshot: IndexSnapshot) -> IndexNames:
        """Return the names of the fields of this snapshot."""
        cached = self._names
        field_count = len(snapshot.fields())
        if cached is None or cached.field_count != field_count:
            view = self.index.view(snapshot)
            names = IndexNames(snapshot, self._query, auto=view.auto, declared=view.declared)
            cached = _CachedNames(field_count, names)
            self._names = cached
        return cached.names


def _read_json(database: Database, id: str) -> bytes | None:
    """Return a document as it is now, which is never older than what a snapshot of an index has seen."""
    with closing(database.snapshot()) as documents:
        stored = documents.get(id)
        return None if stored is None else stored.json
