"""Decides whether a write may go to a database's writer now, has to wait, or is refused, and then submits it.

A write is refused while the disk is full, the database is at its size limit, or its files would not keep the write. It
waits while a transaction has precedence over it, one of its documents is locked, or a slow schema validation runs. It
is passed to the other shards if they hold some of its documents. Later writes may overtake one that waits.

A write is *accepted* (`is_accepted`) if the cluster or another instance has already stored it. Refusing it here would
not undo it, so the database's size limit does not apply to it.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from typing import Any, Final, Protocol, TypeVar

from pynori_core.base import EngineError
from pynori_core.documents import Applied, Batch, CommandResult, StoredDocument, stays_within
from pynori_core.writer import Dispatcher, DocumentWriter, Gate, first_patched_id

from pynori import limits
from pynori.documents.edits import EditDeclined
from pynori.documents.fence import Holding, WriteFence
from pynori.documents.locks import Lock, Locks
from pynori.documents.other_shards import Neighbours
from pynori.documents.precedence import Entry, PrecedenceQueue
from pynori.documents.unique_rules import UniqueRule
from pynori.documents.validation import Schemas
from pynori.errors import (
    DatabaseClosed,
    DiskFull,
    NotSupportedInSharding,
    OutcomeNotKnown,
    PynoriError,
    Unavailable,
    from_engine,
    with_our_errors,
)
from pynori.runtime.threadsafe.locking import OwningThread
from pynori.schemas.child import SchemaChild
from pynori.schemas.schema import Schema

Result = TypeVar("Result")
_ALL_BUCKETS: Final = b"\xff" * (1 << 17)  # Only a deletion by prefix does not stay within them.


class AdmittingDatabase(Protocol):
    """The part of a database that the admission of its writes uses."""

    name: str
    owner: OwningThread
    locks: Locks
    precedence: PrecedenceQueue
    neighbours: Neighbours | None
    unique_rules: tuple[UniqueRule, ...]

    def head(self, id: str) -> StoredDocument | None: ...


class WriteAdmission:
    """The gate to one database's writer. Belongs to its event loop, but any thread may call `check_writable`."""

    def __init__(self, database: AdmittingDatabase, writer: DocumentWriter, dispatcher: Dispatcher) -> None:
        self._database = database
        self._precedence = database.precedence
        self._writer = writer
        self._dispatcher = dispatcher
        self.fence = WriteFence(writer)
        self._own_queue: DocumentWriter | WriteFence = writer
        self._accepted_queue: DocumentWriter | WriteFence = writer
        self._loop = asyncio.get_running_loop()
        self._growth_refused: str | None = writer.growth_refused
        self._size_refused: str | None = None
        self._writes_refused: str | None = None
        self._schemas: Schemas | None = None
        self._schema_child = SchemaChild()
        self._waiting_batches: set[asyncio.Task[Any]] = set()  # Tasks of batches that await validation or a lock.
        self._is_closing = False
        self._gated_writes: deque[asyncio.Future[Any]] | None = None  # the latest ones, while the writer has a gate
        self._last_long_write: asyncio.Future[Any] | None = None  # among those, of a batch that may take long
        self._built_rules: tuple[UniqueRule, ...] = ()  # The next batch has to build any others.
        self.on_gated_write: Callable[[], None] = lambda: None
        self._stall = ""  # see `abandon_writes`

    def begin_closing(self) -> None:
        """Raise DatabaseClosed for each later batch that would have to wait for the validator or a lock."""
        self._is_closing = True
        self._precedence.end_transactions()

    async def close(self) -> None:
        """Finish the batches that wait, and end the validator."""
        self.fence.close()
        await self.finish_waiting_batches()
        self._schema_child.close()

    async def finish_waiting_batches(self) -> None:
        """Wait for the batches that now await their validation, a lock or a transaction."""
        if self._waiting_batches:
            await asyncio.wait(self._waiting_batches)

    def hold(self, holding: Holding) -> None:
        """Set which batches wait at the fence. When none do any more, the writer gets those that have waited."""
        self._own_queue = self._writer if holding is Holding.NOTHING else self.fence
        self._accepted_queue = self.fence if holding is Holding.EVERYTHING else self._writer
        if holding is Holding.NOTHING:
            self.fence.release()

    def submit_past_fence(self, batch: Batch) -> asyncio.Future[list[CommandResult]]:
        """Write a batch of a conversion itself, ahead of those that wait at the fence."""
        future: asyncio.Future[list[CommandResult]] = self._loop.create_future()
        with self._beyond_size_limit():
            with_our_errors(self._writer.submit)(batch, future, self._dispatcher, False, True)
        return future

    # ---- room

    @property
    def growth_refused(self) -> str | None:
        """The reason why the disk is too full for new documents, or None. Deletes are never refused."""
        return self._growth_refused

    @growth_refused.setter
    def growth_refused(self, reason: str | None) -> None:
        self._growth_refused = reason
        self._tell_refusal()

    @property
    def size_refused(self) -> str | None:
        """The reason why the database has reached its own size limit, or None.

        Unlike `growth_refused`, it does not stop writes that another instance or the cluster has accepted.
        """
        return self._size_refused

    @size_refused.setter
    def size_refused(self, reason: str | None) -> None:
        self._size_refused = reason
        self._tell_refusal()

    def refuse_writes(self, reason: str) -> None:
        """Make every later write raise DiskFull, even a delete, because the files would not keep it. Reads continue."""
        self.growth_refused = self._writes_refused = reason

    def accept_writes(self) -> None:
        """Undo `refuse_writes`."""
        self.growth_refused = self._writes_refused = None

    def check_writable(self) -> None:
        """Raise DiskFull if all writes are refused."""
        if self._writes_refused is not None:
            raise DiskFull(self._writes_refused)

    def check_size(self) -> None:
        """Raise DiskFull if the database has reached its own size limit."""
        if self._size_refused is not None:
            raise DiskFull(self._size_refused)

    def _tell_refusal(self) -> None:
        """Give the writer the current reason to refuse writes that grow the database, or None."""
        self._writer.growth_refused = self._growth_refused or self._size_refused

    @contextmanager
    def _beyond_size_limit(self) -> Iterator[None]:
        """Lift the database's size limit for one call that hands a batch to the writer."""
        self.check_writable()
        self._writer.growth_refused = self._growth_refused
        try:
            yield
        finally:
            self._tell_refusal()

    # ---- schemas

    @with_our_errors
    def enforce_schemas(self, schemas: Mapping[str, Schema]) -> None:
        """Refuse later puts that do not fit these schemas, which are given by the names of their collections."""
        if schemas:
            self._schemas = Schemas(schemas, self._schema_child)
            self._writer.validate_with(self._schemas.validate, self._schemas.collections)
        else:
            self._schemas = None
            self._writer.validate_with(None, None)

    async def validate(self, batch: Batch) -> None:
        """Raise SchemaViolation if a document of the batch does not fit its schema. Nothing is written."""
        if self._schemas is not None and not self.validate_if_quick(batch):
            await self._schemas.validate_in_background(batch)

    def validate_if_quick(self, batch: Batch) -> bool:
        """As `validate`, but return False without a check if that would take long."""
        if self._schemas is None:
            return True
        if is_quick := self._schemas.is_quick(batch):
            self._schemas.validate(batch)
        return is_quick

    @property
    def has_schemas(self) -> bool:
        return self._schemas is not None

    def admits_native_patches(self, batch: Batch) -> bool:
        """Return whether the writer should apply the patches of a batch itself, instead of `prepare.py`.

        Without room the writer would refuse even a patch that changes nothing, and under a schema it declines any.
        """
        if self._growth_refused or self._size_refused:
            return False
        if self._schemas is None or (id := first_patched_id(batch)) is None:
            return True
        try:
            head = self._database.head(id)
        except PynoriError:  # the writer declines it for that reason
            return True
        return head is None or not self._schemas.covers(head.collection)

    # ---- batches

    def submit(self, batch: Batch, is_accepted: bool, skips_validation: bool) -> asyncio.Future[list[CommandResult]]:
        """Write a batch as soon as nothing holds it back."""
        if self._precedence.entries and not is_accepted and (entry := self._precedence.enter_if_blocked(batch)):
            return self._submit_behind(entry, partial(self.submit_with_precedence, batch, False, skips_validation))
        return self.submit_with_precedence(batch, is_accepted, skips_validation)

    def submit_after_reads(self, batch: Batch) -> asyncio.Future[list[CommandResult]]:
        """Write a batch of deletions ahead of transactions, but after the reads that have precedence over it.

        While a transaction has precedence, such a read may itself wait for that, whose own reads wait for this batch.
        """
        submit = partial(self.submit_with_precedence, batch, skips_validation=True)
        may_wait = self._precedence.entries and not self._precedence.has_attempts()
        if may_wait and (entry := self._precedence.enter_if_blocked(batch, only_by_reads=True)):
            return self._submit_behind(entry, submit)
        return submit()

    def _submit_behind(self, entry: Entry, submit: Callable[[], asyncio.Future[Result]]) -> asyncio.Future[Result]:
        """Call `submit` when no transaction has precedence over a write any more."""

        async def wait_and_submit() -> Result:
            await self._precedence.wait(entry)
            submitted = submit()
            self._precedence.leave(entry)  # The writer keeps the order, so the next write may share its sync.
            return await submitted

        waiting = self._start_waiting(wait_and_submit())
        waiting.add_done_callback(lambda _: self._precedence.leave(entry))
        return waiting

    def submit_with_precedence(
        self, batch: Batch, is_accepted: bool = False, skips_validation: bool = False
    ) -> asyncio.Future[list[CommandResult]]:
        """As `submit`, for a batch that has passed the queue of precedence."""
        self._database.owner.check()
        self.check_writable()
        if self._is_held_back(batch, is_accepted):
            return self._submit_held_back(batch, is_accepted, skips_validation)
        if self._schemas is not None and not skips_validation and not self._schemas.is_quick(batch):
            return self._start_waiting(self._validate_and_submit(batch, is_accepted))
        return self.enqueue(batch, is_accepted, skips_validation)

    def enqueue(self, batch: Batch, is_accepted: bool, skips_validation: bool) -> asyncio.Future[list[CommandResult]]:
        """Give the writer a batch that has nothing to wait for. It checks the schemas unless `skips_validation`."""
        queue = self._accepted_queue if is_accepted else self._own_queue
        try:
            return self._hand_over(queue.submit, batch, False, skips_validation)
        except EngineError as error:
            raise from_engine(error) from error

    def submit_accepted(self, batch: Batch) -> asyncio.Future[list[CommandResult]]:
        """Submit a batch even if the database has reached its size limit."""
        with self._beyond_size_limit():
            return self.submit(batch, is_accepted=True, skips_validation=False)

    def submit_here(self, batch: Batch, is_accepted: bool, timestamp: int) -> asyncio.Future[list[CommandResult]]:
        """Submit a validated batch directly to the writer, bypassing locks and a shard's fence.

        A shard raises its *fence* to hold back requests while it is being resharded.
        """
        self.check_writable()
        try:
            if not is_accepted:
                return self._hand_over(self._own_queue.submit, batch, False, True, timestamp)
            with self._beyond_size_limit():
                return self._hand_over(self._accepted_queue.submit, batch, False, True, timestamp)
        except EngineError as error:
            raise from_engine(error) from error

    def _is_held_back(self, batch: Batch, is_accepted: bool) -> bool:
        database = self._database
        if database.neighbours is not None:
            return not database.neighbours.lets_pass(batch, is_accepted)
        return bool(database.locks) and database.locks.blocker_of(Lock(batch), is_accepted) is not None

    def _submit_held_back(
        self, batch: Batch, is_accepted: bool, skips_validation: bool = False
    ) -> asyncio.Future[list[CommandResult]]:
        if (neighbours := self._database.neighbours) is not None:
            return neighbours.submit(batch, is_accepted, skips_validation)
        return self._start_waiting(self._submit_when_free(batch, is_accepted, skips_validation))

    async def _submit_when_free(self, batch: Batch, is_accepted: bool, skips_validation: bool) -> list[CommandResult]:
        await self._database.locks.wait_until_free(Lock(batch), is_accepted=is_accepted)
        return await self.submit_with_precedence(batch, is_accepted, skips_validation)

    async def _validate_and_submit(self, batch: Batch, is_accepted: bool) -> list[CommandResult]:
        await self._validate_with_latest(batch)
        return await self.submit_with_precedence(batch, is_accepted, skips_validation=True)

    async def _validate_with_latest(self, batch: Batch) -> None:
        schemas = None
        while schemas is not self._schemas:  # they may change while the batch is being validated
            schemas = self._schemas
            await self.validate(batch)

    def _start_waiting(self, work: Coroutine[Any, Any, Result]) -> asyncio.Task[Result]:
        name = self._database.name
        if self._is_closing:
            work.close()
            raise DatabaseClosed(f"the database '{name}' is closed")
        task = self._loop.create_task(work, name=f"waiting batch of {name}")
        self._waiting_batches.add(task)
        task.add_done_callback(self._waiting_batches.discard)
        return task

    # ---- batches that guard queries

    def check_takes_guards(self) -> None:
        """Refuse a commit that relies on this instance's writer seeing all documents, if it no longer does."""
        if self._database.neighbours is not None:
            raise NotSupportedInSharding("a conversion to shards has begun during the commit of the transaction")

    async def submit_guarded(self, batch: Batch) -> list[CommandResult]:
        """Write the commit of a transaction that has precedence. It is never passed on to shards."""
        await self._validate_with_latest(batch)
        if self._database.locks:
            await self._database.locks.wait_until_free(Lock(batch))
        self.check_takes_guards()
        return await self.submit_here(batch, is_accepted=False, timestamp=0)

    # ---- edits

    def submit_edit(self, batch: Batch) -> asyncio.Future[list[CommandResult]]:
        """Write an edit, or raise EditDeclined if anything but the precedence of a transaction holds it back."""
        if self._precedence.entries and (entry := self._precedence.enter_if_blocked(batch)):
            return self._submit_behind(entry, partial(self._submit_edit_now, batch))
        return self._submit_edit_now(batch)

    def _submit_edit_now(self, batch: Batch) -> asyncio.Future[list[CommandResult]]:
        if self._database.neighbours is not None or self._is_held_back(batch, False):
            raise EditDeclined("a document is locked, or the database has shards")
        return self.submit_here(batch, is_accepted=False, timestamp=0)

    async def submit_upsert(self, batch: Batch) -> list[CommandResult]:
        """As `submit_edit`, for a batch with a put, which must fit its schema."""
        entry = self._precedence.enter_if_blocked(batch) if self._precedence.entries else None
        try:
            if entry is not None:
                await self._precedence.wait(entry)
            await self._validate_with_latest(batch)
            submitted = self._submit_edit_now(batch)
        finally:
            if entry is not None:
                self._precedence.leave(entry)
        return await submitted

    # ---- batches of a single command, whose futures get one result instead of a list

    def submit_single(self, batch: Batch) -> asyncio.Future[CommandResult]:
        """Write one put or delete as soon as nothing holds it back. Raises the engine's errors."""
        self._database.owner.check()
        if self._precedence.entries and (entry := self._precedence.enter_if_blocked(batch)):
            submitted = self._submit_behind(entry, partial(self.submit_with_precedence, batch))
            return self._loop.create_task(_only(submitted))
        if self._is_held_back(batch, False):
            return self._loop.create_task(_only(self._submit_held_back(batch, False)))
        if self._schemas is not None and not self._schemas.is_quick(batch):
            return self._start_waiting(self._validate_and_submit_single(batch))
        return self._hand_over(self._own_queue.submit, batch, True)

    async def _validate_and_submit_single(self, batch: Batch) -> CommandResult:
        return (await self._validate_and_submit(batch, False))[0]

    def submit_resolution(self, batch: Batch) -> asyncio.Future[CommandResult]:
        """Write the resolution of one conflict, which counts as accepted. Raises the engine's errors."""
        self._database.owner.check()
        if self._is_held_back(batch, True):
            return self._loop.create_task(_only(self._submit_held_back(batch, True)))
        with self._beyond_size_limit():
            return self._hand_over(self._accepted_queue.submit, batch, True)

    # ---- frames of other instances

    def submit_frame(self, batch: Batch) -> asyncio.Future[Applied]:
        """Write the items that another instance has sent, as soon as nothing holds them back."""
        self._database.owner.check()
        if self._precedence.entries and (entry := self._precedence.enter_if_blocked(batch)):
            return self._submit_behind(entry, partial(self._submit_frame_with_precedence, batch))
        return self._submit_frame_with_precedence(batch)

    def _submit_frame_with_precedence(self, batch: Batch) -> asyncio.Future[Applied]:
        if self._is_held_back(batch, True):
            return self._loop.create_task(self._submit_frame_when_unlocked(batch))
        return self._submit_frame_now(batch)

    async def _submit_frame_when_unlocked(self, batch: Batch) -> Applied:
        if (neighbours := self._database.neighbours) is not None:
            return await neighbours.write_frame(batch, self._submit_frame_now)
        return await self._submit_frame_now(batch)

    def _submit_frame_now(self, batch: Batch) -> asyncio.Future[Applied]:
        try:
            with self._beyond_size_limit():
                return self._hand_over(self._accepted_queue.submit_frame, batch)
        except EngineError as error:
            raise from_engine(error) from error

    # ---- the commits of a strong database (`pynori/strong/`)

    @with_our_errors
    def open_gate(self) -> Gate:
        self._gated_writes = deque()
        return self._writer.open_gate()

    @with_our_errors
    def enforce_locks(self, enforces: bool) -> None:
        """Set whether the writer refuses what the locks of a shard cover, also while it has no gate."""
        self._writer.enforce_locks(enforces)

    @with_our_errors
    def remove_gate(self) -> None:
        self._writer.remove_gate()
        self._gated_writes = None

    def _hand_over(self, submit: Callable[..., None], batch: Batch, *options: object) -> asyncio.Future[Any]:
        """Give a batch to the writer or the fence, and return its future. That of a gated writer is watched."""
        future = self._loop.create_future()
        if (writes := self._gated_writes) is None:
            submit(batch, future, self._dispatcher, *options)
            return future
        if self._stall:
            raise Unavailable(f"nothing was written: {self._stall}")
        is_long = batch.size_bytes > limits.MIB or not stays_within(batch, _ALL_BUCKETS)
        submit(batch, future, self._dispatcher, *options)  # A batch that is refused here must not seem to wait.
        while writes and writes[0].done():
            writes.popleft()
        writes.append(future)
        if is_long or self._database.unique_rules is not self._built_rules:
            self._last_long_write = future
            self._built_rules = self._database.unique_rules
        self.on_gated_write()
        return future

    @property
    def oldest_gated_write(self) -> asyncio.Future[Any] | None:
        """The first batch that a gated writer has yet to finish. None also while batches wait at the fence instead."""
        writes = self._gated_writes
        while writes and writes[0].done():
            writes.popleft()
        return writes[0] if writes and self._own_queue is self._writer else None

    @property
    def has_long_write(self) -> bool:
        """Whether a gated writer has a large batch, one that deletes by prefix, or unique rules to build."""
        return self._last_long_write is not None and not self._last_long_write.done()

    def abandon_writes(self, reason: str) -> None:
        """Stop waiting for a gated writer that hangs, and give it no batches until this is called without a reason."""
        self._stall = reason
        while reason and self._gated_writes:
            if not (write := self._gated_writes.popleft()).done():
                write.set_exception(OutcomeNotKnown(f"the write may or may not be stored: {reason}"))

    async def submit_checked(self, batch: Batch, check: Callable[[], object]) -> list[CommandResult]:
        """Write a batch, unless `check` raises an error. It is called when the batch has nothing more to wait for."""
        entry = self._precedence.enter_if_blocked(batch) if self._precedence.entries else None
        try:
            if entry is not None:
                await self._precedence.wait(entry)
            await self._validate_with_latest(batch)
            if self._database.locks:
                await self._database.locks.wait_until_free(Lock(batch))
            check()
            submitted = self.submit_here(batch, is_accepted=False, timestamp=0)
        finally:
            if entry is not None:
                self._precedence.leave(entry)
        return await submitted

    @with_our_errors
    def submit_alone(self, batch: Batch, ticket: int, timestamp: int) -> asyncio.Future[list[CommandResult]]:
        """Submit a validated batch that becomes an offer of its own. It waits for no lock and no precedence."""
        self.check_writable()
        return self._hand_over(self._writer.submit_alone, batch, ticket, timestamp)

    @with_our_errors
    def submit_agreed(self, batch: Batch, number: int, etag_floor: int, parent_id: int) -> asyncio.Future[Applied]:
        """Write a commit on which the members have agreed. It waits for no lock and no precedence."""
        future: asyncio.Future[Applied] = self._loop.create_future()
        with self._beyond_size_limit():
            self._writer.submit_agreed(batch, future, self._dispatcher, number, etag_floor, parent_id)
        return future


async def _only(results: Awaitable[list[CommandResult]]) -> CommandResult:
    return (await results)[0]
