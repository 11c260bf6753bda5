"""Serves the other processes that have opened the same folder.

Only one process can have a database's files open. It is the folder's *holder*, and listens on a Unix socket in the
folder. The other processes *join* it and send their calls there (`joined.py`). Each connection is served by a `Guest`,
in a thread of its own.

When the holder ends, a joined process takes its place, and unanswered calls are sent again. A write must then not be
applied twice. A later holder recognizes it by its slot and number (`slots.py`), and does not write again. It rebuilds
the results from the documents, or reads them from a receipt (`receipted.py`). PROTOCOL.md has the details.
"""

from __future__ import annotations

import contextlib
import select
import socket
import threading
from collections.abc import Callable, Sequence
from functools import partial
from itertools import count, islice
from typing import Any, TypeVar

import msgspec
from pynori_core.documents import Batch, DocumentSnapshot, DocumentStore, SnapshotScan

from pynori import limits
from pynori.api.backend import Amounts, Command, Edited, Query, Question, Transaction
from pynori.api.cancellation import Cancellation
from pynori.api.names import folded
from pynori.api.options import Options
from pynori.api.records import Response, Stored, Written
from pynori.api.unanswered import result_of, shows
from pynori.documents.catalog import CatalogChange
from pynori.documents.editing import outcome_of
from pynori.documents.edits import Edit
from pynori.documents.guards import Guards, PrecedenceRequest
from pynori.documents.unique_rules import UpsertRequest
from pynori.embed.channel import SOCKET, Channel
from pynori.embed.edits import edited_by
from pynori.embed.held import Held
from pynori.embed.slots import etag_before, is_done, record_number
from pynori.errors import DatabaseClosed, InternalError, InvalidArgument, OutcomeNotKnown, PynoriError, with_our_errors
from pynori.protocol.hello import PROTOCOL, RELEASE
from pynori.runtime.files.bound_folder import BoundFolder, require_own_files
from pynori.runtime.net import local_sockets
from pynori.runtime.scheduling import threads
from pynori.runtime.system.imports import loaded
from pynori.security.keys import check_value

# The calls that a joined process may make, by the object that has the method: the backend, its `operations`, or the
# `Guest`. COUNTED, below, has the calls that must not be applied twice.
T = TypeVar("T")
OF_BACKEND = frozenset((
    "checkpoint", "collections", "count", "delete_index", "head", "indexes", "last_etag", "new_ids",
    "pass_numbers_on", "put_indexes", "read", "statistics", "back_up", "whole_counts",
    "release_moment", "end_precedence", "catalog", "suspected_duplicates", "last_purged_etag",
))  # fmt: skip
OF_OPERATIONS = frozenset((
    "append_series", "back_up_to", "change_matching", "configuration", "configure", "counters", "delete_attachment",
    "delete_counter", "delete_series", "index_state", "read_attachment", "read_series", "reset_index", "revisions",
    "subscriptions", "change_subscription", "validate_schema", "conflicted_ids", "conflict_versions",
    "begin_collection_operation", "collection_progress", "check_field_rename", "query_sources",
))  # fmt: skip
OF_GUEST = frozenset((
    "ask", "begin_scan", "begin_snapshot", "changes_after", "end_abandoned", "of_snapshot", "put_attachment", "scan_on",
    "become_worker", "ask_stamped", "hold_moment", "ask_held", "take_precedence", "change_catalog",
    "hold_deletions", "confirm_reads",
))  # fmt: skip
_asking: dict[Channel, Cancellation] = {}  # the queries that run for other processes
_asking_lock = threading.Lock()


class Holder(Held):
    """A `Held` that also serves other processes. It keeps `lock`, the lock on the folder, until its files are
    closed.
    """

    def __init__(
        self, store: DocumentStore, folder: BoundFolder, options: Options, lock: local_sockets.FileLock
    ) -> None:
        super().__init__(store, folder, options)
        self._folder_lock = lock
        self._socket_path = folder.path / SOCKET
        self._guests: dict[Channel, threading.Thread] = {}
        self._stopping = threading.Event()
        try:
            self._listener = local_sockets.listen(self._socket_path)
            self._acceptor = threads.start("holder", self._accept)
        except OSError, RuntimeError:
            # The file system has no sockets, or is full. Work without a listener, so that other processes are refused.
            self._stopping.set()
            lock.close()

    def close(self) -> None:
        try:
            super().close()
        finally:
            self._folder_lock.close()

    def release(self) -> None:
        """Stop the background work when the program ends, unless it has child processes or connected guests.

        The program may still wait for those, and they need the holder. It then serves until the process exits, which
        looks to them as if it had been killed.
        """
        active_children = loaded("multiprocessing", "active_children")
        children = active_children() if active_children else []
        if not children and not any(thread.is_alive() for thread in self._guests.copy().values()):
            super().release()

    def _stop_background(self) -> None:
        """Stop accepting calls, and give the running ones time to end. The other processes then wait until the folder
        is free.
        """
        if not self._stopping.is_set():
            self._stopping.set()
            with contextlib.suppress(OSError):
                require_own_files(self._socket_path)
                self._socket_path.unlink()
            self._listener.stop()
            self._acceptor.join()
            self._listener.close()
            guests = self._guests.copy()
            for channel in guests:
                channel.shut(socket.SHUT_RD)
            super()._stop_background()  # ends their queries and watches
            for channel, thread in guests.items():
                thread.join(limits.HOLDER_GRACE_MS / 1_000)
                channel.shut(socket.SHUT_RDWR)
        super()._stop_background()

    def _accept(self) -> None:
        while not self._stopping.is_set():
            try:
                channel = Channel(local_sockets.accept(self._listener))
                self._guests = {guest: thread for guest, thread in self._guests.items() if thread.is_alive()}
                self._guests[channel] = threads.start("guest", Guest(self, channel).serve)
            except OSError, RuntimeError:  # The holder is stopping, or the process lacks descriptors or threads.
                self._stopping.wait(limits.JOIN_POLL_MS / 1_000)


class Guest:
    """Serves the calls of one connection from a joined process, and keeps that connection's snapshot and scans."""

    def __init__(self, held: Held, channel: Channel) -> None:
        self._held = held
        self._channel = channel
        self._snapshot: DocumentSnapshot | None = None
        self._scans: dict[int, SnapshotScan] = {}
        self._deletion_hold: object = None
        self._numbers = count()

    def serve(self) -> None:
        try:
            # The end of the connection tells the other process to look for the next holder.
            with contextlib.suppress(OSError, DatabaseClosed):
                self._channel.send(
                    {"protocol": PROTOCOL, "release": RELEASE}, self._held.id, check_value(self._held.key)
                )
                while True:
                    self._answer(*self._channel.receive())
        finally:
            self._channel.close()
            self._deletion_hold = None
            if self._snapshot is not None:
                self._snapshot.close()

    def _answer(self, name: str, arguments: list[Any]) -> None:
        """Run one call, and send (result, None) or (None, error)."""
        try:
            if name in COUNTED:
                method = partial(COUNTED[name], self._held)
            elif name in OF_GUEST:
                method = getattr(self, name)
            elif name in OF_BACKEND:
                method = getattr(self._held, name)
            elif name in OF_OPERATIONS:
                method = getattr(self._held.operations, name)
            else:
                raise InvalidArgument(f"the process that holds the folder has no call '{name}'")
            self._channel.send(with_our_errors(method)(*arguments), None)
        except DatabaseClosed, ConnectionError:
            raise
        except PynoriError as error:
            self._channel.send(None, (error.code, error.message, vars(error)))
        except Exception as error:
            code = (InvalidArgument if isinstance(error, TypeError) else InternalError).code
            self._channel.send(
                None, (code, f"{type(error).__name__} in the process that holds the folder: {error}", {})
            )

    def ask(self, questions: list[Any]) -> list[Response]:
        return self._cancellable(partial(self._held.ask, msgspec.convert(questions, list[Question])))

    def ask_stamped(self, query: Any) -> tuple[Response, str]:
        return self._cancellable(partial(self._held.ask_stamped, msgspec.convert(query, Query)))

    def hold_moment(self, queries: list[Any]) -> str:
        return self._cancellable(partial(self._held.hold_moment, msgspec.convert(queries, list[Query])))

    def ask_held(self, moment_id: str, query: Any) -> bytes:
        return self._cancellable(partial(self._held.ask_held, moment_id, msgspec.convert(query, Query)))

    def take_precedence(self, request: Any) -> str:
        return self._held.take_precedence(msgspec.convert(request, PrecedenceRequest))

    def change_catalog(self, change: Any) -> None:
        self._held.change_catalog(msgspec.convert(change, CatalogChange))

    def _cancellable(self, call: Callable[[], T]) -> T:
        """Make a call that `end_abandoned` can cancel."""
        cancellation = Cancellation()
        with _asking_lock:
            _asking[self._channel] = cancellation
        try:
            return cancellation.run(call)
        finally:
            with _asking_lock:
                del _asking[self._channel]

    def end_abandoned(self) -> None:
        """Cancel the queries whose processes have closed their connections."""
        with _asking_lock:
            asking = _asking.copy()
        for channel, cancellation in asking.items():
            closed = select.poll()
            with contextlib.suppress(ValueError):  # it has just ended
                closed.register(channel.connection, select.POLLHUP)
            if closed.poll(0):
                cancellation.cancel()

    def put_attachment(self, id: str, name: str, content_type: str) -> None:
        """Store an attachment whose content follows the call as messages, up to an empty one.

        After a failure, the remaining messages are still read, so that the connection stays usable.
        """
        pieces = iter(lambda: self._channel.receive()[0], b"")
        try:
            self._held.operations.put_attachment(id, name, content_type, lambda: pieces)
        finally:
            for _ in pieces:
                pass

    def changes_after(self, position: str | None, collection: str | None, wait_ms: int) -> bytes:
        return msgspec.json.encode(self._held.changes_after(position, collection, wait_ms))

    def hold_deletions(self, position: str) -> None:
        self._deletion_hold = self._held.hold_deletions(position)

    def confirm_reads(self, checks: dict[str, str], guards: Any) -> None:
        self._held.confirm_reads(checks, msgspec.convert(guards, Guards))

    def become_worker(self) -> None:
        """Respond, and then hand this connection over to the subscriptions, whose protocol it speaks from then on."""
        parts = self._held.parts()
        self._held.operations.subscriptions(" ")  # Raise now if the folder cannot have subscriptions.
        self._channel.send(None, None)
        parts.serve_worker(local_sockets.take_over(self._channel.connection))
        raise ConnectionAbortedError

    def begin_snapshot(self) -> None:
        self._snapshot = self._held.snapshot()

    def of_snapshot(self, name: str, arguments: list[Any], keywords: dict[str, Any]) -> Any:
        return getattr(self._snapshot, name)(*arguments, **keywords)

    def begin_scan(self, name: str, arguments: list[Any], keywords: dict[str, Any]) -> int:
        number = next(self._numbers)
        self._scans[number] = self.of_snapshot(name, arguments, keywords)
        return number

    def scan_on(self, number: int) -> list[Any]:
        """Return the next items of a scan. An empty list means that the scan has ended and is closed."""
        items, size_bytes = [], 0
        for item in islice(self._scans[number], limits.SCAN_DOCUMENTS_STEP):
            items.append(item)
            size_bytes += len(item.json)
            if size_bytes >= limits.STEP_SIZE_BYTES:
                break
        if not items:
            self._scans.pop(number).close()
        return items


def _write(
    held: Held, given: list[Any], checks: dict[str, str], guards: Any, slot: int, number: int
) -> Sequence[Written]:
    """Write some commands, unless an earlier holder has already made the write with this slot and number."""
    commands = msgspec.convert(given, list[Command])
    if is_done(held.store, slot, number):
        return _rebuild_results(held, commands, etag_before(held.store, slot))
    transaction = Transaction(commands, checks, guards=None if guards is None else msgspec.convert(guards, Guards))
    record_number(held.store, transaction.native, slot, number)
    return held.write(transaction)[: len(commands)]


def _increment(held: Held, id: str, collection: str, amounts: Amounts, slot: int, number: int) -> Stored | None:
    if is_done(held.store, slot, number):
        return held.read(id)
    return held.increment(id, collection, amounts, lambda command: _write(held, [command], {}, None, slot, number)[0])


def _add_to_counter(held: Held, id: str, name: str, delta: int, slot: int, number: int) -> int:
    delta = 0 if is_done(held.store, slot, number) else delta
    return held.operations.add_to_counter(id, name, delta, record_number(held.store, Batch(), slot, number))


def _edit(held: Held, edit_json: bytes, slot: int, number: int) -> Edited | None:
    from pynori.embed.receipted import ReceiptedWrite

    write = ReceiptedWrite(held, edit_json, slot, number)
    if (results := write.earlier_results()) is not None:
        return edited_by(outcome_of(results))
    return held.edit(msgspec.json.decode(edit_json, type=Edit), write.execute)


def _upsert(held: Held, request_json: bytes, slot: int, number: int) -> bytes:
    """Return the JSON of the result of `Backend.upsert`."""
    from pynori.documents.upserting import upserted_by
    from pynori.embed.receipted import ReceiptedWrite

    write = ReceiptedWrite(held, request_json, slot, number)
    if (results := write.earlier_results()) is not None:
        return msgspec.json.encode(upserted_by(results))
    return msgspec.json.encode(held.upsert(msgspec.json.decode(request_json, type=UpsertRequest), write.execute))


# The calls that must be applied exactly once, even if they are sent again. Their last arguments are a slot and a
# number.
COUNTED: dict[str, Callable[..., Any]] = {
    "write": _write, "increment": _increment, "add_to_counter": _add_to_counter, "edit": _edit, "upsert": _upsert,
}  # fmt: skip


def _rebuild_results(held: Held, commands: list[Command], etag: int) -> list[Written]:
    """Rebuild the results of a write that an earlier holder has made. `etag` is the last etag before that write."""
    results: list[Written] = []
    with contextlib.closing(held.snapshot()) as snapshot:
        deleted = {folded(row.id) for row in snapshot.items_since(etag) if row.kind == "TOMBSTONE"}
        for command in commands:
            stored: Stored | None
            if command.body is not None and command.id.endswith("/"):  # such an id gets its etag as its number
                later = snapshot.by_prefix(command.id, start_after=f"{command.id}{etag:019}.")
                stored = next((row for row in later if row.etag > etag and shows(command, row)), None)
                if stored is None:
                    raise OutcomeNotKnown(f"the write is stored, but the id generated for '{command.id}' is not known")
                etag = stored.etag
            else:
                stored = snapshot.get(command.id)
            results.append(result_of(command, stored, deleted=folded(command.id) in deleted))
    return results
