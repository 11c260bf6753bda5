"""Collects the writes of an import into transactions. One transaction is being committed while the next is filled.

If a transaction is refused, it is halved and tried again, until the writes that cause the refusal stand alone. Those
are left out and reported in the result, and all others are stored.

A document whose unique value is taken is *postponed* instead, since a later element of the dump may free the value
(`documents/handovers.py`). Its revisions and tombstones wait with it. The import has not touched its id so far, so
another client's write to it counts as coming before the import. Only a later version in the dump supersedes it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple

from pynori_core.documents import CommandResult, key_of

from pynori import limits
from pynori.documents.contents import Content
from pynori.documents.database import Batch, Database
from pynori.documents.export.migrations import RecordedMigrations
from pynori.documents.export.replacing import settle_replaced
from pynori.documents.handovers import Handovers
from pynori.documents.kinds import Flag
from pynori.documents.revisions import RevisionRules
from pynori.dumps.guard import Guard
from pynori.dumps.options import DumpOptions
from pynori.dumps.result import DumpResult
from pynori.errors import (
    BadRequest,
    Conflict,
    DuplicateValue,
    InvalidArgument,
    OperationCanceled,
    OperationFailed,
    with_our_errors,
)
from pynori.runtime.scheduling.loop_thread import OnLoop
from pynori.text.filters import lower

REFUSALS = (BadRequest, Conflict, OperationFailed)  # Errors about one item. Any other error ends the import.


class Write(NamedTuple):
    """One unit of an import, which is stored or left out as a whole.

    - `kind` and `what` describe it in the result, if it is left out.
    - `add` adds its commands to a batch.
    - `instead` returns the writes to try if this one is refused, such as its single documents.
    - `on_left_out` is called if it is refused and has no `instead`.
    - `items` are the revisions or versions in conflict that `add` adds, and `contents` the attachment contents that
      they name. In a sharded database they are sent by a call of their own, because a batch keeps them on its shard.
    - `is_content` says that it stores the bytes of an attachment.
    - `document_id` and `size_bytes` describe the document that it puts, if that may be postponed.
    """

    kind: str
    what: str
    add: Callable[[Batch], object]
    instead: Callable[[], Sequence[Write]] | None = None
    on_left_out: Callable[[], None] | None = None
    items: Sequence[bytes] = ()
    contents: Sequence[Content] = ()
    is_content: bool = False
    document_id: str = ""
    size_bytes: int = 0


class _Postponed(NamedTuple):
    write: Write
    refusal: str


class Writes:
    """The database that one import writes to, with its pending writes. Call `settle` at the end, and `close` in any
    case.
    """

    def __init__(self, database: Database, on_loop: OnLoop, options: DumpOptions, result: DumpResult) -> None:
        self.database = database
        self.on_loop = on_loop
        self.options = options
        self.result = result
        self.spared: set[str] = set()  # lower-case ids of stored documents whose version in the dump was skipped
        self.skipped_by_script: set[str] = set()  # lower-case ids of documents whose revisions are skipped with them
        self.refused: set[str] = set()  # lower-case ids of documents of the dump that were left out
        self.skipped_migrations = RecordedMigrations()  # whose records the dump has, and the options leave out
        # The rules under which the database keeps a history of its own, which the import must not rewrite.
        self.revision_rules = RevisionRules()
        self.may_meet_other_keys = False  # The dump was too large to be compared with the stored documents first.
        self.is_resumed = False  # All of the database's documents came from this dump.
        # The `version_digest` of each document that has a revision of the present time in place of the dump's.
        self.redated: set[int] = set()
        self.guard: Guard | None = None  # It is set if the import may replace nothing that differs.
        self.batch = Batch()
        self._writes: list[Write] = []
        self._sender = ThreadPoolExecutor(1, "dump-writes")
        self._sent: tuple[Future[list[CommandResult]], list[Write]] | None = None
        self._postponed: dict[bytes, _Postponed] = {}  # by the keys of their ids
        self._followers: list[tuple[str, str, Callable[[], None]]] = []  # the kind, the id and the work of each
        self._postponed_bytes = 0

    def close(self) -> None:
        self._sender.shutdown()

    @contextmanager
    def item(self, kind: str, what: str) -> Iterator[None]:
        """Enclose the work on one item. If that raises a refusal, report the item as left out and go on."""
        try:
            yield
        except OperationCanceled:
            raise
        except REFUSALS as error:
            self.result.leave_out(kind, what, error)

    @property
    def has_history(self) -> bool:
        return bool(self.revision_rules.default or self.revision_rules.collections)

    def joins_history(self, collection: str) -> bool:
        """Return whether writes to a collection happen now and make revisions, so that a revert can undo them."""
        if not self.has_history or len(collection.encode()) > limits.ID_SIZE_BYTES_MAX:
            return False
        rule = self.revision_rules.of(collection)
        return rule is not None and rule.enabled

    def require_accepted(self, id: str) -> None:
        """Raise InvalidArgument if the dump's document was left out, so that its extensions do not reach another."""
        if self.refused and lower(id) in self.refused:
            raise InvalidArgument("its document was left out")

    def add(self, write: Write) -> None:
        """Add a write to the current batch, and send the batch if it is full."""
        try:
            _add(self.batch, write)
        except REFUSALS:
            self.settle()
            self._store([write])
        else:
            self.added(write)

    def added(self, write: Write) -> None:
        """Note a write that the caller has put into `batch`."""
        self._writes.append(write)
        if self.batch.size_bytes >= limits.DUMP_COMMIT_SIZE_BYTES or len(self.batch) >= limits.DUMP_COMMIT_COMMANDS:
            self._send()

    def settle(self) -> None:
        """Send the current batch, and wait until every write so far is stored or left out."""
        self._send()
        self._wait()

    def postpone_with(self, kind: str, id: str, add: Callable[[bytes], None], text: bytes) -> bool:
        """Return whether a document is postponed. If so, call `add(text)` once it is stored or left out."""
        if not self._postponed or len(id.encode()) > limits.ID_SIZE_BYTES_MAX or key_of(id) not in self._postponed:
            return False
        self._followers.append((kind, id, partial(with_our_errors(add), text)))
        self._postponed_bytes += len(text)
        return True

    def limit_postponed(self) -> None:
        """Call `store_postponed` early if too much is postponed."""
        count = len(self._postponed) + len(self._followers)
        if count > limits.HANDOVER_ITEMS_MAX or self._postponed_bytes > limits.HANDOVER_SIZE_BYTES_MAX:
            self.store_postponed()

    def store_postponed(self) -> None:
        """Store or leave out the postponed documents, and add the elements that have waited for them."""
        self.settle()
        while self._postponed:  # The `instead` of a write may be postponed in turn.
            self._store_handovers()
        followers, self._followers = self._followers, []
        self._postponed_bytes = 0
        for kind, id, add in followers:
            with self.item(kind, f"an element of '{id}'"):
                add()

    def _store_handovers(self) -> None:
        postponed, self._postponed = self._postponed, {}
        size_bytes = sum(write.size_bytes for write, _ in postponed.values())
        handovers = Handovers(
            {key: write for key, (write, _) in postponed.items()},
            fits_at_once=size_bytes <= limits.DUMP_COMMIT_SIZE_BYTES,
        )
        for writes in handovers:
            try:
                self._submit(_batch_of(writes), writes)
            except OperationCanceled:
                raise
            except REFUSALS as error:
                if handovers.will_retry(error.document_id if isinstance(error, DuplicateValue) else ""):
                    continue
                if isinstance(error, DuplicateValue):
                    self._leave_out(writes[0], error)
                else:
                    self._refused(writes, error)

    def _postpone(self, write: Write, error: DuplicateValue) -> None:
        self._supersede(write.document_id)
        self._postponed[key_of(write.document_id)] = _Postponed(write, error.message)
        self._postponed_bytes += write.size_bytes

    def _note_stored(self, results: list[CommandResult]) -> None:
        """Let the documents that a transaction has put supersede their postponed versions."""
        if not self._postponed:
            return
        for result in results:
            if result.kind == "PUT":
                self._supersede(result.id)

    def _supersede(self, id: str) -> None:
        """Leave out the postponed version of a document, if there is one, because the dump has a later one."""
        if (earlier := self._postponed.pop(key_of(id), None)) is not None:
            self.result.leave_out(earlier.write.kind, earlier.write.what, earlier.refusal)

    def _send(self) -> None:
        self._wait()
        if self._writes:
            self._sent = self._sender.submit(self._submit, self.batch, self._writes), self._writes
        self.batch, self._writes = Batch(), []

    def _wait(self) -> None:
        if self._sent is not None:
            (future, writes), self._sent = self._sent, None
            try:
                self._note_stored(future.result())
            except REFUSALS as error:
                self._refused(writes, error)

    def _submit(self, batch: Batch, writes: Sequence[Write]) -> list[CommandResult]:
        """Store some writes, of which `batch` has the commands, and return the results for their documents."""
        neighbours = self.database.neighbours
        if neighbours is None or not any(write.items or write.is_content for write in writes):
            return self._submit_batch(batch)
        # Other shards copy the contents that they need from this one, so those have to be stored first.
        self._submit_batch(_batch_of([write for write in writes if write.is_content]))
        results = self._submit_batch(_batch_of([write for write in writes if not write.is_content and not write.items]))
        plain_items = [item for write in writes if not write.contents for item in write.items]
        self.on_loop(partial(neighbours.imports.store_items, plain_items, ()))
        for write in writes:
            if write.contents:
                self.on_loop(partial(neighbours.imports.store_items, write.items, write.contents))
        return results

    def _submit_batch(self, batch: Batch) -> list[CommandResult]:
        if not len(batch):
            return []
        if not self.options.is_restore:
            settle_replaced(self.database, batch, self.on_loop)
        results = self.on_loop(lambda: self.database.submit(batch, skips_validation=self.options.is_restore))
        if self.guard is not None:
            self.guard.note_stored(results)
        return results

    def _store(self, writes: Sequence[Write]) -> None:
        try:
            if writes:
                self._note_stored(self._submit(_batch_of(writes), writes))
        except REFUSALS as error:
            self._refused(writes, error)

    def _refused(self, writes: Sequence[Write], error: Exception) -> None:
        """Handle a refused transaction: try its halves, or the alternative of its single write, or leave that write
        out.
        """
        if isinstance(error, OperationCanceled):
            raise error
        if len(writes) > 1:
            self._store(writes[: len(writes) // 2])
            self._store(writes[len(writes) // 2 :])
        elif writes[0].document_id and isinstance(error, DuplicateValue):
            self._postpone(writes[0], error)
        elif writes[0].instead is not None:
            self._store(writes[0].instead())
        else:
            self._leave_out(writes[0], error)

    def _leave_out(self, write: Write, error: Exception) -> None:
        self.result.leave_out(write.kind, write.what, error)
        if write.on_left_out is not None:
            write.on_left_out()


def _batch_of(writes: Sequence[Write]) -> Batch:
    batch = Batch()
    for write in writes:
        _add(batch, write)
    return batch


@with_our_errors
def _add(batch: Batch, write: Write) -> None:
    # By default, a write creates no revision and keeps the document's time. That is what extensions need.
    batch.flags, batch.ticks = Flag.INTERIM, 0
    write.add(batch)
