"""`Row`, one match of a query on its way to becoming a result.

A row stands for a document or a group, and carries its score, its distance and the documents loaded for it. Matching
creates the rows of a page, projections and includes read them, and each is dropped once it is written. A row reads its
document only when that is first needed, from the snapshot that the whole query uses. The fields that the index itself
stores for the entry are called *kept*.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, Any

from pynori.queries import memory
from pynori.queries.json_text import METADATA, RawObject, cut, decode, encode, fields_of

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot, StoredDocument


NOT_READ: Any = object()  # in place of a document that has not been read yet; None means that it is gone


class Row:
    """One result. A group of map-reduce has no id; its `json` is what the reduce gave."""

    __slots__ = (
        "_fields", "_json", "_kept", "_loan", "_snapshot", "_stored",
        "distance", "entry", "id", "kept", "loaded", "score",
    )  # fmt: skip

    def __init__(
        self, snapshot: DocumentSnapshot, id: str, *, stored: Any = NOT_READ, json: bytes | None = None, entry: int = 0
    ) -> None:
        self._snapshot = snapshot
        self._stored = stored
        self._json = json
        self._fields: RawObject | None = None
        self._kept: RawObject | None = None
        self.kept: bytes | None = None  # JSON of the fields that the index itself keeps of the entry
        self.id = id
        self.entry = entry  # in the index; 0: none
        self.score: float | None = None
        self.distance: float | None = None  # from the point of `order by spatial.distance`
        self.loaded: dict[str, RawObject | list[RawObject] | None] = {}  # by the alias of `load`
        if stored is not NOT_READ:
            self._count_document()

    def _count_document(self) -> None:
        if self._stored is not None and (size := self._stored.size_bytes) >= memory.DOCUMENT_SIZE_BYTES_MIN:
            self._loan = memory.borrow(3 * size)  # Count it three times: the document, its JSON and the result.

    @property
    def snapshot(self) -> DocumentSnapshot:
        """The snapshot of the database that the whole query uses."""
        return self._snapshot

    @property
    def is_group(self) -> bool:
        """Whether it comes from a reduce and stands for no document."""
        return self._json is not None and not self.id

    @property
    def stored(self) -> StoredDocument | None:
        """The document; None when it was deleted after it was indexed."""
        if self._stored is NOT_READ:
            self._stored = self._snapshot.get(self.id) if self.id else None
            self._count_document()
        document: StoredDocument | None = self._stored
        return document

    @property
    def read_size_bytes(self) -> int:
        """The size of the document, or 0 unless it has been read."""
        stored = self._stored
        return 0 if stored is NOT_READ or stored is None else int(stored.size_bytes)

    @property
    def json(self) -> bytes | None:
        """The JSON of the document or the group; None when the document is gone."""
        if self._json is None:
            stored = self.stored
            self._json = None if stored is None else stored.json
        return self._json

    @property
    def fields(self) -> RawObject:
        """The document's properties, each as JSON text. It is empty if the document is gone."""
        if self._fields is None:
            json = self.json
            self._fields = {} if json is None else fields_of(json)
        return self._fields

    def kept_field(self, name: str) -> bytes | None:
        """The JSON of a field that the index keeps; None when it does not keep it."""
        if self._kept is None:
            self._kept = fields_of(self.kept) if self.kept is not None else {}
        value = self._kept.get(name)
        return None if value is None else bytes(value)

    def with_kept(self, names: Collection[str]) -> Row:
        """Return a row whose document has the index's stored values for these fields, instead of its own."""
        kept = {name: value for name, value in fields_of(self.kept or b"{}").items() if name in names}
        if all(self.fields.get(name) == value for name, value in kept.items()):
            return self
        row = Row(self._snapshot, self.id, json=encode(kept | self.fields | kept))  # the metadata stays last
        row.loaded = self.loaded
        return row

    def values_at(self, path: str) -> list[Any]:
        """The values at a path. An array gives its items."""
        text = cut(self.fields, path.split("."))
        value = None if text is None else decode(text)
        if value is None:
            return []
        return value if isinstance(value, list) else [value]

    def metadata_json(self) -> bytes | None:
        """The JSON of the metadata. That of a document is its last property, and is found without parsing."""
        parts = (self.json or b"").split(b'"@metadata":', 2)
        if len(parts) == 2 and self.id:
            return parts[1][:-1]
        raw = self.fields.get(METADATA)
        return None if raw is None else bytes(raw)

    def with_only_metadata(self) -> bytes | None:
        """Return the JSON of the row without any property but its metadata, or None if its document is gone."""
        if self._stored is NOT_READ and self._json is None:  # the engine writes that without the other properties
            written = self._snapshot.json(self.id, True)
            assert not isinstance(written, int), "only a limit of the size makes it a number"
            return written
        return None if self.json is None else b'{"@metadata":%b}' % bytes(self.fields.get(METADATA, b"{}"))

    def metadata(self) -> dict[str, Any]:
        """The document's metadata as values; {} for a group."""
        raw = self.fields.get(METADATA)
        decoded: dict[str, Any] = {} if raw is None else decode(raw)
        return decoded
