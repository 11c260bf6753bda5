"""Restricts the maps of a shard to loading documents from the same bucket as the document being mapped.

A *bucket* is a group of ids that always stay on one shard. Loading any other id is an error even if this shard happens
to hold it, because the index's entries would otherwise change when the shard is split.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

import msgspec
from pynori_core.documents import id_bucket

from pynori.errors import PynoriError, WrongShard
from pynori.indexes.feeding import MapItem

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot
    from pynori_core.expressions import Program

    from pynori.indexes.maps import MapInput, Mapped, Maps

RULE: Final = "an index of a sharded database can load only documents of the same bucket"


class SameBucketMaps:
    """Wraps maps that load documents, and fails each document whose map loads from another bucket.

    The wrapper offers no native programs, because the engine's feed could not fail a single document for this.
    """

    def __init__(self, maps: Maps, buckets: bytes) -> None:
        """`buckets` is a bitmap of the buckets that this shard holds."""
        self._maps = maps
        self._buckets = buckets
        self.source = maps.source
        self.collections = maps.collections
        self.loaded_collections = maps.loaded_collections
        self.loads_documents = maps.loads_documents
        self.reads_values = maps.reads_values
        self.declared_fields = maps.declared_fields

    def run(
        self, documents: Sequence[MapInput], collection: str, snapshot: DocumentSnapshot, *, as_rows: bool
    ) -> list[Mapped | PynoriError]:
        outcomes, foreign_ids = self._run(documents, collection, snapshot, as_rows)
        for position, (document, outcome) in enumerate(zip(documents, outcomes, strict=True)):
            if isinstance(outcome, WrongShard):
                outcomes[position] = _refusal(_owner(document), "a document of another shard")
                continue
            if not isinstance(outcome, PynoriError):
                loaded = outcome.loaded
            elif foreign_ids:  # A script may have failed because it got null. Run it alone to see what it loads.
                _, loaded = self._run([document], collection, snapshot, as_rows)
            else:
                continue
            if loaded and (stray := first_stray(_owner(document), loaded)) is not None:
                outcomes[position] = _refusal(_owner(document), f"'{stray[:200]}'")
        return outcomes

    def _run(
        self, documents: Sequence[MapInput], collection: str, snapshot: DocumentSnapshot, as_rows: bool
    ) -> tuple[list[Mapped | PynoriError], list[str]]:
        """Run the maps. Also return the ids of other shards that scripts have asked for, and were given null."""
        foreign_ids: list[str] = []

        def read_elsewhere(id: str, conflict_raises: bool) -> Any:
            byte, bit = divmod(id_bucket(id), 8)
            if self._buckets[byte] >> bit & 1:
                return NotImplemented  # this shard holds the bucket, so the snapshot reads the document itself
            foreign_ids.append(id)
            return None

        snapshot.elsewhere = read_elsewhere
        try:
            return self._maps.run(documents, collection, snapshot, as_rows=as_rows), foreign_ids
        finally:
            snapshot.elsewhere = None

    def reads(self, collection: str, name: str) -> bool:
        return self._maps.reads(collection, name)

    def native(self, collection: str) -> Program | None:
        return None

    def row_programs(self, collection: str) -> list[Program] | None:
        return None


def _owner(document: MapInput) -> str:
    """Return the id of the document that a map runs over, or whose counter or time series it runs over."""
    return str(msgspec.json.decode(document.json)["DocumentId"]) if isinstance(document, MapItem) else document.id


def first_stray(owner: str, loaded: Sequence[str]) -> str | None:
    """Return the first loaded id that is not in the bucket of the document `owner`, or None."""
    bucket = id_bucket(owner)
    return next((id for id in loaded if id_bucket(id) != bucket), None)


def _refusal(owner: str, loaded: str) -> WrongShard:
    return WrongShard(
        f"{RULE}, but '{owner[:200]}' loads {loaded}. Keep them together with '$' in an id, as in "
        "'orders/1$customers/1', or copy the fields into the document."
    )
