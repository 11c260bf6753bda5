"""The backend of a process that shares a folder with another process.

Only one process can have a database's files open: the folder's *holder* (`holder.py`). `open_folder` makes this process
the holder if it gets the folder's lock. Otherwise it *joins* the holder, and `Joined` forwards each call over a Unix
socket.

When the holder ends, the joined processes compete for the lock. The winner opens the files and serves its own calls
from then on, and the others connect to it. Unanswered calls are sent again. Each write therefore carries a slot and a
random number, by which the next holder recognizes one that is already stored (`Joined._once`).
"""

from __future__ import annotations

import contextlib
import os
import re
import socket
import threading
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import chain, count
from typing import Any, Literal, TypeVar, cast

import msgspec

from pynori import limits
from pynori.api.backend import Amounts, Backend, Command, Edited, Operations, Query, Question, Transaction
from pynori.api.cancellation import on_cancel
from pynori.api.column_offers import body_with_offer
from pynori.api.document import Document
from pynori.api.options import Options
from pynori.api.records import ReceivedDocument, ReceivedResult, Response, Stored, Written
from pynori.api.resuming import Resumable
from pynori.api.snapshot import Scan, SnapshotSource
from pynori.api.unanswered import with_whole_id
from pynori.api.write_order import WriteOrder
from pynori.documents.catalog import Catalog, CatalogChange
from pynori.documents.collection_operations import FIELD as OPERATIONS
from pynori.documents.collection_operations import WAIT_MS_MAX, Order, Progress, unfinished_orders
from pynori.documents.edits import Edit
from pynori.documents.guards import PrecedenceRequest
from pynori.documents.query_sources import QuerySource
from pynori.documents.statistics import DatabaseStatistics
from pynori.documents.unique_rules import Upserted, UpsertRequest
from pynori.documents.wire import ChangePage
from pynori.embed.abandoned import AbandonedWrite
from pynori.embed.channel import SOCKET, Channel
from pynori.embed.held import CLOSED, Held
from pynori.embed.holder import COUNTED, OF_OPERATIONS, Holder
from pynori.embed.joined_snapshot import JoinedSnapshot
from pynori.embed.store import disk_errors
from pynori.errors import (
    DatabaseClosed,
    DatabaseInUse,
    NoEmbeddingModel,
    OperationCanceled,
    OutcomeNotKnown,
    PynoriError,
    RequestTimeout,
    WrongKey,
    with_our_errors,
)
from pynori.protocol.hello import require_same_protocol
from pynori.runtime.files.bound_folder import BoundFolder
from pynori.runtime.net import local_sockets
from pynori.runtime.scheduling import green, threads
from pynori.runtime.system.rand import SystemRand
from pynori.runtime.threadsafe.idle_pool import IdlePool
from pynori.runtime.threadsafe.weak_set import SharedWeakSet
from pynori.runtime.time.clock import SystemClock
from pynori.security.keys import check_value

T = TypeVar("T")
SLOTS = "joined"
NOT_OWN_EMBED = "embed= is used only by the process that opened the folder first, which has none. Pass it there too."
# A release does not wait for abandoned writes, as they may be waiting for it.
Effect = Literal["read", "write", "release"]
_EFFECTS: dict[str, Effect] = {  # of the calls that are forwarded by name, except for reads
    "append_series": "write", "change_subscription": "write", "configure": "write", "change_catalog": "write",
    "delete_attachment": "write", "delete_counter": "write", "delete_index": "write", "delete_series": "write",
    "put_indexes": "write", "reset_index": "write",
    "change_matching": "write", "begin_collection_operation": "write",
    "end_abandoned": "release", "end_precedence": "release", "release_moment": "release",
}  # fmt: skip
_OpenFiles = Callable[[local_sockets.FileLock], Held]
_now_ms = SystemClock().monotonic_ms


def open_folder(folder: BoundFolder, options: Options) -> Backend:
    """Open the files of a folder, or join the process that has them open. The folder stays the caller's."""
    if not options.join:
        return Held.open(folder, options, create=options.create)
    way, id = _hold_or_connect(folder, options, options.create)
    return way if isinstance(way, Held) else Joined(folder, options, way, id)


def _hold_or_connect(folder: BoundFolder, options: Options, create: bool) -> tuple[Held | Channel, str]:
    def hold(lock: local_sockets.FileLock) -> Held:
        folder.current_location()  # Nobody would look for new writes in a folder that has been replaced.
        return Holder.open(folder, options, lock, create=create)

    return find_holder(folder, options, hold)


def find_holder(folder: BoundFolder, options: Options, open_files: _OpenFiles) -> tuple[Held | Channel, str]:
    """Connect to the folder's holder, or open its files if it has none. Also return the database's id.

    While a holder is starting or ending, neither works, so this retries until the timeout. Raises DatabaseInUse,
    ProtocolMismatch, WrongKey or OSError.
    """
    directory = folder.location
    deadline_ms = _now_ms() + options.timeout_ms
    while _now_ms() < deadline_ms:
        if (lock := local_sockets.FileLock.take(folder.path, is_shared=options.read_only)) is not None:
            held = _open_locked(folder, options, open_files, lock, deadline_ms)
            if options.read_only:
                lock.close()
            return held, held.id
        with contextlib.suppress(ConnectionError, FileNotFoundError, TimeoutError, BlockingIOError):
            try:
                channel = Channel(local_sockets.connect(folder.path / SOCKET, options.timeout_ms))
            except PermissionError as error:
                raise DatabaseInUse(f"{directory} is open in a process that only its own user may join") from error
            try:
                id = _read_hello(channel, folder, options)
                channel.first_etag = channel.call("last_etag")
            except BaseException:
                channel.close()
                raise
            return channel, id
        threads.sleep(limits.JOIN_POLL_MS)
    raise DatabaseInUse(_no_response_message(folder, options))


def _read_hello(channel: Channel, folder: BoundFolder, options: Options) -> str:
    """Return the database's id from the holder's first message. Raises ProtocolMismatch or WrongKey."""
    program, *database = channel.receive()
    told = program if isinstance(program, dict) else {}
    peer = f"the process that holds {folder.location}"
    require_same_protocol(told.get("protocol"), told.get("release"), peer=peer, this="this program")
    id, key_check = database  # The check value identifies the holder's key, and is empty without one.
    if key_check != check_value(options.database_key):
        why = "encrypted, but their key was not given" if key_check else "not encrypted, but a key was given"
        raise WrongKey(f"{folder.location}: the files are {why}")
    return str(id)


def _open_locked(
    folder: BoundFolder, options: Options, open_files: _OpenFiles, lock: local_sockets.FileLock, deadline_ms: float
) -> Held:
    """Open the files of a folder whose lock this process has taken. The lock is released if that fails.

    Readers get until the deadline to give the files up (`reader.py`).
    """
    grace_end_ms = _now_ms() + limits.HOLDER_GRACE_MS
    try:
        while True:
            try:
                return open_files(lock)
            except DatabaseInUse as error:
                if options.read_only or _has_writer(folder):
                    # A killed holder releases its locks one by one, so the engine's may outlast the folder's.
                    if _now_ms() > grace_end_ms:
                        raise
                elif _now_ms() > deadline_ms:
                    raise DatabaseInUse(f"{error}. End its scans and snapshots, or close it.") from error
                threads.sleep(limits.JOIN_POLL_MS)
    except BaseException:
        lock.close()
        raise


def _has_writer(folder: BoundFolder) -> bool:
    """Return whether a process has the engine's lock exclusively. Readers share it."""
    lock = local_sockets.FileLock.take(folder.path / "lock", is_shared=True)
    if lock is not None:
        lock.close()
    return lock is None


def _no_response_message(folder: BoundFolder, options: Options) -> str:
    """Return the error message for a holder that does not respond. It names the holder if the engine's lock
    file does.
    """
    holder = "another process"
    with contextlib.suppress(OSError):
        holder = (folder.path / "lock").read_text(errors="replace").strip("\0\n ") or holder
    return f"{folder.location} is held by {holder}, which did not respond within {options.timeout:g} s"


def _abandon(order: WriteOrder, connection: socket.socket) -> None:
    order.add(AbandonedWrite(connection))


class Joined(Backend):
    """Forwards calls to the folder's holder, until this process becomes the holder itself.

    Each running call has a channel of its own. If the holder ends during a call, the call is sent to the next holder.
    """

    _connecting: green.PatchableLock[threading.Lock] = green.PatchableLock()

    def __init__(self, folder: BoundFolder, options: Options, channel: Channel | None, id: str) -> None:
        super().__init__(options.timeout_ms)
        self.operations = cast("Operations", _JoinedOperations(self))
        self.name = folder.location.name
        self.location = str(folder.location)
        self._folder = folder.copy()
        self._options = options
        self._id = id
        self._known_etag = 0 if channel is None else channel.first_etag  # the highest that a holder has reported
        self._has_met_older_copy = False
        self._process_id = os.getpid()
        self._connecting = threading.Lock()  # guards the change of _held and _is_closed
        self._held: Held | None = None
        self._is_closed = False
        self._idle: IdlePool[Channel] = IdlePool()
        if channel is not None:
            self._idle.put(channel)
        # The slots that this process has locked and that no write is using now.
        self._slots: IdlePool[tuple[int, local_sockets.FileLock]] = IdlePool()
        self._snapshots: SharedWeakSet[JoinedSnapshot] = SharedWeakSet()
        self._holding: SharedWeakSet[Channel] = SharedWeakSet()  # the channels of `hold_deletions`

    def close(self) -> None:
        if os.getpid() != self._process_id:
            return
        with self._connecting:
            self._is_closed = True
            for snapshot in self._snapshots.members():
                snapshot.close()
        for channel in self._holding.members():
            channel.shut(socket.SHUT_RDWR)
        self._idle.clear()
        self._slots.clear()
        self._folder.close()
        if self._held is not None:
            self._held.close()

    def release(self) -> None:
        if (held := self._held) is not None:
            held.release()

    def current_location(self) -> str:
        return str(self._folder.current_location())

    def _check_open(self) -> None:
        if self._is_closed or os.getpid() != self._process_id:
            raise DatabaseClosed(CLOSED)
        if self._has_met_older_copy:
            raise DatabaseClosed(f"{self.location} now contains an older copy of the database. Open it again.")

    def _backend_or_channel(self) -> Held | Channel:
        """Return how to make a call: this process's own backend if it is the holder, and otherwise a channel to the
        holder.
        """
        self._check_open()
        if (held := self._held) is not None:
            return held
        if (channel := self._idle.take()) is not None:
            return channel
        with self._connecting, disk_errors(self._folder.location):
            self._check_open()
            if self._held is not None:
                return self._held
            known_etag = self._known_etag  # Other threads may raise it after the holder has reported its own.
            with contextlib.closing(self._folder.copy()) as folder:
                backend_or_channel, id = self._connect(folder)
            if id != self._id:
                backend_or_channel.close()
                raise DatabaseClosed(f"{self.location} now contains a different database. Open it again.")
            self._require_known_writes(backend_or_channel, known_etag)
            if isinstance(backend_or_channel, Held):
                self._adopt(backend_or_channel)
            return backend_or_channel

    def _require_known_writes(self, way: Held | Channel, known_etag: int) -> None:
        """Refuse all calls from now on if the files end before an etag that a holder has reported.

        The identity of the data file would not tell, because a compaction replaces that too.
        """
        last_etag = way.last_etag() if isinstance(way, Held) else way.first_etag
        if last_etag < known_etag:
            self._has_met_older_copy = True
            way.close()
            self._check_open()
        self._note_etag(last_etag)

    def _note_etag(self, etag: int) -> None:
        """Raise the known etag. A race only leaves it lower, and a lock could deadlock a signal handler's write."""
        if etag > self._known_etag:
            self._known_etag = etag

    def _received(self, fields: list[Any]) -> ReceivedResult:
        result = ReceivedResult(*fields)
        self._note_etag(result.etag)
        return result

    def _connect(self, folder: BoundFolder) -> tuple[Held | Channel, str]:
        return _hold_or_connect(folder, self._options, create=False)

    def _adopt(self, held: Held) -> None:
        self._held = held
        self.is_local = True

    def _wait_for_abandoned(self) -> bool:
        """Let the holder finish the abandoned writes, so that a read shows their outcome. False: it has timed out."""
        order = self.write_order
        return order.wait_for([write for write in order.ahead() if isinstance(write, AbandonedWrite)])

    def _run(
        self, here: Callable[[Held], T], there: Callable[[Channel], T], more_ms: int = 0, effect: Effect = "read"
    ) -> T:
        """Make a call with `here` if this process is the holder, or with `there` over a channel. Retry if the holder
        ends.

        `more_ms` is how much longer than the timeout the call may take.
        """
        self._check_open()
        if self.write_order.pending and effect != "release" and not self._wait_for_abandoned():
            silence = _no_response_message(self._folder, self._options)
            raise RequestTimeout(f"nothing was sent, because an earlier write has not ended: {silence}")
        for _ in range(limits.JOIN_TRIES_MAX):
            way = self._backend_or_channel()
            if isinstance(way, Held):
                return here(way)
            way.on_abandon = partial(_abandon, self.write_order) if effect == "write" else None
            try:
                way.connection.settimeout((self._options.timeout_ms + more_ms) / 1_000)
                return there(way)
            except PynoriError:
                raise
            except TimeoutError:
                raise RequestTimeout(_no_response_message(self._folder, self._options)) from None
            except OSError:
                way.close()
                self._idle.clear()
            finally:
                if not (way.is_closed or way.is_reserved or self._is_closed):
                    self._idle.put(way)
        raise DatabaseInUse(f"each process that held {self.location} exited before it responded")

    def _call(self, kind: type[T], name: str, *arguments: Any, more_ms: int = 0) -> T:
        """Call a method of the holder's backend by its name. `kind` is the type of its result."""
        return self._run(
            lambda held: getattr(held, name)(*arguments),
            lambda channel: msgspec.convert(channel.call(name, *arguments), kind),
            more_ms,
            _EFFECTS.get(name, "read"),
        )

    def reads_at_once(self) -> bool:
        return (held := self._held) is not None and held.reads_at_once()

    def _document(self, name: str, id: str) -> Stored | None:
        kind: Any = ReceivedDocument | None
        document: Stored | None = self._call(kind, name, id)
        return document

    def write(self, transaction: Transaction) -> Sequence[Written]:
        if self._held is not None:
            return self._held.write(transaction)
        commands = [with_whole_id(command) for command in transaction.commands]
        more_ms = 0 if transaction.guards is None else self.timeout_ms  # Guards may wait for an index.
        results = self._once("write", commands, transaction.checks, transaction.guards, more_ms=more_ms)
        return [self._received(result) if isinstance(result, list) else result for result in results]

    @property
    def has_one_writer(self) -> bool:
        return True

    def edit(self, edit: Edit) -> Edited | None:
        if self._held is not None:
            return self._held.edit(edit)
        try:
            edit_json = msgspec.json.encode(edit)
        except UnicodeError:
            return None
        response = self._once("edit", edit_json, more_ms=limits.QUERY_TIME_MS_DEFAULT if edit.find else 0)
        if response is None or isinstance(response, Edited):
            return response
        match_count, written, json = response
        return Edited(match_count, None if written is None else self._received(written), json)

    def upsert(self, request: UpsertRequest) -> Upserted | None:
        if self._held is not None:
            return self._held.upsert(request)
        response = self._once("upsert", msgspec.json.encode(request))
        if response == b"null":
            return None
        upserted = msgspec.json.decode(response, type=Upserted)
        if own_entry := re.search(rf":(\d+)-{re.escape(self._id)}", upserted.change_vector):
            self._note_etag(int(own_entry[1]))
        return upserted

    def take_precedence(self, request: PrecedenceRequest) -> str:
        return self._call(str, "take_precedence", request, more_ms=request.wait_ms)

    def end_precedence(self, id: str) -> None:
        self._call(type(None), "end_precedence", id)

    def transaction(self, checks: dict[str, str] | None = None) -> Transaction:
        return Transaction(checks=checks, is_native=True)

    def increment(
        self, id: str, collection: str, amounts: Amounts, put: Callable[[Command], Written] | None = None
    ) -> Stored | None:
        result = self._once("increment", id, collection, amounts)
        if not isinstance(result, list):
            return cast("Stored | None", result)
        document = ReceivedDocument(*result)
        self._note_etag(document.etag)
        return document

    def _once(self, name: str, *arguments: Any, more_ms: int = 0) -> Any:
        """Make one of the calls in `holder.COUNTED`, which is applied only once even if it is sent to several holders.

        Raises OutcomeNotKnown if the call may have arrived and no holder has responded, or if it is applied and its
        result is lost.
        """
        self._check_open()
        number = int.from_bytes(SystemRand().random_bytes(7)) + 1
        slot, lock = self._slot()
        is_in_doubt = False

        def here(held: Held) -> Any:
            nonlocal is_in_doubt
            is_in_doubt = False
            return with_our_errors(COUNTED[name])(held, *arguments, slot, number)

        def there(channel: Channel) -> Any:
            nonlocal is_in_doubt
            try:
                return channel.call(name, *arguments, slot, number)
            finally:
                is_in_doubt = channel.is_closed

        try:
            return self._run(here, there, more_ms, "write")
        except PynoriError as error:
            if not is_in_doubt or isinstance(error, OutcomeNotKnown):
                raise
            raise OutcomeNotKnown(f"the write may or may not be stored: {error}") from error
        finally:
            self._slots.put((slot, lock))

    def _slot(self) -> tuple[int, local_sockets.FileLock]:
        """Return a slot that no other write of any process is using, with the file lock that reserves it."""
        if (idle := self._slots.take()) is not None:
            return idle
        with disk_errors(self._folder.location / SLOTS), contextlib.closing(self._folder.copy()) as bound:
            folder = bound.path / SLOTS
            folder.mkdir(0o700, exist_ok=True)
            return next((slot, lock) for slot in count() if (lock := local_sockets.FileLock.take(folder / str(slot))))

    def scan(
        self, prefix: str | None, collection: str | None, start_after: str, skip: int, limit: int | None,
        newest_first: bool,
    ) -> Scan[Document]:  # fmt: skip
        scan_once = super().scan

        def begin(start_after: str, skip: int, limit: int | None) -> Scan[Stored]:
            try_to_begin = partial(scan_once, prefix, collection, start_after, skip, limit, newest_first)
            for _ in range(limits.JOIN_TRIES_MAX - 1):
                with contextlib.suppress(DatabaseClosed):  # The holder may end between the snapshot and its scan.
                    return try_to_begin().of(lambda stored: stored)
            return try_to_begin().of(lambda stored: stored)

        is_by_id = collection is None and not newest_first
        resumable = Resumable(begin, lambda stored: stored.id, DatabaseClosed, is_by_id)
        return Scan(resumable.run(start_after, skip, limit), Document.of)

    def snapshot(self) -> SnapshotSource:
        def there(channel: Channel) -> SnapshotSource:
            channel.call("begin_snapshot")
            channel.is_reserved = True
            with self._connecting:
                snapshot = JoinedSnapshot(channel)
                self._snapshots.add(snapshot)
            return snapshot

        return self._run(self._snapshot_here, there)

    def _snapshot_here(self, held: Held) -> SnapshotSource:
        return held.snapshot()

    def hold_deletions(self, position: str, earlier: object = None) -> object:
        """Implement `Backend.hold_deletions`. Another process keeps the hold for as long as a channel is open."""

        def there(channel: Channel) -> object:
            channel.call("hold_deletions", position)
            channel.is_reserved = True
            self._holding.add(channel)
            return channel

        if isinstance(earlier, Channel):
            with contextlib.suppress(OSError):
                return there(earlier)
        return self._run(lambda held: held.hold_deletions(position), there)

    def last_purged_etag(self) -> int:
        return self._call(int, "last_purged_etag")

    def changes_after(self, position: str | None, collection: str | None, wait_ms: int) -> ChangePage:
        arguments = position, collection, wait_ms
        return self._run(
            lambda held: held.changes_after(*arguments),
            lambda channel: msgspec.json.decode(channel.call("changes_after", *arguments), type=ChangePage),
            wait_ms,
        )

    def worker_socket(self, turn: int) -> socket.socket:
        def there(channel: Channel) -> socket.socket:
            channel.call("become_worker")
            return local_sockets.take_over(channel.connection)

        return self._run(lambda held: held.worker_socket(turn), there)

    def database_id(self) -> str:
        return self._id

    def read(self, id: str) -> Stored | None:
        return self._document("read", id)

    def head(self, id: str) -> Stored | None:
        return self._document("head", id)

    def _for_holder(self, question: Question) -> Question:
        """Return a question in the form that the holder takes. Another process takes a query as JSON."""
        return Query(body_with_offer(question)) if isinstance(question, Query) and self._held is None else question

    def ask(self, questions: Sequence[Question]) -> list[Response]:
        return list(self._query("ask", list(map(self._for_holder, questions))))

    def ask_stamped(self, query: Query, is_latest: bool = False) -> tuple[Response, str]:
        response, stamp = self._query("ask_stamped", self._for_holder(query))
        return response, stamp

    def hold_moment(self, queries: Sequence[Query], is_latest: bool = False) -> str:
        return str(self._query("hold_moment", list(map(self._for_holder, queries))))

    def ask_held(self, moment_id: str, query: Query) -> bytes:
        return bytes(self._query("ask_held", moment_id, self._for_holder(query)))

    def release_moment(self, moment_id: str) -> None:
        self._call(type(None), "release_moment", moment_id)

    def _query(self, name: str, *arguments: Any) -> Any:
        """Call a method of the holder's backend that runs queries, which may take long and can be cancelled."""

        def there(channel: Channel) -> Any:
            try:
                with on_cancel(partial(channel.shut, socket.SHUT_RDWR)):
                    return channel.call(name, *arguments)
            except OperationCanceled:
                channel.close()
                with contextlib.suppress(PynoriError):
                    self._call(type(None), "end_abandoned")
                raise
            except NoEmbeddingModel as error:
                if self._options.embed is not None:
                    error.args = (NOT_OWN_EMBED,)
                raise

        return self._run(lambda held: getattr(held, name)(*arguments), there, limits.QUERY_TIME_MS_DEFAULT)

    def new_ids(self, prefix: str, count: int, is_tagged: bool = True) -> list[str]:
        return self._call(list[str], "new_ids", prefix, count, is_tagged)

    def pass_numbers_on(self, old_prefix: str, new_prefix: str) -> None:
        self._call(type(None), "pass_numbers_on", old_prefix, new_prefix)

    def format_file(self, documents: Sequence[bytes], form: str) -> bytes:
        from pynori.queries.results.files import whole_file

        return whole_file(documents, form)

    def collections(self) -> dict[str, int]:
        return self._call(dict[str, int], "collections")

    def whole_counts(self, collection: str | None) -> dict[str, int]:
        return self._call(dict[str, int], "whole_counts", collection)

    def count(self) -> int:
        return self._call(int, "count")

    def back_up(self, order: bytes) -> str:
        return self._call(str, "back_up", order, more_ms=limits.BACKUP_BY_HOLDER_MS_MAX)

    def indexes(self) -> list[dict[str, Any]]:
        return self._call(list[dict[str, Any]], "indexes")

    def put_indexes(self, definitions: list[dict[str, Any]]) -> None:
        self._call(type(None), "put_indexes", definitions)

    def delete_index(self, name: str) -> None:
        self._call(type(None), "delete_index", name)

    def catalog(self, collection: str = "") -> Catalog:
        return self._call(Catalog, "catalog", collection)

    def change_catalog(self, change: CatalogChange) -> None:
        self._call(type(None), "change_catalog", change)

    def suspected_duplicates(self, rule_name: str) -> list[str] | None:
        kind: Any = list[str] | None
        ids: list[str] | None = self._call(kind, "suspected_duplicates", rule_name)
        return ids

    def last_etag(self) -> int:
        return self._call(int, "last_etag")

    def statistics(self) -> DatabaseStatistics:
        return self._call(DatabaseStatistics, "statistics")

    def checkpoint(self) -> None:
        self._call(type(None), "checkpoint")


class _JoinedOperations:
    """Forwards the methods of `Operations` to the holder.

    Repeating them with the next holder is harmless, except for `add_to_counter`, which therefore uses `Joined._once`.
    """

    def __init__(self, joined: Joined) -> None:
        self._joined = joined

    def __getattr__(self, name: str) -> Callable[..., Any]:
        if name not in OF_OPERATIONS:
            raise AttributeError(name)
        more_ms = limits.BACKUP_BY_HOLDER_MS_MAX if name in ("back_up_to", "change_matching", "validate_schema") else 0
        return lambda *arguments: self._joined._run(
            lambda held: getattr(held.operations, name)(*arguments),
            lambda way: way.call(name, *arguments),
            more_ms,
            _EFFECTS.get(name, "read"),
        )

    def begin_collection_operation(self, order: Order) -> Progress:
        return self._progress("begin_collection_operation", order)

    def collection_progress(self, id: str) -> Progress:
        return self._progress("collection_progress", id)

    def unfinished_collection_orders(self) -> list[Order]:
        return unfinished_orders({OPERATIONS: self.configuration(OPERATIONS)})

    def _progress(self, name: str, argument: object) -> Progress:
        return self._joined._run(
            lambda held: getattr(held.operations, name)(argument),
            lambda channel: msgspec.convert(channel.call(name, argument), Progress),
            WAIT_MS_MAX,
            _EFFECTS.get(name, "read"),
        )

    def query_sources(self, query: bytes) -> list[QuerySource]:
        return msgspec.convert(self.__getattr__("query_sources")(query), list[QuerySource])

    def add_to_counter(self, id: str, name: str, delta: int) -> int:
        return int(self._joined._once("add_to_counter", id, name, delta))

    def put_attachment(self, id: str, name: str, content_type: str, source: Callable[[], Iterator[bytes]]) -> None:
        self._joined._run(
            lambda held: held.operations.put_attachment(id, name, content_type, source),
            lambda channel: channel.call("put_attachment", id, name, content_type, pieces=chain(source(), [b""])),
            limits.BACKUP_BY_HOLDER_MS_MAX,
            "write",
        )
