"""An open database, wherever its data is. Any thread may use it, and waits for the answer.

A write returns when it is durable. It releases the GIL while it waits, so the writes of several threads share commits.
Errors are those of `pynori.errors`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar, overload

from pynori.api import queries
from pynori.api.backend import Backend, Command, Connected, Transaction
from pynori.api.batch import Batch, with_stored_collections, write
from pynori.api.closing import Closing
from pynori.api.collection import Collection, collection_of, update
from pynori.api.document import Document, encode, encode_for, in_collection
from pynori.api.models import DICTS
from pynori.api.options import Options
from pynori.api.records import Item, Stored, Written
from pynori.api.results import Results, fresh_answer
from pynori.api.snapshot import Scan, Snapshot, begin_changes
from pynori.api.watch import Watch
from pynori.documents.statistics import DatabaseStatistics
from pynori.errors import CollectionMismatch, with_our_errors
from pynori.limits import SESSION_REQUESTS_MAX

if TYPE_CHECKING:
    from pynori.api.hooks import Hooks
    from pynori.api.page import Page
    from pynori.api.session import Session

T = TypeVar("T")


class Database(Closing):
    """`pynori.open` makes it; `close`, or the end of a `with` block, ends it."""

    directory: Path | None = None
    read: Callable[[str], Stored | None]
    """The stored document with this id, or None. This is the fastest read.

    `read("orders/1").body["Freight"]` decodes this property alone. `json`, `id`, `change_vector`, `collection`, `etag`
    and `last_modified` are made when they are used. In the process that holds the files, the attribute is the engine's
    own method, for a Python method around it would take as long as the read.
    """

    def __init__(self, backend: Backend, options: Options) -> None:
        self.name = backend.name
        self.backend = backend
        self.options = options
        self.connected = Connected(backend, options)
        self.read = backend.reader(self.connected)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.backend.location!r})"

    def _repr_html_(self) -> str:
        from pynori.api.notebook import table_html

        counts = self.collections()
        columns: dict[str, list[Any]] = {"collection": list(counts), "documents": list(counts.values())}
        return table_html(columns, len(counts), "collection", self.backend.location)

    def close(self) -> None:
        """Finish running writes, end snapshots, scans and watches, and release the files. Closing twice is harmless.

        In the child of a fork it leaves the files alone, for they belong to the parent.
        """
        self.connected.close()

    @cached_property
    def id(self) -> str:
        """The id of this copy of the data in change vectors."""
        return self.backend.database_id()

    @overload
    def collection(self, kind: str) -> Collection[Document]: ...
    @overload
    def collection(self, kind: type[T], name: str | None = None) -> Collection[T]: ...
    def collection(self, kind: str | type[T], name: str | None = None) -> Collection[Any]:
        """The collection of a name, which holds dicts, or that of a class: Products for Product, unless it is named."""
        return collection_of(self.connected, kind, name)

    # ---- reads

    def get(self, id: str) -> Document | None:
        """The document with this id, or None. Ids ignore letter case."""
        found = self.read(id)
        return None if found is None else Document.of(found)

    def get_json(self, id: str) -> bytes | None:
        """The document's JSON text with its metadata, or None."""
        found = self.read(id)
        return None if found is None else found.json

    def __contains__(self, id: str) -> bool:
        return self.backend.head(id) is not None

    def __len__(self) -> int:
        return self.backend.count()

    def collections(self) -> dict[str, int]:
        """The number of documents of each collection that has any. Its name is as the first document spells it."""
        return self.backend.collections()

    def query(self, text: str, /, **parameters: Any) -> Results[Document]:
        """Answer a query of RQL: `query("from Products where price > $least", least=10)`. It sees all earlier writes.

        Raises: InvalidQuery; IndexDoesNotExist; RequestTimeout, when its index does not catch up in time.
        """
        (answer,) = self.backend.ask([queries.request(text, parameters, self.options)])
        return Results(fresh_answer(answer, self.options), Document.of)

    @with_our_errors
    def scan(
        self, *, prefix: str | None = None, collection: str | None = None, start_after: str = "", skip: int = 0,
        limit: int | None = None, newest_first: bool = False,
    ) -> Scan[Document]:  # fmt: skip
        """Iterate over the documents of this moment. Later writes do not show.

        prefix: the beginning of ids; documents come in order of ids, as they do without any argument.
        collection: documents come in order of their last change.
        newest_first: documents come with the last change first.
        """
        return self.backend.scan(prefix, collection, start_after, skip, limit, newest_first).keeping(self.connected)

    def watch(
        self, collection: str | None = None, *, since: str | None = None, timeout: float | None = None
    ) -> Watch[Document]:
        """Iterate over changes as they happen. Of a document that changes quickly, the last version comes at least.

        since: the `position` of a change or a watch; "": the beginning; None: now.
        timeout: the iteration ends after so many seconds without a change; None: never.
        """
        if collection is not None:
            return self.collection(collection).watch(since=since, timeout=timeout)
        return Watch(self.connected, None, DICTS, since, timeout)

    # ---- writes

    def put(
        self, id: str, value: Any, *, collection: str | None = None, expected_change_vector: str | None = None
    ) -> Written:
        """Store a document. It is durable when this returns.

        id: an id that ends with "/" gets a number, an empty one becomes a GUID; the result has the whole id.
        value: a mapping, a Document that was read, an object of a model, or JSON text as bytes or str.
        collection: without it, the one that the metadata of the value names, that of the stored document, that of the
        class, or that of the id.
        expected_change_vector: that of the stored version; "": the document must be new; None: any.
        Raises: ConcurrencyError, InvalidArgument, InvalidJson, LimitExceeded, CollectionMismatch, Overloaded,
        StorageFailed, NodesNotReachable, OutcomeNotKnown.
        """
        body, keeps_collection = encode_for(id, value, collection)
        try:
            return self.backend.put(id, body, expected_change_vector)
        except CollectionMismatch:
            if not keeps_collection:
                raise
        command = Command(id, body, expected_change_vector, keeps_collection)
        return self.backend.write(with_stored_collections(self.backend, [command]))[0]

    def delete(self, id: str, *, expected_change_vector: str | None = None) -> Written:
        """Delete a document. `deleted` of the result is False when there was none.

        Raises: ConcurrencyError, when the document does not have the expected change vector.
        """
        return self.backend.write(Transaction([Command(id, None, expected_change_vector)]))[0]

    def update(self, id: str, change: Callable[[Document], Any] | None = None, **fields: Any) -> Written:
        """Read a document, set fields, let `change` alter it, and write it. A write in between leads to another try.

        `change` may return a new value instead. It is called once for each try.
        Raises: DocumentDoesNotExist, ConcurrencyError after UPDATE_TRIES_MAX tries, what put raises.
        """

        def changed(stored: Stored) -> bytes:
            document = Document.of(stored)
            document.update(fields)
            returned = None if change is None else change(document)
            if returned is None or isinstance(returned, Document):
                return bytes(encode(document if returned is None else returned, None))
            return in_collection(bytes(encode(returned, None)), stored.collection)

        return update(self.backend, id, changed)

    def batch(self) -> Batch:
        """Begin a transaction: `with database.batch() as batch: ...`."""
        return Batch(self._write)

    def _write(self, transaction: Transaction) -> Sequence[Written]:
        return write(self.backend, transaction)

    def session(self, *, requests_max: int | None = SESSION_REQUESTS_MAX) -> Session:
        """Begin a unit of work, which saves what has changed in the objects that it has read."""
        from pynori.api.session import Session

        return Session(self.connected, self.session_hooks.copy(), requests_max)

    @cached_property
    def session_hooks(self) -> Hooks:
        """The hooks with which each new session begins."""
        from pynori.api.hooks import Hooks

        return Hooks()

    # ---- indexes

    def put_index(
        self, name: str, *maps: str, reduce: str | None = None, fields: Mapping[str, Any] | None = None, **more: Any
    ) -> None:
        """Define an index in JavaScript or C#. An equal definition changes nothing. Raises: CompilationError.

        fields, more: as in the JSON of a definition, such as `fields={"name": {"Indexing": "Search"}}`.
        """
        definition = {"Name": name, "Maps": list(maps), "Reduce": reduce, "Fields": dict(fields or {}), **more}
        self.backend.put_indexes([definition])

    def delete_index(self, name: str) -> None:
        self.backend.delete_index(name)

    def indexes(self) -> dict[str, dict[str, Any]]:
        """The definitions by name, also those that queries have made."""
        return {each["Name"]: each for each in self.backend.indexes()}

    def studio(self) -> str:
        """The address of a page that shows this database. Without a server, this process serves it until `close`."""
        from pynori.api.page import page_path

        url = self.backend.server_url()
        return self._page.url if url is None else url + page_path(self.name)

    @cached_property
    def _page(self) -> Page:
        from pynori.api.page import Page

        self.backend.count()  # a closed database refuses
        page = Page(self.backend)
        self.connected.closers.callback(page.close)
        return page

    # ---- in memory and in folders alone

    @with_our_errors
    def changes(self, since: int = 0, *, limit: int | None = None) -> Scan[Item]:
        """What has changed since an etag: documents, and tombstones of deleted ones, in order of their etags.

        An item has kind (DOCUMENT or TOMBSTONE), id, etag, change_vector, collection, last_modified and json.
        """
        return begin_changes(self.backend.snapshot(), since, limit=limit, ends_snapshot=True).keeping(self.connected)

    def snapshot(self) -> Snapshot:
        """A view of this moment, for reads that have to agree. Close it, or use it in a `with` block."""
        return Snapshot(self.backend.snapshot(), self.connected)

    @property
    def last_etag(self) -> int:
        """Etag of the newest item; 0 when nothing was ever written."""
        return self.backend.last_etag()

    def statistics(self) -> DatabaseStatistics:
        """Counts and sizes of this moment, and counters since the files were opened."""
        return self.backend.statistics()

    def checkpoint(self) -> None:
        """Move committed changes from the journal to the data file. The engine does so by itself from time to time."""
        self.backend.checkpoint()
