"""Finds or creates the index for a query, waits for it if necessary, and opens it.

A query waits if it asks to, or if its automatic index has never been up to date. Otherwise it takes the index as it is,
which may be stale. A waiting query needs only the writes that were made before the wait began. Once the index has
those, it counts as not stale, whatever was written later. If the wait times out, the query gets what the index has.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from pynori.errors import DatabaseClosed, OperationFailed
from pynori.indexes.auto import AutoIndexDefinition
from pynori.indexes.entries import analyzer_of
from pynori.limits import QUERY_WAIT_MS_DEFAULT
from pynori.queries.match.view import IndexView
from pynori.queries.plan.planner import Access, Plan
from pynori.text.analyzers import STANDARD, Analyzer

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot, IndexStore

    from pynori.indexes.index import Index
    from pynori.indexes.indexes import Indexes
    from pynori.spatial.options import SpatialOptions


class OpenIndex:
    """An index that a query may now read. It is stale if it lacks writes that the query should see."""

    __slots__ = ("_analyzers", "_cutoffs", "_index", "_is_stale", "_original_index")

    def __init__(self, index: Index, is_stale: bool, cutoffs: tuple[int, ...] = ()) -> None:
        """`cutoffs` are the arguments of `Index.is_stale`, for checking a successor if the index gets replaced."""
        self._original_index = index
        # The index whose definition applies. It becomes a static index's successor once that is read.
        self._index = index
        self._is_stale = is_stale
        self._cutoffs = cutoffs
        self._analyzers: dict[str, tuple[object, Analyzer]] = {}  # by field, with the definition that has named each

    @property
    def etag(self) -> tuple[object, ...]:
        """The properties of the index that go into a result's etag, apart from its last commit."""
        return self._index.name, self._index.created, self._is_stale

    @property
    def index(self) -> Index:
        return self._index

    @property
    def was_stale(self) -> bool:
        """Whether it was stale when the query had found it and waited for it."""
        return self._is_stale

    @property
    def txn_id(self) -> int:
        """The id of the index's last commit."""
        with self._index.read() as snapshot:
            return snapshot.txn_id

    @property
    def map_counts(self) -> tuple[int, int]:
        """How many documents it has tried to index, and how many of them have failed."""
        progress = self._index.latest.progress
        return progress.map_attempts, progress.map_errors

    @property
    def store(self) -> IndexStore | None:
        return self._index.store

    @property
    def is_reduced(self) -> bool:
        """Whether its entries are results of their own, as groups are."""
        return self._index.stores_results

    @property
    def stores_beside_results(self) -> bool:
        """Whether its groups may have stored dynamic fields, which are not in their JSON."""
        definition = self._index.definition
        return not isinstance(definition, AutoIndexDefinition) and definition.reduce_creates_fields

    @property
    def always_scores(self) -> bool:
        """Whether its settings ask for a score in every result."""
        return self._index.settings.always_scores and not self.is_reduced

    def vector_defaults(self) -> tuple[float, int]:
        """Return the similarity and the candidates that its settings give a search for vectors at present."""
        return self._index.settings.vector_defaults

    def stores(self, field: str) -> bool:
        """Whether it is a static index that stores a field."""
        index = self._index
        declared = index.declared_fields
        return not index.is_auto and (declared is None or field in declared) and index.options_of(field).is_stored

    @property
    def is_auto(self) -> bool:
        return self._index.is_auto

    @property
    def is_deleted(self) -> bool:
        """Whether it was deleted, and no other index has taken its place."""
        return self._index.latest.is_deleted

    def view(self, snapshot: IndexSnapshot | None = None) -> IndexView:
        """Return an IndexView of the given snapshot, or of a newly opened one. Any thread may call this."""
        snapshot, is_stale = self._read() if snapshot is None else (snapshot, self._is_stale)
        index = self._index
        return IndexView(
            index.name,
            snapshot,
            index.is_auto,
            index.stores_results,
            _declared(index),
            self._analyzer,
            self._spatial,
            is_stale,
            index.embedder,
            index.settings.vector_defaults,
            self.stores_beside_results,
        )

    def _read(self) -> tuple[IndexSnapshot, bool]:
        """A snapshot, and whether it is stale. The index may have been reset or replaced while the query waited."""
        while True:
            latest = self._index.latest
            is_stale = self._is_stale or (latest is not self._original_index and latest.is_stale(*self._cutoffs))
            snapshot = latest.read()
            if latest.successor is None:
                if not latest.is_auto:
                    self._index = latest
                return snapshot, is_stale
            snapshot.close()

    def _analyzer(self, field: str) -> Analyzer:
        """Return the analyzer of a field. It is cached until the index gets another definition."""
        index = self._index
        definition = index.definition
        cached = self._analyzers.get(field)
        if cached is None or cached[0] is not definition:
            cached = (definition, analyzer_of(field, index.options_of(field)) or STANDARD)
            self._analyzers[field] = cached
        return cached[1]

    def _spatial(self, field: str) -> SpatialOptions:
        from pynori.spatial.options import options_from

        options = self._index.options_of(field).spatial
        return options_from(None if options is None else options.to_json())


async def open_index(indexes: Indexes, plan: Plan, wait_ms: int | None) -> OpenIndex:
    """Return the index for a plan. An automatic one is created if needed, and again if it is deleted during the wait.

    `wait_ms` is how long to wait at most for the index to catch up with the present.

    Raises: IndexDoesNotExist; OperationFailed if the index has failed, or if its embedding model keeps failing until
    the wait is over.
    """
    while True:
        opened = await _find_and_wait(indexes, plan, wait_ms)
        if not opened.is_deleted:
            return opened


async def _find_and_wait(indexes: Indexes, plan: Plan, wait_ms: int | None) -> OpenIndex:
    index = await _find(indexes, plan)
    index.check_usable()
    index.note_query()
    cutoffs = index.cutoffs()
    if wait_ms is None:
        if not index.is_auto or index.was_current:
            return OpenIndex(index, index.is_stale(), cutoffs)
        wait_ms = QUERY_WAIT_MS_DEFAULT
    is_current = await index.wait_non_stale(None, wait_ms / 1_000)
    if index.latest.is_closed:
        raise DatabaseClosed(f"The database was closed while the query waited for the index '{index.name}'.")
    if not is_current and index.batch_failure and index.definition.may_embed:
        raise OperationFailed(f"Index '{index.name}' cannot catch up: {index.batch_failure}")
    if index.is_auto and is_current:
        index.was_current = True
    return OpenIndex(index, not is_current, cutoffs)


def _declared(index: Index) -> frozenset[str] | None:
    """The fields that a query may name: those that the maps give, and those with options."""
    declared = index.declared_fields
    if declared is None or isinstance(index.definition, AutoIndexDefinition):
        return declared
    return declared | frozenset(index.definition.fields)


async def _find(indexes: Indexes, plan: Plan) -> Index:
    if plan.access is Access.INDEX:
        return indexes.find(plan.index_name)
    assert plan.requirements is not None, "only a query for an automatic index comes here"
    return await indexes.for_need(plan.requirements)
