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
    """One index as of one commit.

    auto: it was made for queries, so paths name its fields. reduced: its entries are groups. declared: the fields
    that it can have; None: any. analyzer: gives that of a text field. spatial: gives the options of a spatial field.
    """

    name: str
    snapshot: IndexSnapshot
    auto: bool
    reduced: bool
    declared: frozenset[str] | None
    analyzer: Callable[[str], Analyzer]
    spatial: Callable[[str], SpatialOptions] = _default_spatial
    is_stale: bool = False
    embedder: Embedder | None = None
    vector_defaults: tuple[float, int] = (0.0, VECTOR_CANDIDATES_DEFAULT)  # as in Vectors
