"""`IndexView`: a snapshot of an index, together with the facts about the index that a query needs."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

import msgspec

from pynori.limits import VECTOR_CANDIDATES_DEFAULT

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot

    from pynori.spatial.options import SpatialOptions
    from pynori.text.analyzers import Analyzer
    from pynori.vectors.embedder import Embedder


def _default_spatial(field: str) -> SpatialOptions:
    from pynori.spatial.options import SpatialOptions

    return SpatialOptions()


class IndexView(msgspec.Struct, frozen=True):
    """One index as of one commit."""

    name: str
    snapshot: IndexSnapshot
    auto: bool  # it is an automatic index, so its fields are named by document paths
    reduced: bool  # its entries are the groups of a reduce, not documents
    declared: frozenset[str] | None  # the fields that it can have; None if it can have any
    analyzer: Callable[[str], Analyzer]  # returns the analyzer of a full-text field
    spatial: Callable[[str], SpatialOptions] = _default_spatial  # returns the options of a spatial field
    embedder: Embedder | None = None
    vector_defaults: tuple[float, int] = (0.0, VECTOR_CANDIDATES_DEFAULT)  # minimum similarity, and candidates
    stores_beside_results: bool = False  # its groups may have stored dynamic fields, which are not in their JSON
    omitted_count: int = 0  # as in `Moment`
    is_stale: bool = False  # likewise
