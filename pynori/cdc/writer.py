"""Commits the changes of a CDC sink together with its state, and records the rows that fail.

`Writer` runs in the task's thread. It reaches the cluster through `Surroundings`, which the server implements.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
from collections.abc import Callable, Collection, Coroutine, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from typing import Any, Protocol, TypeGuard, TypeVar

import msgspec
from pynori_core.documents import Batch

from pynori import limits
from pynori.cdc.assembly import Assembly, Fetch
from pynori.cdc.holdings import Content, Holdings
from pynori.cdc.mapping import Change, IdTaken, Key, MappedTable, RowFailed, ScriptFailed, document_id
from pynori.cdc.setup import Alteration
from pynori.cdc.state import State, state_id
from pynori.cdc.workspace import Workspace
from pynori.documents.attachments import put_attachment
from pynori.documents.uploads import Uploads
from pynori.errors import (
    BadRequest,
    CollectionMismatch,
    ConcurrencyError,
    CounterOverflow,
    DocumentDoesNotExist,
    DuplicateValue,
    Unavailable,
    with_our_errors,
)
from pynori.runtime.time.clock import Clock
from pynori.sql.postgresql import Interrupted
from pynori.text.filters import lower

Result = TypeVar("Result")
# The errors by which the database refuses the contents of a commit.
REFUSALS = (BadRequest, CollectionMismatch, CounterOverflow, DocumentDoesNotExist, DuplicateValue)
_ERROR_LENGTH_MAX = 500  # characters; the cluster stores them
_TO_REPLACE = "the row has yet to take over the document with its id"


@dataclass(frozen=True, slots=True)
class FailedRow:
    """A row that could not be applied, and why."""

    collection: str
    key: Key | None  # of its document
    error: str
    owner_id: str = ""  # The document that has its unique value. It is not stored, since each run retries all failures.
    is_foreign: bool = False  # The document with the row's id is not the task's. Only this failure records that.
    is_of_script: bool = False


class TooManyFailures(Exception):
    """The task has to wait for a retry."""


class Surroundings(Protocol):
    """The server's side of a task. The coroutines run on its event loop, and raise PynoriError."""

    failures_max: int
    is_working: bool | None  # whether the run has made progress

    async def confirm_responsible(self) -> None:
        """Return if no other node has taken over the task."""

    def alterations(self) -> list[Alteration]:
        """Return what the task has changed in its source. Any thread may call it."""

    async def register_slot(self, alterations: Sequence[Alteration] = (), gone_oids: Collection[int] = ()) -> None:
        """See to it that the slot is dropped, and these further alterations are undone, when the task is gone.

        gone_oids: tables whose alterations can be forgotten.
        """

    async def report(self, failures: dict[str, FailedRow], row_count: int, lsn: str) -> None:
        """Store the failures by document id, and how many more rows have been applied."""

    async def shared_collections(self) -> frozenset[str]:
        """Return the collections that other CDC sinks of the database fill, in lower case."""

    async def replicated_etag(self) -> int | None:
        """Return the etag up to which all other members have this one's writes; None if there is no other instance."""


class Writer:
    """Writes changes to the database from the capture's thread, and hands each commit to the event loop.

    A commit includes the state document, so the position is stored together with the documents. `write` turns
    changes into commits, and lists the rows that cannot be applied in `failures`. The loader and the stream set the
    callbacks `fetch`, `after_commit`, `keep_alive` and `warn_of_unrecognized`.
    """

    def __init__(
        self, holdings: Holdings, clock: Clock, surroundings: Surroundings, failures: dict[str, FailedRow]
    ) -> None:
        """Create the writer. This must be called on the event loop, to which it hands its commits."""
        self.database = holdings.database
        self.clock = clock
        self.surroundings = surroundings
        self.failures = failures
        self._foreign_ids = {lower(id) for id, failure in failures.items() if failure.is_foreign}
        # The attempts so far, by collection and key, for the documents that wait for a unique value (`postponed.py`).
        self.postponed: dict[tuple[str, Key], int] = {}
        # The documents that an earlier run has left due for a refresh. They include its postponed and failed ones.
        self.inherited: set[tuple[str, Key]] = set()
        self.holdings = holdings
        self.interrupt = holdings.interrupt
        self.state = State("")
        self.expected: str | None = None  # the change vector of the state document, until it is first written
        self.fetch: Fetch = lambda table, keys: None
        self.after_commit: Callable[[], None] = lambda: None
        self.keep_alive: Callable[[], None] = lambda: None  # is called during long work that stores no state
        self.warn_of_unrecognized: Callable[[MappedTable, str], None] = lambda table, document_id: None
        self.is_repeat = False  # as in `Assembly`
        self.etag = 0  # of the last commit
        self.row_count = 0  # since the last report
        # Of tables without a unique key, since the last search for duplicates.
        self.contested_keys: dict[MappedTable, set[Key]] = {}  # as in `Assembly`
        self.reduced_tables: set[MappedTable] = set()  # they have lost rows
        self._loop = asyncio.get_running_loop()
        self._reported = dict(failures)  # The failures as the cluster has them.
        self._reported_ms = 0.0

    def write(self, changes: Sequence[Change], advance: Callable[[int], None] = lambda count: None) -> None:
        """Apply changes in as few commits as they allow, keeping the source's transactions whole where possible.

        advance: is called before each commit with the number of changes done, to record that in the state.
        Raises: TooManyFailures, and the errors of the database.
        """
        # The next commit takes about `count` changes from `start` on.
        start = 0
        count = len(changes)
        tries = 0  # How often it has met a concurrent write.
        may_split = False  # Whether it may end within a transaction of the source.
        while start < len(changes):
            space = Workspace(self.holdings)
            end = start
            assembly = Assembly(space, self.fetch, self.state, is_repeat=self.is_repeat, foreign_ids=self._foreign_ids)
            if not may_split and start > 0:
                may_split = _splits_transaction(changes, start)  # The last commit may have split it already.
            try:
                for change in changes[start : _end_of_commit(changes, start, count, may_split)]:
                    self.interrupt.check()
                    assembly.apply(change)
                    end += 1
                    # Within a transaction of the source, the limit is doubled so that the transaction stays whole.
                    if space.size_bytes > limits.CDC_BATCH_SIZE_BYTES * (2 if _splits_transaction(changes, end) else 1):
                        break
                self._schedule_refreshes(assembly, changes[start:end])
                self._note_contests(assembly, changes[start:end])
                for table, id in assembly.unrecognized.items():
                    self.warn_of_unrecognized(table, id)
                advance(end)
                self.commit(space.batch(leaves_tombstones=self.is_repeat), list(space.uploads()), changes[start:end])
                self._retry_duplicates_of(changes[start:end])
                self.row_count += end - start
                start = end
                count *= 2
                tries = 0
                may_split = False
            except ConcurrencyError:  # A smaller commit is less likely to meet the application's writes.
                count = max(1, (end - start) // 2)
                tries += 1
                may_split = tries > limits.CDC_WHOLE_TRIES_MAX
                if tries > limits.CDC_WHOLE_TRIES_MAX + limits.CDC_COMMIT_TRIES_MAX:
                    raise
            except (RowFailed, *REFUSALS) as error:
                # The workspace is now unusable. After RowFailed, retry with the changes before the failed row. A
                # refused commit does not name the row, so halve the changes until it stands alone.
                count = end - start if isinstance(error, RowFailed) else (end - start) // 2
                may_split = True
                if count == 0:
                    self._postpone_or_fail(changes[start], error)
                    advance(start + 1)
                    start += 1
                    # Swapped rows come in runs, and halving all remaining changes for each would take quadratic work.
                    is_duplicate = isinstance(error, DuplicateValue)
                    count = 1 if is_duplicate else len(changes)
                    may_split = not is_duplicate
                    if start == len(changes) or self.has_too_many_failures:
                        self.commit()
            self.check_failures()

    def write_together(self, changes: Sequence[Change]) -> None:
        """Apply the rows of postponed documents in one commit, or raise RowFailed or one of REFUSALS.

        The state is left as it is stored. It lists all postponed documents, so a later run would only read them again.
        """
        for tries_left in reversed(range(limits.CDC_WHOLE_TRIES_MAX)):
            self.keep_alive()
            space = Workspace(self.holdings)
            assembly = Assembly(space, self.fetch, self.state, is_repeat=self.is_repeat, foreign_ids=self._foreign_ids)
            for change in changes:
                self.interrupt.check()
                assembly.apply(change)
            batch = space.batch(leaves_tombstones=self.is_repeat)
            try:
                if len(batch):
                    self.call(self._commit(batch, list(space.uploads()), None))
            except ConcurrencyError:
                if not tries_left:
                    raise
            else:
                self._schedule_refreshes(assembly, changes)
                self._note_contests(assembly, changes)
                self.row_count += len(changes)
                return

    def commit(
        self,
        batch: Batch | None = None,
        uploads: Sequence[tuple[str, str, Content]] = (),
        changes: Sequence[Change] = (),
    ) -> None:
        """Commit a batch with the present state, and wait for it. Without a batch, only the state is stored."""
        self.finish(self.begin(Batch() if batch is None else batch, uploads, changes))

    def begin(
        self, batch: Batch, uploads: Sequence[tuple[str, str, Content]] = (), changes: Sequence[Change] = ()
    ) -> concurrent.futures.Future[int]:
        """Start to commit a batch with the present state. Pass the result to `finish` before the next commit begins."""
        self._report(self._reported | self.failures)  # a failure is stored before the state passes its row
        return self._start(self._commit(batch, uploads, self._state_with_postponed().json()))

    def _state_with_postponed(self) -> State:
        """Return the state to store with a commit. It lists the postponed documents as due for a refresh."""
        if not self.postponed:
            return self.state
        refreshing = list(dict.fromkeys([*self.state.refreshing, *self.postponed]))
        return msgspec.structs.replace(self.state, refreshing=refreshing)

    def finish(self, commit: concurrent.futures.Future[int]) -> None:
        """Wait for a commit that `begin` has started, and report the progress."""
        self.etag = self._wait(commit)
        self.expected = None
        self.report()
        self.after_commit()

    def report(self) -> None:
        """Report failures and progress to the cluster.

        A failure is removed there only after the commit that writes its document or schedules its refresh.
        """
        self._report(dict(self.failures))

    def _report(self, failures: dict[str, FailedRow]) -> None:
        """Send the failures and the progress to the cluster, if the failures have changed or a report is due."""
        is_due = self.row_count and self.clock.monotonic_ms() - self._reported_ms >= limits.CDC_REPORT_PERIOD_MS
        if is_due or failures != self._reported:
            self.call(self.surroundings.report(failures, self.row_count, self.state.last_lsn))
            self._reported = failures
            self._reported_ms = self.clock.monotonic_ms()
            self.row_count = 0

    def has_unique_rule(self, collection: str) -> bool:
        async def look_up() -> bool:
            return any(lower(rule.collection) == lower(collection) for rule in self.database.unique_rules)

        return self.call(look_up())

    def forget_owners(self) -> None:
        """Let a retry of the failed rows take over the documents that were in their way."""
        self._foreign_ids.clear()
        self.failures = {
            id: replace(failure, error=_TO_REPLACE, is_foreign=False) if failure.is_foreign else failure
            for id, failure in self.failures.items()
        }

    def check_failures(self) -> None:
        if self.has_too_many_failures:
            raise TooManyFailures

    def schedule_refresh(self, root: MappedTable, key: Key) -> None:
        """Have a document read from the source again."""
        if (root.collection, key) not in self.state.refreshing:
            self.state.refreshing.append((root.collection, key))

    def is_shared(self, root: MappedTable) -> bool:
        """Return whether another task fills the collection too, so that a document without a row may be that task's."""
        return lower(root.collection) in self.call(self.surroundings.shared_collections())

    def call(self, coroutine: Coroutine[Any, Any, Result]) -> Result:
        """Run a coroutine on the event loop, and wait for its result."""
        return self._wait(self._start(coroutine))

    @property
    def has_too_many_failures(self) -> bool:
        return len(self.failures) > self.surroundings.failures_max

    def _schedule_refreshes(self, assembly: Assembly, changes: Sequence[Change]) -> None:
        """Schedule the refreshes that the assembly asks for, and those of failed documents that have changed again.

        A later change may have removed the cause of the failure.
        """
        to_refresh = {(root.collection, key) for root, key in assembly.to_refresh}
        if self.failures:
            for change in changes:
                key = None if change.position is None else _root_key(change)
                if key is not None and document_id(change.table.collection, key) in self.failures:
                    to_refresh.add((change.table.collection, key))
        self.state.refreshing += sorted(to_refresh.difference(self.state.refreshing))

    def _note_contests(self, assembly: Assembly, changes: Sequence[Change]) -> None:
        """Record where the next search for duplicate keys has to look."""
        self.reduced_tables.update(change.table for change in changes if change.is_delete)
        for table, key in assembly.contested:
            keys = self.contested_keys.setdefault(table, set())
            if len(keys) < limits.CDC_REFRESH_DOCUMENTS_MAX:
                keys.add(key)

    def _retry_duplicates_of(self, changes: Sequence[Change]) -> None:
        """Postpone the failed documents whose unique values these changes may have freed."""
        duplicates = [failure for failure in self.failures.values() if failure.owner_id]
        if not duplicates:
            return
        changed_ids = {lower(document_id(change.table.collection, _root_key(change) or ())) for change in changes}
        for failure in duplicates:
            if failure.key is not None and lower(failure.owner_id) in changed_ids:
                self.postponed.setdefault((failure.collection, failure.key), 0)

    def _postpone_or_fail(self, change: Change, error: Exception) -> None:
        """Postpone the document of a refused row, or list the row as failed if it cannot wait."""
        self.keep_alive()
        key = _root_key(change)
        if key is None or not _can_wait(error, change) or not self._has_room_for((change.table.collection, key)):
            self.fail(change, error)
        else:
            self.postponed[change.table.collection, key] = 0

    def _has_room_for(self, document: tuple[str, Key]) -> bool:
        """Return whether the list of postponed documents, which every commit encodes, stays small with this one."""
        if document in self.postponed:
            return True
        return len(msgspec.json.encode([*self.postponed, document])) <= limits.CDC_POSTPONED_SIZE_BYTES_MAX

    def fail(self, change: Change, cause: Exception) -> None:
        """List a row as failed, under the id of its document. A key that is NULL or too long is not recorded."""
        table = change.table
        key = _root_key(change)
        row_key = table.key(change.values, table.places[-1]) or (change.keys or [()])[-1]
        error = f"row ({', '.join(row_key)[:100]}) of {table.source.title}: {str(cause)[:_ERROR_LENGTH_MAX]}"
        is_short = key is not None and len(id := document_id(table.collection, key)) <= 2 * limits.ID_SIZE_BYTES_MAX
        if not is_short:
            id = document_id(table.collection, key or ("NULL",))[: limits.ID_SIZE_BYTES_MAX]
            key = None
        owner_id = cause.document_id if _can_wait(cause, change) else ""
        self.failures[id] = FailedRow(
            table.collection, key, error, owner_id, isinstance(cause, IdTaken), isinstance(cause, ScriptFailed)
        )
        if self.failures[id].is_foreign:
            self._foreign_ids.add(lower(id))

    def _start(self, coroutine: Coroutine[Any, Any, Result]) -> concurrent.futures.Future[Result]:
        if self.interrupt.is_set:
            coroutine.close()
            raise Interrupted
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop)

    def _wait(self, future: concurrent.futures.Future[Result]) -> Result:
        """Wait for the event loop's result, and check every second whether the run has been interrupted."""
        while not concurrent.futures.wait([future], 1).done:
            self.interrupt.check()
        self.interrupt.check()
        return future.result()

    async def _commit(self, batch: Batch, attachments: Sequence[tuple[str, str, Content]], state: bytes | None) -> int:
        """Store the attachments, commit the batch with the state document if one is given, and return its etag."""
        id = state_id(self.state.configuration_name)
        with closing(Uploads(self.database.contents)) as uploads:
            for owner, name, (data, content_type) in attachments:
                await uploads.write(data)
                with_our_errors(put_attachment(owner, name, content_type, await uploads.finish()).add)(batch)
            await uploads.store()
            if state is not None:
                with_our_errors(batch.put)(id, state, self.expected)
            await self.surroundings.confirm_responsible()
            self.interrupt.check()
            try:
                results = await self.database.submit(batch)
            except ConcurrencyError as error:
                if error.document_id == id:
                    raise Unavailable("another member has advanced the task meanwhile") from None
                raise
        await self.holdings.settle()
        return results[-1].etag


def _splits_transaction(changes: Sequence[Change], end: int) -> bool:
    """Return whether a commit that ends before the change at index `end` would divide a transaction of the source."""
    if end >= len(changes):
        return False
    last, following = changes[end - 1].position, changes[end].position
    # The second item of a position is the commit LSN of its transaction.
    return last is not None and following is not None and last[1] == following[1]


def _end_of_commit(changes: Sequence[Change], start: int, count: int, may_split: bool) -> int:
    """Return the index at which a commit of about `count` changes ends, at the end of a source transaction.

    may_split: if the first transaction has more changes than that, end within it.
    """
    wanted = min(start + count, len(changes))
    for end in range(wanted, start, -1):
        if not _splits_transaction(changes, end):
            return end
    if may_split:
        return wanted
    return next(end for end in range(wanted, len(changes) + 1) if not _splits_transaction(changes, end))


def _can_wait(error: Exception, change: Change) -> TypeGuard[DuplicateValue]:
    """Return whether a row lacks only a unique value, and its document can be read from the source again."""
    return isinstance(error, DuplicateValue) and not any(
        table.source.has_row_security for table in change.table.root.walk()
    )


def _root_key(change: Change) -> Key | None:
    return change.keys[0] if change.keys else change.table.root_key(change.values)
