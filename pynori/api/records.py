"""Documents and the results of writes, as they are received from a server or from another process.

In the process that has a database's files open, reads and writes return the engine's own objects. The `Received`
classes have the same attributes, so the rest of the API can use either. The aliases `Stored`, `Item` and `Written`
stand for both.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol, TypeAlias, cast, runtime_checkable

import msgspec

from pynori.documents.prefixes import folded
from pynori.documents.wire import COLUMNAR_MARKS

if TYPE_CHECKING:
    from pynori_core.documents import CommandResult, StoredDocument, StreamItem
    from pynori_core.encoding import Document as BinaryDocument


class Metadata(msgspec.Struct, gc=False):
    """What the database notes in the `@metadata` of a document."""

    id: str | None = msgspec.field(name="@id", default=None)
    change_vector: str | None = msgspec.field(name="@change-vector", default=None)
    collection: str | None = msgspec.field(name="@collection", default=None)
    last_modified: str | None = msgspec.field(name="@last-modified", default=None)
    flags: str | None = msgspec.field(name="@flags", default=None)
    is_projection: Any = msgspec.field(name="@projection", default=False)
    score: Any = msgspec.field(name="@index-score", default=None)


class _WithMetadata(msgspec.Struct, gc=False):
    metadata: Metadata = msgspec.field(name="@metadata", default_factory=Metadata)


_decode = msgspec.json.Decoder(_WithMetadata).decode


def metadata_of(text: bytes | msgspec.Raw) -> Metadata:
    return _decode(text).metadata


class Answer(msgspec.Struct, rename="pascal"):
    """The response to a load or a query. Each result is still undecoded JSON."""

    results: list[msgspec.Raw]
    includes: dict[str, msgspec.Raw] = {}
    total_results: int = 0
    index_name: str | None = None
    is_stale: bool = False
    highlightings: Any = None
    explanations: Any = None
    timings: Any = None
    scanned_results: int | None = None  # only with a `filter`
    is_cut: bool = False  # It lacks some results, because the query has limited their size.


Response = bytes | Answer  # It is JSON or columnar, unless the engine has run the query in this process.
_decode_answer = msgspec.json.Decoder(Answer).decode


def read_answer(response: Response) -> Answer:
    if isinstance(response, Answer):
        return response
    if not response.startswith(COLUMNAR_MARKS):
        return _decode_answer(response)
    from pynori.api.column_rows import ColumnRows  # slow to import

    rows = ColumnRows(response)
    return Answer(cast("list[msgspec.Raw]", rows), {}, len(rows), rows.head.index_name)


class ReceivedDocument(msgspec.Struct, frozen=True, array_like=True):
    """A stored document, with the attributes of the engine's StoredDocument."""

    id: str
    change_vector: str
    collection: str
    last_modified: str
    flags: str
    json: bytes
    etag: int = 0  # It is 0 if the document came as JSON, which has no etag.

    @classmethod
    def of(cls, text: bytes | msgspec.Raw, known: Metadata | None = None) -> ReceivedDocument:
        """Wrap a document's JSON, including its metadata. `known` is that metadata, if the caller has already parsed
        it.
        """
        known = known or _decode(text).metadata
        return cls(
            known.id or "", known.change_vector or "", known.collection or "@empty", known.last_modified or "",
            known.flags or "", bytes(text),
        )  # fmt: skip

    @classmethod
    def written(cls, known: Stored | Written, text: bytes) -> ReceivedDocument:
        """Return a document with the id and version of `known` and with this JSON, such as the one that was just
        written.
        """
        return cls(known.id, known.change_vector, known.collection, known.last_modified, known.flags, text, known.etag)

    @property
    def body(self) -> BinaryDocument:
        from pynori_core.encoding import Document as BinaryDocument

        return BinaryDocument.from_json(self.json, document=True)


def documents_in(answer: Answer) -> dict[str, Stored]:
    """Return the documents in the response to a load by their folded ids, without the nulls of the missing ones."""
    documents = (ReceivedDocument.of(text) for text in answer.results if len(text) != len(b"null"))
    return {folded(stored.id): stored for stored in documents}


class ReceivedItem(ReceivedDocument, frozen=True):
    """A document or a tombstone, with the attributes of the engine's StreamItem."""

    kind: str = "DOCUMENT"
    transaction: int = 0


class ReceivedResult(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The result of a write, with the attributes of the engine's CommandResult. A server sends no `etag` or
    `transaction`.
    """

    kind: str
    id: str
    change_vector: str = ""
    collection: str = ""
    last_modified: str = ""
    flags: str = ""
    deleted: bool = False
    etag: int = 0
    transaction: int = 0
    purged: int = 0


@runtime_checkable
class WriteResult(Protocol):
    """The result of a write by `Database.put`, `update`, `delete` or a batch, for every kind of address."""

    @property
    def id(self) -> str:
        """The document id."""

    @property
    def change_vector(self) -> str:
        """The version that the write created."""

    @property
    def collection(self) -> str:
        """The document's collection, after a put."""

    @property
    def last_modified(self) -> str:
        """The time of a put, in ISO 8601 format."""

    @property
    def deleted(self) -> bool:
        """Whether a delete found a document."""


# As strings, since a client of servers does not load the engine.
Stored: TypeAlias = "StoredDocument | ReceivedDocument"
Item: TypeAlias = "StreamItem | ReceivedItem"
Written: TypeAlias = "CommandResult | ReceivedResult"
