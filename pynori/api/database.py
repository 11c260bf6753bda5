"""`Database`, the public class of an open database, whether that is in memory, in a folder or on a server.

Its methods validate their arguments, and delegate to a `Backend` through `Connected` (`connected.py`). Larger features
have modules of their own, which are imported at their first use to keep start-up fast.

Any thread may use a database, and each call blocks until it is done. A write returns when it is durable. It releases
the GIL while it waits, so the writes of several threads share commits. Errors are those of `pynori.errors`.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cached_property, partial
from types import UnionType
from typing import TYPE_CHECKING, Any, TypeVar, overload

from pynori.api import stored_forms
from pynori.api.backend import Backend, Command, Transaction
from pynori.api.batch import Batch, plain_id, put_command, with_stored_collections, write
from pynori.api.catalog import Declarations, declare, list_declarations, remove_declaration
from pynori.api.closing import Closing
from pynori.api.collection import Collection, IndexedFields, UniqueFields, collection_of, home_of
from pynori.api.connected import Connected, declaring_early, running_transactions
from pynori.api.document import Document
from pynori.api.documents import Documents
from pynori.api.keys import is_same_id
from pynori.api.models import DICTS
from pynori.api.options import Options
from pynori.api.records import Item, Stored, Written
from pynori.api.results import Results
from pynori.api.shield import shielded
from pynori.api.snapshot import Scan, Snapshot, scan_exactly
from pynori.api.tracing import trace_if_wanted
from pynori.api.watch import Watch
from pynori.api.write_order import ordered
from pynori.documents.unique_rules import UnfitRule
from pynori.errors import (
    CollectionMismatch,
    DuplicateValue,
    InvalidArgument,
    with_our_errors,
)
from pynori.limits import SESSION_REQUESTS_MAX

if TYPE_CHECKING:
    from pathlib import Path

    from typing_extensions import TypeForm

    from pynori.api.conflicts import ConflictedDocument
    from pynori.api.extensions import IndexState
    from pynori.api.hooks import Hooks
    from pynori.api.migrations.definitions import Migration, MigrationReport, MigrationState
    from pynori.api.page import Page
    from pynori.api.querying.conditions import Condition
    from pynori.api.session import Session
    from pynori.api.subscriptions import OnChange, Strategy, Subscription, SubscriptionState
    from pynori.documents.statistics import DatabaseStatistics

T = TypeVar("T")


class Database(Closing):
    """An open database, as returned by `pynori.open`.

    It is thread-safe, and every write is durable when the call returns. Use it as a context manager or call `close`.
    `len(db)` counts all documents, and `id in db` tests whether one exists.

    Attributes:
        name: The name of the database.
        directory: The folder of an embedded database, otherwise `None`.
        read: A function that returns the stored form of a document by id, or `None`. It is the fastest way to read:
            `db.read("orders/1").body["Freight"]` decodes only that field.
    """

    directory: Path | None = None
    # In the process that holds an embedded database, this is the engine's own method: a wrapper would double the time.
    read: Callable[[str], Stored | None]

    def __init__(self, backend: Backend, options: Options) -> None:
        self._use(Connected(backend, options, declare, stored_forms))

    def _use(self, connected: Connected) -> None:
        trace_if_wanted()
        self.name = connected.backend.name
        self.options = connected.options
        self.connected = connected
        self.read = connected.backend.reader(connected)
        connected.users.add(self)
        self._documents = Documents(self.connected, "", DICTS)

    @property
    def backend(self) -> Backend:
        return self.connected.backend

    def __reduce__(self) -> tuple[Any, ...]:
        return _over, (type(self), self.connected, self.directory)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.backend.location!r})"

    def _repr_html_(self) -> str:
        from pynori.api.notebook import table_html

        counts = self.collections()
        columns: dict[str, list[Any]] = {"collection": list(counts), "documents": list(counts.values())}
        return table_html(columns, len(counts), "collection", self.backend.location)

    def close(self) -> None:
        """Finish pending writes, end snapshots, scans and watches, and release the files. Closing twice is harmless."""
        self.connected.close()

    @cached_property
    def id(self) -> str:
        """The id of this copy of the database, as it appears in change vectors."""
        return self.backend.database_id()

    @overload
    def collection(
        self, kind: str, *, unique: UniqueFields = (), indexes: IndexedFields = ()
    ) -> Collection[Document]: ...
    @overload
    def collection(
        self,
        kind: type[T],
        name: str | None = None,
        *,
        unique: UniqueFields = (),
        indexes: IndexedFields = (),
        base: type[Any] | None = None,
        subclasses: Iterable[type[Any]] = (),
    ) -> Collection[T]: ...
    @overload
    def collection(
        self,
        kind: TypeForm[T],
        name: str | None = None,
        *,
        unique: UniqueFields = (),
        indexes: IndexedFields = (),
        base: type[Any] | None = None,
        subclasses: Iterable[type[Any]] = (),
    ) -> Collection[T]: ...
    @overload
    def collection(
        self,
        kind: type[Any] | UnionType,
        name: str | None = None,
        *,
        unique: UniqueFields = (),
        indexes: IndexedFields = (),
        base: type[Any] | None = None,
        subclasses: Iterable[type[Any]] = (),
    ) -> Collection[Any]: ...
    def collection(
        self,
        kind: Any,
        name: str | None = None,
        *,
        unique: UniqueFields = (),
        indexes: IndexedFields = (),
        base: type[Any] | None = None,
        subclasses: Iterable[type[Any]] = (),
    ) -> Collection[Any]:
        """Return a collection. It needs no creating: a collection exists as soon as it has a document.

        Args:
            kind: A collection name, for dicts, or a class: a dataclass, a `TypedDict`, or an attrs, msgspec or
                pydantic model. A union of classes, such as `Cat | Dog`, stores each object with its class.
            name: The collection name for a class. Default: the plural of the class name, such as `Products`.
            unique: Fields whose values must be unique in the collection. A tuple of fields is unique as a
                combination, and `Unique` adds options. The rule is stored, and binds every client from then on.
            indexes: Fields to index now, instead of when a query recurs. A tuple of up to four makes one index, and
                `"-created"` is in descending order.
            base: The class of the documents that have no mark, if the database cannot know it. This is stored, so one
                program needs to say it once.
            subclasses: Those whose objects may be stored with their further fields. They are stored in the same way.

        Raises:
            DuplicateValue: Stored documents break a new unique rule. `Collection.duplicates` lists them.
            InvalidArgument: The class reads a unique field in another way than its rule can.
            Unavailable: The database cannot be asked for a unique rule, or cannot store it now. Other failures of the
                request, such as `OutcomeNotKnown`, are raised too.
        """
        made = collection_of(self.connected, kind, name, unique, indexes, base, subclasses)
        self.connected.classes.homes.note(made.model, made.name)
        if unique or indexes:
            try:
                with declaring_early(has_rules=bool(unique)):
                    self.connected.declare(made.name, is_opening=True)
            except DuplicateValue, UnfitRule:
                self.connected.forget_declarations(made._declared_rules)
                raise
        return made

    # ---- reads

    def get(self, id: str) -> Document | None:
        """Return the document with this id from any collection, or `None`."""
        stored = self.read(id if type(id) is str else plain_id(id))
        if stored is not None and stored.id != id and not is_same_id(id, stored):
            stored = None
        if running_transactions.get():
            self._documents.guard([plain_id(id)], [stored])
        return None if stored is None else Document.of(stored)

    def get_json(self, id: str) -> bytes | None:
        """Return the document as JSON, including its `@metadata`, or `None`."""
        stored = self.read(id if type(id) is str else plain_id(id))
        if stored is not None and stored.id != id and not is_same_id(id, stored):
            stored = None
        if running_transactions.get():
            self._documents.guard([plain_id(id)], [stored])
        return None if stored is None else stored.json

    def __contains__(self, id: str) -> bool:
        head = self.backend.head(plain_id(id))
        if head is not None and not is_same_id(id, head):
            head = None
        self._documents.guard([plain_id(id)], [head])
        return head is not None

    def __len__(self) -> int:
        self.connected.guard_scan(None)
        return self.backend.count()

    def collections(self) -> dict[str, int]:
        """Return the number of documents in each non-empty collection, by collection name."""
        self.connected.guard_scan(None)
        return self.backend.whole_counts(None)

    def query(self, text: str, /, **parameters: Any) -> Results[Document]:
        """Run a full RQL query. The results reflect every write that this program made before the call.

        Example: `db.query("from Products where price > $least", least=10)`.

        Args:
            text: The query.
            parameters: The values of the `$name` parameters in the query.

        Raises:
            InvalidQuery: The query is malformed, or does not use one of the parameters.
            IndexDoesNotExist: The query names an unknown index.
            RequestTimeout: The index did not catch up within the timeout.
        """
        return self._documents.query(text, parameters)

    @with_our_errors
    def scan(
        self, *, prefix: str | None = None, collection: str | None = None, start_after: str = "", skip: int = 0,
        limit: int | None = None, newest_first: bool = False,
    ) -> Scan[Document]:  # fmt: skip
        """Iterate over documents without loading them all into memory. Later writes do not affect the iteration.

        If its server or its folder's holder is lost before all is read, it continues on the current data.
        Without arguments, all documents are returned in id order.

        Args:
            prefix: Return only documents whose id starts with this string. Case matters in a key after the slash.
            collection: Return only this collection, least recently changed first.
            start_after: Start after this id, for pagination.
            skip: The number of documents to skip.
            limit: The maximum number of documents.
            newest_first: Return the most recently changed documents first.
        """
        self.connected.guard_scan(
            collection if isinstance(collection, str) else None, prefix if isinstance(prefix, str) else ""
        )
        begin = partial(self.backend.scan, prefix, collection, start_after, newest_first=newest_first)
        return scan_exactly(begin, prefix, skip, limit).keeping(self.connected)

    def watch(
        self, collection: str | None = None, *, since: str | None = None, timeout: float | None = None
    ) -> Watch[Document]:
        """Return a change feed: an iterator that yields changes as they happen.

        If a document changes several times in quick succession, intermediate versions may be skipped.

        Args:
            collection: Report only changes in this collection.
            since: The `position` to resume after. `""` starts with the existing documents, and `None` starts now.
            timeout: Stop after this many seconds without a change. `None` waits forever.
        """
        if collection is not None:
            return home_of(self.connected, collection).watch(since=since, timeout=timeout)
        return Watch(self.connected, None, DICTS, since, timeout)

    @overload
    def subscribe(
        self,
        name: str,
        source: type[T] | Collection[T],
        condition: Condition | str = "",
        *,
        deletions: bool = False,
        start: str = "beginning",
        on_change: OnChange | None = None,
        batch_size: int = 256,
        strategy: Strategy = "concurrent",
        timeout: float | None = None,
        consumers: Sequence[str] | None = None,
    ) -> Subscription[T]: ...
    @overload
    def subscribe(
        self,
        name: str,
        source: str | UnionType | None = None,
        condition: Condition | str = "",
        *,
        deletions: bool = False,
        start: str = "beginning",
        on_change: OnChange | None = None,
        batch_size: int = 256,
        strategy: Strategy = "concurrent",
        timeout: float | None = None,
        consumers: Sequence[str] | None = None,
    ) -> Subscription[Any]: ...
    def subscribe(
        self,
        name: str,
        source: Any = None,
        condition: Condition | str = "",
        *,
        deletions: bool = False,
        start: str = "beginning",
        on_change: OnChange | None = None,
        batch_size: int = 256,
        strategy: Strategy = "concurrent",
        timeout: float | None = None,
        consumers: Sequence[str] | None = None,
    ) -> Subscription[Any]:
        """Return a worker of a durable subscription: `for batch in db.subscribe("invoices", Order, "total > 100")`.

        Every matching document is delivered at least once, and again after each change. The subscription is created if
        necessary. Its position belongs to its source, condition and `deletions`, so changing those needs `on_change`.

        Args:
            name: The name under which the database stores the position.
            source: A collection, its class or its name. Omit it to use an existing RQL subscription as it is.
            condition: An RQL `where` condition, followed by any other clauses, in which strings compare
                case-sensitively. Or a field expression, which this worker applies to the whole collection.
            deletions: Also deliver the deletions in the collection.
            start: Where a new subscription begins: `"beginning"`, `"now"` or a change vector.
            on_change: What to do if the stored definition differs: `"keep"` goes on from the position, and
                `"restart"` begins again at `start`. `None` refuses the change.
            batch_size: The maximum number of documents in a batch.
            strategy: What to do if there are other workers: `"concurrent"` shares the batches with them, `"wait"` waits
                until they have gone, `"exclusive"` fails, and `"take_over"` stops them.
            timeout: Stop after this many seconds without a batch. `0` stops when no documents are left, and `None`
                waits forever, also for servers that are down.
            consumers: The names of the tokens and certificates that alone may consume it. `None` keeps the present
                ones, and an empty list admits everybody with write permission.

        Raises:
            Conflict: The stored definition differs, and `on_change` is `None`.
            Forbidden: In the loop: the subscription names other consumers, or names none and the caller may not write.
            InvalidQuery: The condition is malformed, or not allowed in a subscription.
            SubscriptionInUse: In the loop: another worker has the subscription.
            SubscriptionClosed: In the loop: the subscription is disabled, or its workers were dropped.
            SubscriptionDoesNotExist: In the loop: the subscription does not exist.
        """
        from pynori.api.subscriptions import (
            Subscription,
            check_unfiltered,
            define,
            divided_condition,
            list_consumers,
            set_consumers,
        )

        consumer_names = list_consumers(consumers)
        if source is None:
            if not isinstance(condition, str) or condition or deletions or start != "beginning" or on_change:
                raise InvalidArgument("condition, deletions, start and on_change need a source, such as a collection")
            check_unfiltered(self.connected, name)
            set_consumers(self.connected, name, consumer_names)
            return Subscription(self.connected, name, DICTS, batch_size, strategy, timeout)
        collection = source if isinstance(source, Collection) else home_of(self.connected, source)
        text, accepts = divided_condition(collection.documents, condition)
        subscription = Subscription(
            self.connected, name, collection.model, batch_size, strategy, timeout, accepts, text
        )
        define(self.connected, name, text, deletions, start, on_change, consumer_names)
        set_consumers(self.connected, name, consumer_names)
        return subscription

    def subscriptions(self) -> list[SubscriptionState]:
        """Return the subscriptions with their lag and their workers, ordered by name."""
        from pynori.api.subscriptions import states

        return states(self.connected)

    @shielded("connected")
    def delete_subscription(self, name: str) -> None:
        """Delete a subscription and stop its workers. Deleting one that does not exist is harmless."""
        self.backend.operations.change_subscription("delete", {"Name": name})

    # ---- writes

    def put(
        self, id: str, value: Any, *, collection: str | None = None, expected_change_vector: str | None = None
    ) -> Written:
        """Create or replace the document with this id.

        Args:
            id: The document id. A number is appended to an id that ends with `/`, and `""` generates a GUID.
            value: A mapping, an instance of a supported class, or JSON as `bytes` or `str`.
            collection: The collection. By default it is taken from the value's metadata, the stored document,
                the class or the id prefix, in that order.
            expected_change_vector: Write only if the stored document has this change vector (optimistic
                concurrency). `""` requires that the document does not exist.

        Returns:
            The write result, with the final `id` and the new `change_vector`.

        Raises:
            ConcurrencyError: The document does not have the expected change vector.
            CollectionMismatch: The id belongs to a document in another collection.
            KeyCollision: Another document has an id that differs only in case.
            InvalidArgument: The value cannot be serialized.
            OutcomeNotKnown: The connection was lost, and the write may or may not be stored.
        """
        if (order := self.connected.backend.write_order).pending:
            order.admit()
        command = put_command(id, value, collection, expected_change_vector, self.connected.backend.is_local)
        try:
            return self.connected.put(command)
        except CollectionMismatch:
            if not command.keeps_collection:
                raise
        return self.connected.write(with_stored_collections(self.backend, [command]))[0]

    @ordered("connected")
    def delete(self, id: str, *, expected_change_vector: str | None = None) -> Written:
        """Delete a document. The result's `deleted` attribute is `False` if it did not exist.

        Raises:
            ConcurrencyError: The document does not have `expected_change_vector`.
        """
        self.connected.refuse_in_transaction([plain_id(id)])
        return self.backend.write(Transaction([Command(plain_id(id), None, expected_change_vector)]))[0]

    @ordered("connected")
    def update(
        self, /, id: str, change: Callable[[Document], Any] | Mapping[Any, Any] | None = None, *,
        expected_change_vector: str | None = None, **fields: Any,
    ) -> Written:  # fmt: skip
        """Change part of a document in any collection, as `Collection.update` does, and return the write result."""
        return self._documents.update(id, change, fields, expected_change_vector)[0]

    def conflicts(self, *, skip: int = 0, limit: int = 100) -> list[str]:
        """Return the ids of documents that are in conflict, in order. Queries and counts leave such documents out."""
        from pynori.api import conflicts

        return conflicts.list_ids(self.connected, skip, limit)

    def conflict(self, id: str) -> ConflictedDocument | None:
        """Return the versions of a document that is in conflict, or `None` if it is not."""
        from pynori.api import conflicts

        return conflicts.read(self.connected, id)

    @ordered("connected")
    def resolve_conflict(self, conflict: ConflictedDocument, value: Any) -> Written:
        """Replace the versions of a document with one value, unless they have changed since they were read.

        Args:
            conflict: A result of `conflict`.
            value: The new document, as for `put`, or `None` to delete it.

        Raises:
            ConcurrencyError: Another version has arrived, or the conflict is resolved already. Nothing is written.
        """
        from pynori.api import conflicts

        return conflicts.resolve(self.connected, conflict, value)

    def batch(self) -> Batch:
        """Start a batch: puts and deletes that are committed as one transaction at the end of a `with` block."""
        return Batch(self._write)

    @ordered("connected")
    def _write(self, transaction: Transaction) -> Sequence[Written]:
        return write(self.connected, transaction)

    def session(self, *, requests_max: int | None = SESSION_REQUESTS_MAX) -> Session:
        """Start a session: a unit of work that tracks the objects it loads and saves their changes together.

        Args:
            requests_max: The number of requests after which the session raises `LimitExceeded`, to catch N+1
                query patterns. `None` removes the limit.
        """
        from pynori.api.session import Session

        return Session(self.connected, self.session_hooks.copy(), requests_max)

    @ordered("connected")
    def transaction(self, function: Callable[[Session], T]) -> T:
        """Run a function in a session, commit its changes atomically, and return its result.

        The commit succeeds only if every document that the function read is unchanged, and its queries still have the
        same results. Otherwise the function runs again, so it must have no other side effects. Its exception is raised
        only if its reads still hold too.

        Raises:
            ConcurrencyError: Every attempt conflicted with another write.
            InvalidArgument: The function writes to this database without the session.
        """
        import inspect

        from pynori.api.transactions import attempts
        from pynori.runtime.scheduling.threads import sleep

        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise InvalidArgument("transaction() expects an ordinary function, got a generator. Return a list instead.")
        for attempt in attempts(self.connected, self.session_hooks):
            if attempt.precedence.is_due:
                attempt.precedence.take()
            try:
                result = attempt.run(function)
            except Exception as error:
                if attempt.has_read_consistently(error):
                    raise
            else:
                if hasattr(result, "__await__"):
                    raise InvalidArgument(
                        "transaction() expects an ordinary function, got a coroutine. Use pynori.aopen()."
                    )
                if attempt.commit():
                    return result
            finally:
                attempt.precedence.end()
                attempt.end()
            sleep(attempt.pause_ms)
        raise AssertionError("the last try returns or raises")

    @cached_property
    def session_hooks(self) -> Hooks:
        """The hooks that every new session starts with."""
        from pynori.api.hooks import Hooks

        # If several threads ask at once, all get the first one's object, so that no hook is added to a discarded one.
        hooks: Hooks = vars(self).setdefault("session_hooks", Hooks())
        return hooks

    # ---- migrations

    @ordered("connected")
    def migrate(
        self,
        migrations: Iterable[Migration],
        *,
        dry_run: bool = False,
        progress: bool | Callable[[MigrationReport], object] = False,
    ) -> list[MigrationReport]:
        """Run the unfinished migrations of a list in order, and return a report for each that this call has worked on.

        Call it at every start, from any number of processes. One of them runs a migration while the others wait. An
        interrupted migration resumes where it stopped.

        Args:
            migrations: The migrations, oldest first.
            dry_run: Write nothing, and report what would change or fail.
            progress: `True` shows a bar on a terminal. A function is called with the report after each step.

        Raises:
            InvalidArgument: The list contradicts the order that the database has recorded.
        """
        from pynori.api.migrations.calls import migrate_all

        return migrate_all(self.connected, migrations, dry_run, progress)

    def migrations(self) -> list[MigrationState]:
        """Return the migrations that have begun or finished, in order. Those of `Collection.migrate` come first."""
        from pynori.api.migrations.history import read_history

        return [state for state, _ in read_history(self.backend)]

    # ---- indexes

    @shielded("connected")
    def put_index(
        self, /, name: str, *maps: str, reduce: str | None = None, fields: Mapping[str, Any] | None = None,
        **more: Any,
    ) -> None:  # fmt: skip
        """Create a static index, or replace one when its new definition has caught up. An identical one has no effect.

        Args:
            name: The index name.
            maps: One or more map functions in JavaScript or C#.
            reduce: The reduce function of a map-reduce index.
            fields: Options by field name, such as `{"name": {"Indexing": "Search"}}`.
            more: Other properties of the JSON index definition.

        Raises:
            CompilationError: The definition does not compile.
        """
        definition = {"Name": name, "Maps": list(maps), "Reduce": reduce, "Fields": dict(fields or {}), **more}
        self.backend.put_indexes([definition])

    @shielded("connected")
    def delete_index(self, name: str) -> None:
        """Delete an index, or remove a unique rule or a declared index by its name in `catalog`.

        An automatic index is rebuilt by the next query that needs it.
        """
        self.connected.declare()  # With asyncio, an earlier declaration may be pending.
        if not remove_declaration(self.backend, name):
            self.backend.delete_index(name)

    def catalog(self) -> dict[str, Declarations]:
        """Return the unique rules and the declared indexes of each collection that has some."""
        self.connected.declare()
        return list_declarations(self.backend)

    def indexes(self) -> dict[str, dict[str, Any]]:
        """Return the definitions of all static and automatic indexes, by name."""
        return {definition["Name"]: definition for definition in self.backend.indexes()}

    def index_state(self, name: str) -> IndexState:
        """Return the state of an index and its errors. `Results.index` names the index that a query used.

        Raises:
            IndexDoesNotExist: There is no such index.
        """
        from pynori.api.extensions import IndexState

        if name.startswith("collection/") and name not in self.indexes():
            # A scan is never stale and keeps no entries. One that meets an error builds an index instead.
            return IndexState(name, "Normal", False, 0, [])
        statistics = self.backend.operations.index_state(name)
        errors = [(error["Document"] or "", error["Error"]) for error in statistics["Errors"]]
        return IndexState(
            statistics["Name"], statistics["State"], statistics["IsStale"], statistics["EntriesCount"], errors
        )

    @shielded("connected")
    def reset_index(self, name: str) -> None:
        """Rebuild an index from the documents, which also clears its errors."""
        self.backend.operations.reset_index(name)

    def set_compression(self, collections: bool | Iterable[str], *, revisions: bool = True) -> None:
        """Choose the collections whose documents are stored compressed from now on, by any program.

        Args:
            collections: Their names, which replace the earlier ones. True means all collections, and False none.
            revisions: Compress their revisions too.
        """
        if isinstance(collections, str) or not isinstance(collections, bool | Iterable):
            raise InvalidArgument(f"collections must be True, False or a list of names, got {collections!r:.60}")
        names = [] if isinstance(collections, bool) else list(collections)
        if not all(isinstance(name, str) for name in names):
            raise InvalidArgument(f"the names of collections must be strings, got {names!r:.60}")
        setting = {"Collections": names, "CompressAllCollections": collections is True, "CompressRevisions": revisions}
        self.backend.operations.configure("DocumentsCompression", setting)

    def compression(self) -> bool | list[str]:
        """Return the names of the compressed collections, True if all are compressed, or False if none is."""
        setting = self.backend.operations.configuration("DocumentsCompression") or {}
        return bool(setting.get("CompressAllCollections")) or setting.get("Collections") or False

    def backup(self, folder: str | os.PathLike[str], *, incremental: bool = False) -> str:
        """Back up the database while it is in use, and return the path of the new file. See `pynori.restore`.

        Args:
            folder: The folder for backups. For a database on a server, it is on the server's disk.
            incremental: Store only the changes since the latest backup in that folder, if there is one.
        """
        if "://" in (place := os.fspath(folder)):
            raise InvalidArgument(f"backup() expects a folder, got '{place}'. For a bucket, run `pynori backup`.")
        place = os.path.abspath(place)
        return os.path.join(place, self.backend.operations.back_up_to(place, incremental))

    def studio(self) -> str:
        """Return the URL of the Studio for this database. An embedded database serves it until `close`."""
        from pynori.api.page import page_path

        url = self.backend.server_url()
        return self._page.url if url is None else url + page_path(self.name)

    @cached_property
    def _page(self) -> Page:
        from pynori.api.page import Page

        self.backend.count()  # Raises if the database is closed.
        page = Page(self.backend)
        self.connected.closers.callback(page.close)
        return page

    # ---- only for embedded databases

    @with_our_errors
    def changes(self, since: int = 0, *, limit: int | None = None) -> Scan[Item]:
        """Iterate over the documents and tombstones written after the etag `since`. Embedded databases only.

        Each item has `kind` (`"DOCUMENT"` or `"TOMBSTONE"`), `id`, `etag`, `change_vector`, `collection`,
        `last_modified` and `json`. Raises `PositionTooOld` if tombstones after `since` have been purged.
        """
        return self.connected.change_scans.begin(
            self.connected, self.backend.snapshot(), since, limit, ends_snapshot=True
        )

    def snapshot(self) -> Snapshot:
        """Return a consistent read-only view of the database. Close it promptly. Embedded databases only."""
        return Snapshot(self.backend.snapshot(), self.connected, self.connected.options.allow_partial)

    @property
    def last_etag(self) -> int:
        """The etag of the most recent write, or 0 in a new database. Embedded databases only."""
        return self.backend.last_etag()

    def statistics(self) -> DatabaseStatistics:
        """Return current counts and sizes, and activity counters since opening. Embedded databases only."""
        return self.backend.statistics()

    def checkpoint(self) -> None:
        """Move committed changes from the journal to the data file now, not later. Embedded databases only."""
        self.backend.checkpoint()


def _over(kind: type[Database], connected: Connected, directory: Path | None) -> Database:
    """Rebuild a Database that was pickled and sent to this process."""
    database = kind.__new__(kind)
    database.directory = directory
    database._use(connected)
    return database
