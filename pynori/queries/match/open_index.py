"""`OpenIndex`, through which the stages of a query see a stored or a temporary index."""

from __future__ import annotations

from typing import TYPE_CHECKING

from pynori.indexes.auto import AutoIndexDefinition
from pynori.indexes.entries import analyzer_of
from pynori.queries.match.view import IndexView
from pynori.runtime.threadsafe.locking import Locked
from pynori.text.analyzers import STANDARD, Analyzer

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot, IndexStore

    from pynori.indexes.index import Index
    from pynori.spatial.options import SpatialOptions


class OpenIndex(Locked):
    """The facts about an index that the stages of a query need. Any thread may use it."""

    def __init__(self, index: Index) -> None:
        super().__init__()
        self._index = index
        self._settled = (index.is_replacement, index.definition, index.settings.always_scores)
        self._analyzers: dict[str, tuple[object, Analyzer]] = {}  # by field, with the definition that has named each
        self._spatial_options: dict[str, tuple[object, SpatialOptions]] = {}  # likewise

    def describes(self, index: Index | None) -> bool:
        """Return whether what was planned with this object holds for an index as it is now."""
        if index is not self._index:
            return False
        is_replacement, definition, always_scores = self._settled
        is_same = index.definition is definition and index.is_replacement == is_replacement
        return is_same and index.settings.always_scores == always_scores

    @property
    def etag(self) -> tuple[object, ...]:
        """The properties of the index that go into a result's etag, apart from its last commit."""
        return self._index.name, self._index.opening

    @property
    def index(self) -> Index:
        return self._index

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

    def view(self, snapshot: IndexSnapshot, omitted_count: int = 0, is_stale: bool = False) -> IndexView:
        """Return an IndexView of a snapshot of the index."""
        index = self._index
        return IndexView(
            index.name,
            snapshot,
            index.is_auto,
            index.stores_results,
            _declared(index),
            self._analyzer,
            self._spatial,
            index.embedder,
            index.settings.vector_defaults,
            self.stores_beside_results,
            omitted_count,
            is_stale,
        )

    def _analyzer(self, field: str) -> Analyzer:
        """Return the analyzer of a field. It is cached until the index gets another definition."""
        index = self._index
        definition = index.definition
        cached = self._analyzers.get(field)
        if cached is None or cached[0] is not definition:
            cached = (definition, analyzer_of(field, index.options_of(field)) or STANDARD)
            with self._lock:
                self._analyzers[field] = cached
        return cached[1]

    def _spatial(self, field: str) -> SpatialOptions:
        """Return the options of a spatial field. They are cached like the analyzers."""
        definition = self._index.definition
        cached = self._spatial_options.get(field)
        if cached is None or cached[0] is not definition:
            from pynori.spatial.options import options_from

            options = self._index.options_of(field).spatial
            cached = (definition, options_from(None if options is None else options.to_json()))
            with self._lock:
                self._spatial_options[field] = cached
        return cached[1]


def _declared(index: Index) -> frozenset[str] | None:
    """The fields that a query may name: those that the maps give, and those with options."""
    declared = index.declared_fields
    if declared is None or isinstance(index.definition, AutoIndexDefinition):
        return declared
    return declared | frozenset(index.definition.fields)
