"""The interface between the Python API and the place where a database's data is.

The classes that users see, such as `Database` and `Collection`, are written against `Backend`. There are three
backends: `embed/held.py` for files that this process has open, `embed/joined.py` for a folder that another process has
open, and `client/backend.py` for servers. Any thread may call a backend. Its methods block, and raise the errors of
`pynori.errors`.

A backend answers *questions*, which are a `Load` or a `Query`, and writes a `Transaction`, which is a list of
`Command`s. `Operations` has everything else that it can do.
"""

from __future__ import annotations

import socket
import sys
import threading
import weakref
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol, TypeVar

import msgspec

from pynori import limits
from pynori.api.document import METADATA, Document, body_of, stored_members
from pynori.api.names import folded
from pynori.api.records import Answer, ReceivedDocument, Response, Stored, Written, documents_in, read_answer
from pynori.api.snapshot import Scan, SnapshotSource, begin_scan
from pynori.api.values import to_json
from pynori.api.write_order import WriteOrder
from pynori.documents.conflict_check import incomplete_for_conflict
from pynori.documents.query_sources import QuerySource
from pynori.documents.wire import ChangePage, QueryBody, SeriesArrays
from pynori.errors import (
    ConcurrencyError,
    DocumentConflict,
    InvalidArgument,
    LimitExceeded,
    engine_errors,
    from_engine,
    with_our_errors,
)
from pynori.runtime.scheduling.waits import run_blocking
from pynori.runtime.system.rand import SystemRand
from pynori.runtime.threadsafe.locking import Locked
from pynori.runtime.time.backoff import Backoff

if TYPE_CHECKING:
    from pynori_core.documents import Batch

    from pynori.documents.catalog import Catalog, CatalogChange
    from pynori.documents.classes import FieldRename
    from pynori.documents.collection_operations import Order, Progress
    from pynori.documents.edits import Edit
    from pynori.documents.guards import Guards, PrecedenceRequest
    from pynori.documents.statistics import DatabaseStatistics
    from pynori.documents.unique_rules import UniqueRule, Upserted, UpsertRequest

T = TypeVar("T")
Amounts = Sequence[tuple[str, float, float]]  # a property, what is added to it, and its value while it has none
# Work that the caller can do while a server commits its write. The backend may call it any number of times, in the
# caller's thread. It must not raise an Exception.
idle_work: ContextVar[Callable[[], None] | None] = ContextVar("idle_work", default=None)


class Command(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A put, or a delete if `body` is None. It never applies to a document whose id has another spelling."""

    id: str
    body: bytes | None
    expected: str | None = None  # The expected change vector. "" means that the document must not exist.
    keeps_collection: bool = False  # The caller has named no collection, so a stored document keeps its own.
    is_generated: bool = False  # The id was generated for this put, so no other client has it.
    only_collection: str | None = None  # A delete spares a document of another collection.
    keeps_expiry: bool = False  # The body's expiry was only read. `Connected` resolves that (`kept_expiry.py`).
    twin_id: str = ""  # The put must not create a document if its collection has this one (`twins.py`).


def validate_id(id: object) -> None:
    """Raise InvalidArgument unless an id is a string with a form in UTF-8, and LimitExceeded if that is too long."""
    if not isinstance(id, str):
        raise InvalidArgument(f"an id must be a string, got {id!r:.60}")
    try:
        size = len(id.encode())
    except UnicodeEncodeError:
        raise InvalidArgument(f"an id must not contain an unpaired surrogate, got {id!r:.60}") from None
    if size > limits.ID_SIZE_BYTES_MAX:
        raise LimitExceeded(f"a document id must have at most {limits.ID_SIZE_BYTES_MAX} bytes, got {size}")


class Transaction:
    """Commands that are written together. A transaction can be written only once.

    `checks` maps ids to the change vectors that those documents must have, or to "" if they must not exist. With
    `is_native`, the engine's batch is built as the commands are added, so an invalid command fails at once instead of
    at the write. `guards` has the further conditions of a `Database.transaction`.
    """

    __slots__ = ("_adding", "_native", "checks", "closed_message", "commands", "guards", "keeps_expiry", "size_bytes")

    def __init__(
        self,
        commands: Iterable[Command] = (),
        checks: dict[str, str] | None = None,
        is_native: bool = False,
        guards: Guards | None = None,
    ) -> None:
        self.commands: list[Command] = []
        self.checks = checks or {}
        self.guards = guards
        self.keeps_expiry = False  # Some command does.
        self.size_bytes = 0
        self._native = self._new_native() if is_native else None
        self.closed_message = ""  # why further commands are refused, or "" while they are not
        self._adding = threading.Lock()  # coroutines add from several threads
        for command in commands:
            self._append(command)

    def add(self, command: Command) -> None:
        """Add a command. Raises InvalidArgument, InvalidJson or LimitExceeded, and adds nothing then."""
        with self._adding:
            if self.closed_message:
                raise InvalidArgument(self.closed_message)
            self._append(command)

    def _append(self, command: Command) -> None:
        id = command.id
        if self._native is not None:
            _add_native(self._native, command)
        elif not (type(id) is str and id.isascii() and len(id) <= limits.ID_SIZE_BYTES_MAX):
            validate_id(id)
        self.commands.append(command)
        self.keeps_expiry |= command.keeps_expiry
        self.size_bytes += len(command.body or b"") + len(id)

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

    def with_native(self, batch: Batch) -> Transaction:
        """Return a copy of this transaction that is written as `batch`."""
        transaction = Transaction(self.commands, self.checks)
        transaction._native = batch
        return transaction

    def close(self, message: str) -> None:
        """Refuse further commands. A second call raises InvalidArgument, unless the transaction is empty."""
        with self._adding:
            if self.closed_message and self.commands:
                raise InvalidArgument(self.closed_message)
            self.closed_message = message


class BulkTransaction(Transaction):
    """Puts of `put_many`, which are checked only when they are written. Their results may have nothing but the ids.

    Each put has a whole id, and expects nothing unless that id is generated. The checks only ask that ids are free.
    """

    __slots__ = ("staged",)

    def __init__(self, puts: list[Command], checks: dict[str, str], size_bytes: int) -> None:
        super().__init__((), checks)
        self.commands = puts
        self.size_bytes = size_bytes
        self.staged: Any = None  # what `Backend.stage` has left for the write


def _add_native(batch: Batch, command: Command) -> None:
    try:
        if command.body is None:
            batch.delete(command.id, command.expected, collection=command.only_collection, same_spelling=True)
        else:
            batch.put(command.id, command.body, command.expected, same_spelling=True)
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


class Query(msgspec.Struct, tag=True, omit_defaults=True):
    """A request to run a query: the body of `POST /queries`, either as JSON or as its `members`.

    The process that has a database's files open runs the members as they are, and may respond with an `Answer`.
    """

    _json: bytes = msgspec.field(name="body")  # With members, it is empty until it is needed.
    members: QueryBody | None = None

    @property
    def body(self) -> bytes:
        if not self._json and self.members is not None:
            self._json = to_json(self.members)
        return self._json


Question = Load | Query


class Edited(NamedTuple):
    """The result of an edit. If it was for one match and has updated it, `written` and `json` are that version."""

    match_count: int = 0
    written: Written | None = None
    json: bytes = b""


class Operations(Protocol):
    """What a backend offers apart from reading and writing whole documents.

    The times of time series are in milliseconds since the year 1.
    """

    def change_matching(self, query: bytes, patches: bool) -> int:
        """Patch or delete the documents that a query finds, and return their number. `query` is the request's JSON."""

    def query_sources(self, query: bytes) -> list[QuerySource]:
        """Return the source of a query on each shard that it reads, without running it. `query` is as above."""

    def begin_collection_operation(self, order: Order) -> Progress:
        """Begin a rename or a drop. The result is about another order if that one has to end first."""

    def collection_progress(self, id: str) -> Progress:
        """Wait a moment for the end of a rename or a drop, and return its progress."""

    def check_field_rename(self, rename: FieldRename) -> None:
        """Raise MissedRename if an index, a subscription, a task or a schema uses the old name of a field."""

    def unfinished_collection_orders(self) -> list[Order]:
        """Return the renames and drops that have not ended, among all that were begun before this call."""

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


def _retry_in_turn[T](turn: threading.RLock, attempt: Callable[[], T], tries_max: int) -> T:
    for tries_left in reversed(range(tries_max)):
        try:
            turn.acquire(timeout=limits.UPDATE_TURN_WAIT_MS / 1_000)
            return attempt()
        except ConcurrencyError:
            if not tries_left:
                raise
        finally:
            # An interrupt could lose the result of `acquire`, or arrive within `suppress`.
            try:  # noqa: SIM105
                turn.release()
            except RuntimeError:  # This thread did not get the lock.
                pass
    raise AssertionError("the last try returns or raises")


class Backend(ABC):
    """One open database, wherever its data is."""

    name: str
    location: str  # a folder, mem:// or an address
    is_local = False  # This process has the files open, so a read takes microseconds.
    reads_inline = False  # Its queries, loads and scans keep to the budget of an inline read (`inline.py`).
    uses_tls = False
    is_remote = False  # It is on a server, where a check within a write is cheaper than a read before it.
    # The size of each transaction, when a call divides many writes into several.
    batch_size_bytes = limits.PUT_MANY_SIZE_BYTES
    operations: Operations

    def __init__(self, timeout_ms: int) -> None:
        self.timeout_ms = timeout_ms  # the `timeout` with which the database was opened
        self.write_order = WriteOrder(timeout_ms)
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

    def identity(self) -> str:
        """Return what tells this database from another one that its location may lead to later."""
        return self.database_id()

    def reads_at_once(self) -> bool:
        """Return whether a read by id takes microseconds now. It may have to delete expired documents first."""
        return False

    def trim_memory(self) -> None:  # noqa: B027
        """Write out the changed pages that this process holds, between the transactions of a long series."""

    def current_location(self) -> str:
        """Return where another process finds this database now. Raise if its folder was deleted or replaced."""
        return self.location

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
        """Read a document from the node that the next write will go to, without a cache."""
        return self.read(id)

    def head(self, id: str) -> Stored | None:
        """As `read_latest`, but the JSON may be left out."""
        return self.read_latest(id)

    @abstractmethod
    def ask(self, questions: Sequence[Question]) -> Sequence[Response]:
        """Answer some questions with one request. `read_answer` reads each response."""

    def load(self, ids: Sequence[str], is_latest: bool = True) -> dict[str, Stored]:
        """Return the documents that have some ids in any spelling, by their folded ids, from one snapshot.

        `is_latest` is as in `ask_latest`.
        """
        question = Load(tuple({folded(id): id for id in ids}.values()))
        response = self.ask_latest(question) if is_latest else self.ask([question])[0]
        return documents_in(read_answer(response))

    def find_directly(self, collection: str, plan_json: bytes, skip: int) -> tuple[Sequence[Stored], int] | None:
        """Run a short find (`documents/finds.py`) in the caller's thread, and return its results and its total.

        Return None if it has to be sent as a query, which can build an index, wait, and be cancelled.
        """
        return None

    def ask_json(self, body: bytes) -> bytes:
        """Return the JSON of the whole response to a body of `POST /queries`."""
        (response,) = self.ask([Query(body)])
        assert not isinstance(response, Answer)
        return response

    def ask_latest(self, question: Question) -> Response:
        """As `ask`, from where the next write will go, without a cache."""
        return self.ask([question])[0]

    def ask_stamped(self, query: Query, is_latest: bool = False) -> tuple[Response, str]:
        """As `ask` or `ask_latest`, and also return a stamp that is equal for queries that have read the same
        documents. The stamp is "" if the database gives none.
        """
        return self.ask_latest(query) if is_latest else self.ask([query])[0], ""

    def ask_all_stamped(self, questions: Sequence[Question], is_latest: bool = True) -> Sequence[tuple[Response, str]]:
        """As `ask_stamped`, for several questions. The stamp of a load is ""."""
        return [
            self.ask_stamped(question, is_latest) if isinstance(question, Query) else (self.ask_latest(question), "")
            for question in questions
        ]

    @abstractmethod
    def hold_moment(self, queries: Sequence[Query], is_latest: bool = False) -> str:
        """Make the database hold a snapshot with the indexes that some queries need. Return its id. Raises
        PreconditionFailed if another attempt may succeed.
        """

    @abstractmethod
    def ask_held(self, moment_id: str, query: Query) -> bytes:
        """Run a query on a held snapshot. Raises PreconditionFailed if that is gone, or lacks the query's index."""

    @abstractmethod
    def release_moment(self, moment_id: str) -> None: ...

    def await_replicas(self) -> None:  # noqa: B027
        """Wait for `wait_for_replicas` as a write does. This is for a call that wrote nothing because its work was
        done.
        """

    @abstractmethod
    def write(self, transaction: Transaction) -> Sequence[Written]: ...

    @abstractmethod
    def take_precedence(self, request: PrecedenceRequest) -> str:
        """Wait until a transaction has precedence, and return its id, or "" if the database gives none."""

    @abstractmethod
    def end_precedence(self, id: str) -> None: ...

    @property
    def has_one_writer(self) -> bool:
        """Whether one writer orders all writes of the database, as `edit` and `upsert` need."""
        return False

    @property
    def is_sharded(self) -> bool:
        return False

    def edit(self, edit: Edit) -> Edited | None:
        """Have the writer carry out an edit exactly once. Return None if it is declined, and nothing is written."""
        return None

    def upsert(self, request: UpsertRequest) -> Upserted | None:
        """Have the database carry out an upsert exactly once. Return None if it is declined, and nothing is written."""
        return None

    def require_one_order(self, purpose: str) -> None:
        """Raise InvalidArgument if several instances take writes without agreeing on them."""
        return

    def new_write_id(self) -> str | None:
        """Return a `@write-id`, if the writes of this backend have one."""
        return None

    def transaction(self, checks: dict[str, str] | None = None) -> Transaction:
        return Transaction(checks=checks)

    def require_versions(self, transaction: Transaction) -> None:
        """Raise ConcurrencyError if a transaction is based on an outdated version of a document.

        Call this before refusing the transaction for a duplicate value. If the caller retries with the current version,
        there may be no duplicate any more.
        """
        versions = {command.id: command.expected for command in transaction.commands if command.expected}
        if not (versions := transaction.checks | versions):  # as in a write, a failed check is reported first
            return
        try:
            documents = self.load(list(versions))
        except DocumentConflict:  # the transaction may be its resolution
            return
        current = {key: document.change_vector for key, document in documents.items()}
        for id, expected in versions.items():
            if (actual := current.get(folded(id), "")) != expected:
                message = f"document '{id}' must have the change vector '{expected}', got '{actual}'"
                raise ConcurrencyError(message, document_id=id, expected=expected, actual=actual)

    def put(self, command: Command, free_id: str = "") -> Written:
        """Write one document. Raises ConcurrencyError if there is a `free_id`, and a document has it."""
        return self.write(Transaction([command], {free_id: ""} if free_id else None))[0]

    def retried(self, id: str, attempt: Callable[[], T]) -> T:
        """Call `attempt`, which reads and writes the document `id`, and repeat it while it raises ConcurrencyError.

        After a conflict, the threads of this process take a lock for that document, so that they stop colliding.
        """
        key = folded(id)
        tries_max = limits.UPDATE_TRIES_MAX
        if self._turns.find(key) is None and tries_max > 1:
            with suppress(ConcurrencyError):
                return attempt()
            tries_max -= 1
        return run_blocking(_retry_in_turn, self._turns.find_or_add(key), attempt, tries_max)

    def increment(
        self, id: str, collection: str, amounts: Amounts, put: Callable[[Command], Written] | None = None
    ) -> Stored | None:
        """Add to properties of a document atomically, and return its new version, or None if it is not in the
        collection. `id` must be spelt as it is stored.

        `put` replaces `self.put` for the write.
        """

        def attempt() -> Stored | None:
            stored = self.read_latest(id)
            if stored is None or stored.id != id or folded(stored.collection) != folded(collection):
                return None
            body = incremented(stored, amounts)
            return ReceivedDocument.written((put or self.put)(Command(stored.id, body, stored.change_vector)), body)

        return self.retried(id, attempt)

    def new_id(self, prefix: str, waiting_in: object = None, is_tagged: bool = True) -> str:
        """Return one new id, as `new_ids` does.

        `waiting_in` is the batch or session that will write the document later. It cannot switch to another id by then,
        so the backend should first check that the id is not in use.
        """
        return self.new_ids(prefix, 1, is_tagged)[0]

    def stage(self, transaction: BulkTransaction) -> None:
        """Do the part of a write that has no effect, while an earlier transaction is under way."""
        return

    @abstractmethod
    def new_ids(self, prefix: str, count: int, is_tagged: bool = True) -> list[str]:
        """Return ids such as `products/1-A`, which nobody else will get. `prefix` includes its slash.

        Without `is_tagged`, they end with their number, as `products/1` does. A multi-master database refuses that.
        """

    @abstractmethod
    def pass_numbers_on(self, old_prefix: str, new_prefix: str) -> None:
        """Have the new ids of one prefix skip all numbers that another has given out."""

    def forget_new_ids(self, prefix: str) -> None:
        """Give up the numbers that this client has reserved for a prefix. An embedded database keeps none apart."""
        return

    def new_bulk_ids(self, prefix: str, count: int, is_tagged: bool = True) -> list[str]:
        """Return new ids for one of many large transactions. They ascend, but may skip numbers."""
        return self.new_ids(prefix, count, is_tagged)

    @abstractmethod
    def collections(self) -> dict[str, int]: ...

    def count(self) -> int:
        return sum(self.whole_counts(None).values())

    @abstractmethod
    def whole_counts(self, collection: str | None) -> dict[str, int]:
        """As `collections`, for a user who counts all or only one of them. A server may refuse for conflicts."""

    def require_no_conflicts(self, collection: str | None, prefix: str = "") -> None:
        """Raise IncompleteResult if a document is in conflict that has this prefix and, unless None, this collection.

        No conflict can arise in a folder while it is open, so this may come before the read.
        """
        for id in self.operations.conflicted_ids(0, sys.maxsize):
            if not folded(id).startswith(folded(prefix)):
                continue
            for *_, name in self.operations.conflict_versions(id):
                if collection is None or folded(name) == folded(collection):
                    raise incomplete_for_conflict(name, id)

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

    def hold_deletions(self, position: str, earlier: object = None) -> object:
        """Keep the deletions after a position while the result is referenced. It replaces an `earlier` result.

        A server needs no such call, because it keeps them for a while after each request for changes.
        """
        return None

    def last_purged_etag(self) -> int:
        """Return the etag of the last tombstone that an embedded database has purged, or 0."""
        return 0

    @abstractmethod
    def worker_socket(self, turn: int) -> socket.socket:
        """Return a new connection for a subscription worker. May also raise OSError.

        `turn` counts the attempts, so that the nodes are tried in turn.
        """

    # ---- indexes

    @abstractmethod
    def indexes(self) -> list[dict[str, Any]]: ...

    @abstractmethod
    def put_indexes(self, definitions: list[dict[str, Any]]) -> None: ...

    @abstractmethod
    def delete_index(self, name: str) -> None: ...

    def unique_rules(self) -> list[UniqueRule]:
        """Return the unique rules that are declared now. Every write of the backend keeps their values unique."""
        return self.catalog().rules

    def scan_without_conflicts(self, collection: str) -> Scan[Document]:
        """Scan a collection, and leave out its documents in conflict instead of refusing."""
        return self.scan(None, collection, "", 0, None, False)

    def suspected_duplicates(self, rule_name: str) -> list[str] | None:
        """Return ids among which are all duplicates under a rule, or None if the database cannot narrow them down."""
        return None

    @abstractmethod
    def catalog(self, collection: str = "") -> Catalog:
        """Return the catalog, or only the entry of one collection."""

    @abstractmethod
    def change_catalog(self, change: CatalogChange) -> None:
        """Change the catalog, for all writes that begin after this call. On a server it needs an administrator."""

    # ---- what only an embedded database offers

    @abstractmethod
    def snapshot(self) -> SnapshotSource: ...

    @abstractmethod
    def last_etag(self) -> int: ...

    @abstractmethod
    def statistics(self) -> DatabaseStatistics: ...

    @abstractmethod
    def checkpoint(self) -> None: ...


def incremented(stored: Stored, amounts: Amounts) -> bytes:
    """Return the JSON of a document with some amounts added. Raises InvalidArgument."""
    members, metadata = stored_members(stored.json)
    for name, amount, default in amounts:
        held = msgspec.json.decode(members.get(name, b"null"))
        if held is not None and type(held) not in (int, float):
            raise InvalidArgument(f"increment() needs a number in '{name}', got {held!r:.60}")
        members[name] = (default if held is None else held) + amount
        if abs(members[name]) == float("inf"):
            raise InvalidArgument(f"the sum in '{name}' must be finite, got {members[name]}")
    return body_of(members | {METADATA: metadata}, stored.collection)
