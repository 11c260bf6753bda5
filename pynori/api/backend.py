"""The interface between the Python API and the place where a database's data is.

The classes that users see, such as `Database` and `Collection`, are written against `Backend`. There are three
backends: `embed/held.py` for files that this process has open, `embed/joined.py` for a folder that another process has
open, and `client/backend.py` for servers. Any thread may call a backend. Its methods block, and raise the errors of
`pynori.errors`.

A backend answers *questions*, which are a `Load` or a `Query`, and writes a `Transaction`, which is a list of
`Command`s. `Operations` has everything else that it can do.

`Connected` wraps the backend of an open database, and has the logic that is the same for all backends: declaring unique
fields, deleting expired documents that are in the way of a write, tracking what the function of `Database.transaction`
reads (`Running`), and reconnecting after a fork or in another process.
"""

from __future__ import annotations

import atexit
import os
import socket
import threading
import warnings
import weakref
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, suppress
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

import msgspec

import pynori
from pynori import limits
from pynori.api.document import METADATA, Document, body_of, is_due, stored_members
from pynori.api.names import folded, is_possible_id
from pynori.api.options import Options
from pynori.api.records import ReceivedDocument, Stored, Written
from pynori.api.snapshot import Scan, SnapshotSource, begin_scan
from pynori.documents.wire import ChangePage, SeriesArrays
from pynori.errors import (
    ConcurrencyError,
    DocumentConflict,
    DuplicateValue,
    InvalidArgument,
    LimitExceeded,
    OperationFailed,
    TimeoutExpired,
    engine_errors,
    from_engine,
    with_our_errors,
)
from pynori.runtime.scheduling.threads import run_aside
from pynori.runtime.system.rand import SystemRand
from pynori.runtime.threadsafe.locking import Locked
from pynori.runtime.threadsafe.weak_set import SharedWeakSet
from pynori.runtime.time.backoff import Backoff

if TYPE_CHECKING:
    from pynori_core.documents import Batch

    from pynori.documents.statistics import DatabaseStatistics

T = TypeVar("T")
CANDIDATES_COUNTED_AT_CLOSE_MAX = 100_000  # about a second
TOO_MANY_OUTSIDE_READS = (
    "a transaction has read more than TRANSACTION_OUTSIDE_READS_MAX documents past its session, and does not guard "
    "further ones. Read through the session."
)
HANDED_OVER = "the batch is already committed. Start a new batch."
# The unique rules of a database. By lower-case collection, each tuple of fields that are unique together, with the name
# of its index.
Rules = dict[str, dict[tuple[str, ...], str]]
Declaration = tuple[str, tuple[str, ...]]  # A collection, and fields that are unique together in it.
Amounts = Sequence[tuple[str, float, float]]  # a property, what is added to it, and its value while it has none
# The calls of `Database.transaction` whose functions this thread or task is inside, innermost last.
running_transactions: ContextVar[tuple[Running, ...]] = ContextVar("running_transactions", default=())


class Running:
    """The state of a `Database.transaction` while its function runs.

    `reads` maps the lower-case id of each document that the function has read to its change vector, or to "" if there
    was no such document. An *outside read* is one that the function made without its session, for example with
    `db.get`.
    """

    def __init__(self, database: Connected, reads: dict[str, str]) -> None:
        self.database: Connected | None = database  # None once the function has ended, which its tasks may outlive
        self.reads = reads
        # The id of a document that the function has read, and then overwritten outside the transaction.
        self.overwritten_id = ""
        self.outside_ids: set[str] = set()  # The ids in `reads` that were first read by an outside read.
        self._has_warned = False

    def note_outside(self, id: str, change_vector: str) -> None:
        """Record an outside read, so that the commit checks it. Beyond a limit, warn once and record no more."""
        if (key := folded(id)) in self.reads or not (change_vector or is_possible_id(key)):
            return
        if len(self.outside_ids) < limits.TRANSACTION_OUTSIDE_READS_MAX:
            self.reads[key] = change_vector
            self.outside_ids.add(key)
        elif not self._has_warned:
            self._has_warned = True
            warnings.warn(TOO_MANY_OUTSIDE_READS, RuntimeWarning, stacklevel=1)


class Command(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A put, or a delete if `body` is None."""

    id: str
    body: bytes | None
    expected: str | None = None  # The expected change vector. "" means that the document must not exist.
    keeps_collection: bool = False  # The caller has named no collection, so a stored document keeps its own.
    is_generated: bool = False  # The id was generated for this put, so no other client has it.


WriteCheck = Callable[["Connected", Sequence[Command]], None]


class Transaction:
    """Commands that are written together. A transaction can be written only once.

    `checks` maps ids to the change vectors that those documents must have, or to "" if they must not exist. With
    `is_native`, the engine's batch is built as the commands are added, so an invalid command fails at once instead of
    at the write.
    """

    __slots__ = ("_adding", "_is_closed", "_native", "checks", "commands", "size_bytes")

    def __init__(
        self, commands: Iterable[Command] = (), checks: dict[str, str] | None = None, is_native: bool = False
    ) -> None:
        self.commands: list[Command] = []
        self.checks = checks or {}
        self.size_bytes = 0
        self._native = self._new_native() if is_native else None
        self._is_closed = False
        self._adding = threading.Lock()  # coroutines add from several threads
        for command in commands:
            self.add(command)

    def add(self, command: Command) -> None:
        """Add a command. Raises InvalidArgument, InvalidJson or LimitExceeded, and adds nothing then."""
        if self._is_closed:
            raise InvalidArgument(HANDED_OVER)
        with self._adding:
            if self._native is not None:
                _add_native(self._native, command)
            elif not isinstance(command.id, str):
                raise InvalidArgument(f"an id must be a string, got {command.id!r:.60}")
            elif (size := len(command.id.encode(errors="replace"))) > limits.ID_SIZE_BYTES_MAX:
                raise LimitExceeded(f"a document id must have at most {limits.ID_SIZE_BYTES_MAX} bytes, got {size}")
            self.commands.append(command)
            self.size_bytes += len(command.body or b"") + len(command.id)

    def extend(self, puts: list[Command]) -> None:
        """Add puts under generated ids to a new transaction. They are checked when it is written."""
        assert self._native is None and not self._is_closed
        self.commands += puts
        self.size_bytes += sum([len(put.body or b"") for put in puts])

    @with_our_errors
    def _new_native(self) -> Batch:
        from pynori_core.documents import Batch

        batch = Batch()
        for id, change_vector in self.checks.items():
            batch.check(id, change_vector)
        for command in self.commands:
            _add_native(batch, command)
        return batch

    @property
    def native(self) -> Batch:
        """The engine's batch, which has the checks and then the commands."""
        if self._native is None:
            self._native = self._new_native()
        return self._native

    def close(self) -> None:
        """Refuse further commands. A second call raises InvalidArgument, unless the transaction is empty."""
        if self._is_closed and self.commands:
            raise InvalidArgument(HANDED_OVER)
        self._is_closed = True


def _add_native(batch: Batch, command: Command) -> None:
    try:
        if command.body is None:
            batch.delete(command.id, command.expected)
        else:
            batch.put(command.id, command.body, command.expected)
    except engine_errors() as error:
        raise from_engine(error) from error


def pause_ms(attempt: int) -> float:
    """Return a random time to wait after a conflict, which grows with `attempt`, so that the writers do not collide
    again.
    """
    backoff = Backoff(first_ms=2, longest_ms=limits.TRANSACTION_PAUSE_MS_MAX)
    return SystemRand().below(1_000) / 1_000 * backoff.nth_ms(attempt)


class Load(msgspec.Struct, frozen=True, tag=True):
    """A request for documents by id. `includes` are paths in them, at which the ids of further documents are found."""

    ids: tuple[str, ...]
    includes: tuple[str, ...] = ()


class Query(msgspec.Struct, frozen=True, tag=True):
    """A request to run a query. `body` is the JSON body of `POST /queries`."""

    body: bytes


Question = Load | Query


class Operations(Protocol):
    """What a backend offers apart from reading and writing whole documents.

    The times of time series are in milliseconds since the year 1.
    """

    def change_matching(self, query: bytes, patches: bool) -> int:
        """Patch or delete the documents that a query finds, and return their number. `query` is the request's JSON."""

    def configuration(self, field: str) -> dict[str, Any] | None:
        """Return a field of the database record, such as `Expiration` or `Revisions`, or None if it is not set."""

    def configure(self, field: str, value: dict[str, Any]) -> None: ...
    def validate_schema(self, order: dict[str, Any]) -> dict[str, Any]:
        """Check stored documents against a schema. The order and the result are those of the server's route."""

    def index_state(self, name: str) -> dict[str, Any]:
        """Return the statistics of an index in the form of a server's response, with its `Errors`."""

    def reset_index(self, name: str) -> None: ...
    def conflicted_ids(self, skip: int, limit: int) -> list[str]: ...
    def conflict_versions(self, id: str) -> list[tuple[bytes | None, str, str, str]]:
        """Return the JSON, change vector, time and collection of each version. A deletion has no JSON."""

    def counters(self, id: str) -> dict[str, int]: ...
    def add_to_counter(self, id: str, name: str, delta: int) -> int: ...
    def delete_counter(self, id: str, name: str) -> None: ...
    def put_attachment(self, id: str, name: str, content_type: str, source: Callable[[], Iterator[bytes]]) -> None: ...
    def read_attachment(self, id: str, name: str, start: int, end: int) -> tuple[str, bytes]:
        """Return the hash of an attachment's whole content, and the bytes of a range. The hash is "" if it does not
        exist.
        """

    def delete_attachment(self, id: str, name: str) -> None: ...
    def revisions(self, id: str, skip: int, limit: int) -> list[bytes]: ...
    def append_series(self, id: str, name: str, times: bytes, values: bytes, tag: str | None) -> None:
        """Append entries. `times` is an ascending array of int64, and `values` has a row of float64 for each time."""

    def read_series(self, id: str, name: str, low: int, high: int) -> SeriesArrays:
        """Return the first page of the entries from `low` to `high`."""

    def delete_series(self, id: str, name: str, low: int, high: int) -> None: ...
    def subscriptions(self, name: str) -> list[dict[str, Any]]:
        """Return the status of the named subscription, or of all if `name` is "", in the form of a server's
        response.
        """

    def change_subscription(self, action: str, options: dict[str, Any]) -> None:
        """Create, update, drop or delete a subscription, as `action` says. `options` are a server's, and include
        `Name`.
        """

    def back_up_to(self, folder: str, incremental: bool) -> str:
        """Write a backup into a folder, and return the path of its file relative to that folder."""


class _Turns(Locked):
    """One lock for each document that threads of this process compete to update. A lock lives while a thread has it."""

    def __init__(self) -> None:
        super().__init__()
        self._by_key: weakref.WeakValueDictionary[str, threading.RLock] = weakref.WeakValueDictionary()

    def find(self, key: str) -> threading.RLock | None:
        with self._lock:
            return self._by_key.get(key)

    def find_or_add(self, key: str) -> threading.RLock:
        with self._lock:
            return self._by_key.setdefault(key, threading.RLock())


class Backend(ABC):
    """One open database, wherever its data is."""

    name: str
    location: str  # a folder, mem:// or an address
    is_local = False  # This process has the files open, so a read takes microseconds.
    is_remote = False  # It is on a server, where a check within a write is cheaper than a read before it.
    # The size of each transaction, when a call divides many writes into several.
    batch_size_bytes = limits.PUT_MANY_SIZE_BYTES
    operations: Operations
    # The unique fields that hold strings, as (lower-case collection, field). In them, two spellings of one time are two
    # values.
    spelt_fields: frozenset[tuple[str, str]] = frozenset()

    def __init__(self, timeout_ms: int) -> None:
        self.timeout_ms = timeout_ms  # the `timeout` with which the database was opened
        self._turns = _Turns()

    @abstractmethod
    def close(self) -> None:
        """Close the database. Closing twice is harmless."""

    @abstractmethod
    def release(self) -> None:
        """Stop the background work, because the program is ending. Its last functions may still make calls
        afterwards.
        """

    @abstractmethod
    def database_id(self) -> str: ...

    def format_file(self, documents: Sequence[bytes], form: str) -> bytes:
        """Write the JSON of documents as a file in the format json or csv, for the Studio of an embedded database."""
        raise InvalidArgument("a server writes its exports itself")

    def server_url(self) -> str | None:
        """Return the address of a node that serves the Studio, or None if the database has no server."""
        return None

    # ---- documents

    @abstractmethod
    def read(self, id: str) -> Stored | None: ...

    def reader(self, kept: object) -> Callable[[str], Stored | None]:
        """Return the fastest function that does what `read` does. The function keeps the object `kept` alive."""

        def read(id: str, _: object = kept) -> Stored | None:
            return self.read(id)

        return read

    def read_latest(self, id: str) -> Stored | None:
        """Read a document from the node that the next write will go to, without a cache.

        With cluster-wide writes, the cluster *confirms* this read, which means that it reflects all earlier such
        writes.
        """
        return self.read(id)

    def head(self, id: str) -> Stored | None:
        """As `read_latest`, but the JSON may be left out."""
        return self.read_latest(id)

    def read_unconfirmed(self, id: str) -> Stored | None:
        """As `read_latest`, for a call that writes nothing and so must work without a quorum."""
        return self.read_latest(id)

    def head_unconfirmed(self, id: str) -> Stored | None:
        """As `read_unconfirmed`, but the JSON may be left out."""
        return self.head(id)

    @abstractmethod
    def ask(self, questions: Sequence[Question]) -> list[bytes]:
        """Answer some questions with one request. Each response is JSON with `Results` and `Includes`."""

    def ask_latest(self, question: Question) -> bytes:
        """As `ask`, from where the next write will go, and confirmed as `read_latest` is."""
        return self.ask([question])[0]

    def ask_stamped(self, query: Query, is_latest: bool = False) -> tuple[bytes, str]:
        """As `ask` or `ask_latest`, and also return a stamp that is equal for queries that have read the same
        documents. The stamp is "" if the database gives none.
        """
        return self.ask_latest(query) if is_latest else self.ask([query])[0], ""

    @abstractmethod
    def hold_moment(self, queries: Sequence[Query], is_latest: bool = False) -> str:
        """Make the database hold a snapshot with the indexes that some queries need. Return its id, or "" if the
        database cannot do that. Raises PreconditionFailed if another attempt may succeed.
        """

    @abstractmethod
    def ask_held(self, moment_id: str, query: Query) -> bytes:
        """Run a query on a held snapshot. Raises PreconditionFailed if that is gone, or lacks the query's index."""

    @abstractmethod
    def release_moment(self, moment_id: str) -> None: ...

    def ask_for_session(self, questions: Sequence[Question]) -> list[bytes]:
        """As `ask`, but confirmed as `read_latest` is.

        A session does not write a value that it finds already stored, so a stale read could make it skip a write.
        """
        return self.ask(questions)

    def await_replicas(self) -> None:  # noqa: B027
        """Wait for `wait_for_replicas` as a write does. This is for a call that wrote nothing because its work was
        done.
        """

    @abstractmethod
    def write(self, transaction: Transaction) -> Sequence[Written]: ...

    def transaction(self, checks: dict[str, str] | None = None) -> Transaction:
        return Transaction(checks=checks)

    def delete_expired(self, versions: Sequence[Stored]) -> None:
        """Delete expired documents ahead of a write. If expiration or another writer has changed one first, delete
        none.

        A timeout is ignored, because it means that the deletion is stored but not yet replicated. The write that
        follows waits for the replicas itself.
        """
        with suppress(ConcurrencyError, TimeoutExpired):
            self.write(Transaction([Command(stored.id, None, stored.change_vector) for stored in versions]))

    def require_versions(self, transaction: Transaction) -> None:
        """Raise ConcurrencyError if a transaction is based on an outdated version of a document.

        Call this before refusing the transaction for a duplicate value. If the caller retries with the current version,
        there may be no duplicate any more.
        """
        versions = {command.id: command.expected for command in transaction.commands if command.expected}
        if not (versions := transaction.checks | versions):  # as in a write, a failed check is reported first
            return
        try:
            texts = msgspec.json.decode(self.ask_latest(Load(tuple(versions))), type=_Loaded).results
        except DocumentConflict:  # the transaction may be its resolution
            return
        documents = [ReceivedDocument.of(text) for text in texts if len(text) > len(b"null")]
        current = {folded(document.id): document.change_vector for document in documents}
        for id, expected in versions.items():
            if (actual := current.get(folded(id), "")) != expected:
                message = f"document '{id}' must have the change vector '{expected}', got '{actual}'"
                raise ConcurrencyError(message, document_id=id, expected=expected, actual=actual)

    def put(self, command: Command) -> Written:
        return self.write(Transaction([command]))[0]

    def retried(self, id: str, attempt: Callable[[], T]) -> T:
        """Call `attempt`, which reads and writes the document `id`, and repeat it while it raises ConcurrencyError.

        After a conflict, the threads of this process take a lock for that document, so that they stop colliding.
        """
        turn = self._turns.find(key := folded(id))
        for tries_left in reversed(range(limits.UPDATE_TRIES_MAX)):
            has_turn = turn is not None and turn.acquire(timeout=limits.UPDATE_TURN_WAIT_MS / 1_000)
            try:
                return attempt()
            except ConcurrencyError:
                if not tries_left:
                    raise
            finally:
                if turn is not None and has_turn:
                    turn.release()
            turn = self._turns.find_or_add(key)
        raise AssertionError("the last try returns or raises")

    def increment(
        self, id: str, collection: str, amounts: Amounts, put: Callable[[Command], Written] | None = None
    ) -> Stored | None:
        """Add to properties of a document atomically, and return its new version, or None if it is not in the
        collection.

        `put` replaces `self.put` for the write.
        """

        def attempt() -> Stored | None:
            stored = self.read_latest(id)
            if stored is None or folded(stored.collection) != folded(collection):
                return None
            members, metadata = stored_members(stored.json)
            for name, amount, default in amounts:
                held = msgspec.json.decode(members.get(name, b"null"))
                if held is not None and type(held) not in (int, float):
                    raise InvalidArgument(f"increment() needs a number in '{name}', got {held!r:.60}")
                members[name] = (default if held is None else held) + amount
                if abs(members[name]) == float("inf"):
                    raise InvalidArgument(f"the sum in '{name}' must be finite, got {members[name]}")
            body = body_of(members | {METADATA: metadata}, stored.collection)
            return ReceivedDocument.written((put or self.put)(Command(stored.id, body, stored.change_vector)), body)

        return self.retried(id, attempt)

    def new_id(self, prefix: str, waiting_in: object = None) -> str:
        """Return one new id.

        `waiting_in` is the batch or session that will write the document later. It cannot switch to another id by then,
        so the backend should first check that the id is not in use.
        """
        return self.new_ids(prefix, 1)[0]

    @abstractmethod
    def new_ids(self, prefix: str, count: int) -> list[str]:
        """Return ids such as `products/1-A`, which nobody else will get. `prefix` includes its slash."""

    @abstractmethod
    def collections(self) -> dict[str, int]: ...

    def count(self) -> int:
        return sum(self.collections().values())

    def scan(
        self, prefix: str | None, collection: str | None, start_after: str, skip: int, limit: int | None,
        newest_first: bool,
    ) -> Scan[Document]:  # fmt: skip
        return begin_scan(
            self.snapshot(), prefix=prefix, collection=collection, start_after=start_after, skip=skip, limit=limit,
            newest_first=newest_first, ends_snapshot=True,
        )  # fmt: skip

    @abstractmethod
    def changes_after(self, position: str | None, collection: str | None, wait_ms: int) -> ChangePage:
        """As `pynori.documents.watching.changes_after`. Without a change it waits for one, up to `wait_ms`."""

    @abstractmethod
    def worker_socket(self, turn: int) -> socket.socket:
        """Return a new connection for a subscription worker. May also raise OSError.

        `turn` counts the attempts, so that the nodes are tried in turn.
        """

    @abstractmethod
    def parcel_after(self, etag: int) -> bytes:
        """As `pynori.documents.transfer.parcel_after`."""

    @abstractmethod
    def parcel_of_chunks(self, names: bytes) -> bytes: ...

    @abstractmethod
    def put_parcel(self, parcel: bytes) -> None: ...

    # ---- indexes

    @abstractmethod
    def indexes(self) -> list[dict[str, Any]]: ...

    @abstractmethod
    def put_indexes(self, definitions: list[dict[str, Any]]) -> None: ...

    @abstractmethod
    def delete_index(self, name: str) -> None: ...

    @abstractmethod
    def unique_fields(self) -> Rules:
        """Return the unique fields that are declared now. Every write of the backend keeps their values unique."""

    @abstractmethod
    def declare_unique(self, collection: str, fields: Sequence[str]) -> None: ...

    # ---- what only an embedded database offers

    @abstractmethod
    def snapshot(self) -> SnapshotSource: ...

    @abstractmethod
    def last_etag(self) -> int: ...

    @abstractmethod
    def statistics(self) -> DatabaseStatistics: ...

    @abstractmethod
    def checkpoint(self) -> None: ...


class _Loaded(msgspec.Struct, rename="pascal"):
    results: list[msgspec.Raw]


class Closable(Protocol):
    def close(self) -> None: ...


class PendingCount(Protocol):
    def settle(self, candidates_max: int) -> int: ...


def _close_all(links: SharedWeakSet[Closable]) -> None:
    for link in links.members():
        link.close()


class Connected(Locked):
    """An open backend, with the state that all API objects of one database share.

    Every collection, session and scan that needs the backend refers to this object. When the last reference is dropped,
    the backend is closed.
    """

    def __init__(self, backend: Backend, options: Options) -> None:
        super().__init__()  # the lock guards the changes of `unique`, `_has_declared`, `_checks`, `spelt_fields`
        self.options = options
        # The unique fields that this program has declared, and whether each declaration is stored yet.
        self.unique: dict[Declaration, bool] = {}
        self._has_declared = True
        self._checks: dict[Declaration, WriteCheck] = {}  # replaced, never changed
        self.reopen: Callable[[], Backend] | None = None  # Returns a new backend for the child of a fork.
        # Objects whose attribute `read` comes from the backend, and is replaced with it after a fork.
        self.users: SharedWeakSet[Any] = SharedWeakSet()
        self.closers = ExitStack()
        # The connections of subscription workers, which are closed with the database.
        self.links: SharedWeakSet[Closable] = SharedWeakSet()
        # The totals that are not counted yet, of the results that the program still holds.
        self.late_counts: SharedWeakSet[PendingCount] = SharedWeakSet()
        self._expires = False
        self._use(backend)
        self.closers.callback(_close_all, self.links)
        self._finalizer = weakref.finalize(self, run_aside, self.closers.close)
        self._finalizer.atexit = False
        _in_use.add(self)

    def _use(self, backend: Backend) -> None:
        backend.spelt_fields = getattr(self, "backend", backend).spelt_fields
        self.backend = backend
        self.read = backend.reader(None)
        self.closers.callback(backend.close)
        for each in self.users.members():
            each.read = backend.reader(self)

    def close(self) -> None:
        try:
            self._settle_totals()
        finally:
            if self._finalizer.detach() is not None:
                _in_use.discard(self)
                self.closers.close()

    def _settle_totals(self) -> None:
        """Count the outstanding totals before the database closes, within a budget, so that they remain readable."""
        candidates_left = CANDIDATES_COUNTED_AT_CLOSE_MAX
        for count in self.late_counts.members():
            self.late_counts.discard(count)
            candidates_left -= count.settle(candidates_left)

    def __reduce__(self) -> tuple[Any, ...]:
        if self.backend.location.startswith("mem:"):
            raise TypeError("an in-memory database cannot be passed to another process. Use a folder.")
        return _reconnected, (self.backend.location, self.options, list(self.unique))

    def running_transaction(self) -> Running | None:
        """Return the innermost transaction of this database whose function the caller is inside, or None."""
        for running in reversed(running_transactions.get()):
            if running.database is self:
                return running
        return None

    def is_in_transaction(self) -> bool:
        return self.running_transaction() is not None

    def note_read(self, *versions: Stored) -> None:
        """If the caller is inside a transaction's function, make the commit check that these versions are unchanged."""
        if running_transactions.get() and (running := self.running_transaction()) is not None:
            for stored in versions:
                if stored.id and stored.change_vector:
                    running.note_outside(stored.id, stored.change_vector)

    def refuse_in_transaction(self, ids: Iterable[str] = ()) -> None:
        """Raise InvalidArgument if the caller is inside the function of a transaction of this database.

        Call it before any write that bypasses a session. Such a write would be repeated with each attempt, and never
        undone.
        """
        if not running_transactions.get():
            return
        if self.is_in_transaction():
            raise InvalidArgument(
                "a write in the function of a transaction must go through its session. Change the objects that "
                "the session returns, or use its put(), delete() and where(). Do not call save()."
            )
        self.note_independent_write(ids)

    def note_independent_write(self, ids: Iterable[str]) -> None:
        """Record a write of these ids in each surrounding transaction of the same database that has read one of them.

        Such a transaction conflicts with its own function, so retrying it will not help.
        """
        surrounding = [running for running in running_transactions.get() if self._is_same(running.database)]
        for id in ids if surrounding else ():
            for running in surrounding:
                if folded(id) in running.reads:
                    running.overwritten_id = id

    def _is_same(self, other: Connected | None) -> bool:
        location = self.backend.location
        is_shared = other is not None and other.backend.location == location and not location.startswith("mem:")
        return other is self or is_shared

    def write(self, transaction: Transaction) -> Sequence[Written]:
        """Write a transaction, after storing any pending declarations of unique fields and running this program's
        checks.

        If it fails because an expired document has the id of a new one, delete that document and try once more.
        """
        self.refuse_in_transaction(command.id for command in transaction.commands)
        if not self._has_declared:
            self.declare()
        if self._checks:
            self._check(transaction)
        try:
            return self.backend.write(transaction)
        except ConcurrencyError:
            if not self._make_room(transaction.commands):
                raise
        return self.backend.write(Transaction(transaction.commands, transaction.checks))

    def write_short_keys(self, transaction: Transaction) -> Sequence[Written]:
        """Write a transaction whose only checks are that the alternative ids of its short keys are free
        (`documents.py`).

        If the backend does not support checks, write it without them.
        """
        try:
            return self.write(transaction)
        except InvalidArgument:
            if not transaction.checks:
                raise
        # The holder of the folder may have version 0.1.0, which knows no checks. Any other error occurs again.
        return self.write(Transaction(transaction.commands))

    def put(self, command: Command) -> Written:
        if running_transactions.get():
            self.refuse_in_transaction([command.id])
        if not self._has_declared:
            self.declare()
        if self._checks:
            self._check(Transaction([command]))
        try:
            return self.backend.put(command)
        except ConcurrencyError:
            if not self._make_room([command]):
                raise
        return self.backend.put(command)

    def _make_room(self, commands: Sequence[Command]) -> bool:
        """Delete the expired documents whose ids some commands expect to be free. Return whether there were any."""
        new_ids = (command.id for command in commands if command.expected == "" and not command.is_generated)
        if not (ids := tuple(id for id in new_ids if id and not id.endswith(("/", "|")))):
            return False
        texts = msgspec.json.decode(self.backend.ask_latest(Load(ids)), type=_Loaded).results
        swept = [self.sweep(ReceivedDocument.of(text)) for text in texts if len(text) > len(b"null")]
        return any(swept)

    def has_expired(self, stored: Stored) -> bool:
        return (text := stored.json).find(b'"@expires"') >= 0 and is_due(text) and self.expires()

    def sweep(self, stored: Stored) -> bool:
        """Delete a document now if it has expired, and return whether it has.

        A new document with its id then does not inherit its attachments and other extensions.
        """
        if not self.has_expired(stored):
            return False
        if not self._look_up_expiration():  # It may have been disabled since the last look.
            return False
        self.backend.delete_expired([stored])
        return True

    def _check(self, transaction: Transaction) -> None:
        for (collection, fields), check in self._checks.items():
            try:
                check(self, transaction.commands)
            except DuplicateValue:
                # Otherwise the declaration has been deleted, and duplicates are allowed.
                if fields in self.unique_fields(collection):
                    self.backend.require_versions(transaction)
                    raise

    def checks_field(self, collection: str, names: set[str]) -> bool:
        """Return whether a check that `note_check` has added concerns one of these fields."""
        return any(folded(name) == folded(collection) and names & {*fields} for name, fields in self._checks)

    def note_check(self, declaration: Declaration, check: WriteCheck) -> None:
        """Add a check of a unique field that only this program can make."""
        with self._lock:
            self._checks = self._checks | {declaration: check}

    def note_unique(self, declarations: Iterable[Declaration]) -> None:
        """Remember declarations of unique fields. `declare` stores them, at the latest before the next write."""
        with self._lock:
            for declaration in declarations:
                self.unique.setdefault(declaration, False)
            self._has_declared = all(self.unique.values())

    def note_spelt(self, fields: set[tuple[str, str]]) -> None:
        with self._lock:
            self.backend.spelt_fields |= fields

    def declare(self) -> None:
        """Store the declarations of unique fields that are not stored yet."""
        while waiting := [each for each, is_stored in self.unique.copy().items() if not is_stored]:
            self.backend.declare_unique(*waiting[0])
            with self._lock:
                self.unique[waiting[0]] = True
                self._has_declared = all(self.unique.values())

    def unique_fields(self, collection: str) -> list[tuple[str, ...]]:
        """Return the unique fields of a collection, whichever program has declared them."""
        self.declare()
        return list(self.backend.unique_fields().get(folded(collection), ()))

    def expires(self) -> bool:
        """Return whether expiration is enabled. Only a positive result is cached."""
        return self._expires or self._look_up_expiration()

    def _look_up_expiration(self) -> bool:
        try:
            known = self.backend.operations.configuration("Expiration")
        except InvalidArgument:  # the holder of the folder has version 0.1.0, which expires nothing
            return False
        is_enabled = known is not None and not known.get("Disabled")
        self._expires = is_enabled
        return is_enabled

    def enable_expiration(self) -> None:
        if not self.expires():
            if self.backend.operations.configuration("Expiration") is not None and not self.expires():
                raise OperationFailed("ttl needs expiration, which is disabled in this database. Enable it first.")
            self.backend.operations.configure("Expiration", {"Disabled": False, "DeleteFrequencyInSec": 1})


_in_use: SharedWeakSet[Connected] = SharedWeakSet()
_unpickled: dict[str, Connected] = {}  # a worker of a pool opens each database once


def _reconnected(location: str, options: Options, unique: list[Declaration]) -> Connected:
    """Open the database for a `Connected` that is being unpickled, or reuse the one that an earlier one has opened."""
    known = _unpickled.get(location)
    if known is None or known not in _in_use or known.options.key != options.key:
        known = _unpickled[location] = pynori.open(location, **msgspec.structs.asdict(options)).connected
    known.note_unique(unique)
    return known


def _rejoin_all() -> None:
    """In the child of a fork, give each open folder a new backend, which joins the process that has the files open."""
    for each in _in_use.members():
        if each.reopen is not None:
            each._use(each.reopen())


os.register_at_fork(after_in_child=_rejoin_all)


@atexit.register
def _release_all() -> None:
    for each in _in_use.members():
        each.backend.release()
