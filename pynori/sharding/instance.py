"""Connects one instance of a shard to the other shards: it sends each write where it belongs, and reads from them.

Any instance can thus serve a request for the whole database. `Database.submit` hands `ShardInstance` the batches that
cannot go straight to the writer, so batches, bulk inserts, imports and patches need no code of their own for shards. A
batch for one other shard is forwarded. A batch for several is split into *parts*, one for each shard, and written by a
two-phase commit (`strong/`). The `serve_` methods respond to the calls of other shards.

`ShardInstance` also decides whether the instance may serve at all (`admit`). One reason why it may not is a *fence*:
just before a resharding replaces a shard, the shard holds requests back, so that its successors can get its last
writes. A write that meets a fence waits, and then goes to the shards that have replaced this one.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing, suppress
from functools import partial
from typing import Any, Final, TypeVar

import msgspec
from pynori_core.documents import Applied, Batch, CommandResult, id_bucket, key_of, stays_within
from pynori_core.writer import blocking_lock, copy_batch, encode_lock, first_patched_id, has_extension_checks

from pynori import limits
from pynori.cluster.model.sharding import ORIGINAL, Buckets, Shard, State, bitmap
from pynori.documents.contents import Content, read_chunk
from pynori.documents.database import Database
from pynori.documents.locks import Lock
from pynori.documents.number_search import OneShard
from pynori.documents.numbers import has_prefix, last_taken
from pynori.documents.other_shards import Fetched, Holds
from pynori.documents.script_extensions import SHARD_ANSWERS, answer
from pynori.errors import (
    DatabaseClosed,
    DatabaseNotRelevant,
    Overloaded,
    PynoriError,
    ShardMoved,
    Unavailable,
    UnclaimedValues,
    UnknownOutcome,
    with_our_errors,
)
from pynori.letters import to_lower
from pynori.runtime.net.calls import Streamed
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling import gil
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.system.rand import Rand
from pynori.sharding import departures, inherited_receipts
from pynori.sharding.contents import copy_contents
from pynori.sharding.copy_guard import CopyGuard
from pynori.sharding.cuts import Pause
from pynori.sharding.fetches import ASK_MOMENT_CALL, MomentSource, fetched_in_order, read_documents
from pynori.sharding.imports import Imports
from pynori.sharding.parts import Part, Split, has_many_new_ids, records_of
from pynori.sharding.shards import Instance, Shards
from pynori.sharding.strong.calls import PUBLISH
from pynori.sharding.strong.claims import Claims
from pynori.sharding.strong.conditions import Condition, Conditions
from pynori.sharding.strong.coordinator import Coordinator, Terms
from pynori.sharding.strong.fences import FENCE_BODY, fence_name, has_later_fence
from pynori.sharding.strong.lock_queue import Waiter
from pynori.sharding.strong.notes import CUT, DECISIONS, LOCKS, AgreedNotes, Intent, cut_name
from pynori.sharding.strong.participant import Participant
from pynori.sharding.strong.resolver import Resolver
from pynori.sharding.surveys import Confirm, PendingBatch

Result = TypeVar("Result")

READERS_MAX: Final = 4
CLOSE_S_MAX: Final = 5.0  # for which the running batches may finish when the database closes
LOOK_S: Final = 0.25  # between two looks at the batches that a failure has interrupted
COORDINATE_CALL: Final = "coordinate"
_CUT_BODY: Final = encode_lock(is_closure=True)


class Replaced(Exception):
    """A batch has commands for this very instance, such as a receipt, which can no longer be written with the rest."""


class ShardInstance:
    """The `Neighbours` of a shard's database, and what the other shards call on it. Belongs to its event loop."""

    def __init__(self, database: Database, shard: Shard, shards: Shards, rand: Rand, copy_guard: CopyGuard) -> None:
        self.shards = shards
        self.shard = shard
        self.is_leaving = False  # the instance is being removed from its group, and takes no new batches
        self._database = database
        self._rand = rand
        self._copy_guard = copy_guard
        self._loop = asyncio.get_running_loop()
        self._own = Instance.of(shard, shards.network.node_tag)
        # The threads of the shared pool may all be waiting for fetches, so these cannot run there.
        self._readers = ThreadPoolExecutor(READERS_MAX, "pynori-shard-fetch")
        self._locks = database.locks
        self._departures = departures.Departures(database, shards)
        self._receipts = inherited_receipts.InheritedReceipts(database, shards)
        self.imports = Imports(database, self._own, shards, lambda batch: self._write_here(batch, False))
        self._buckets = bitmap(shard.buckets) if shard.buckets else None  # of the ids that are read and written here
        self._is_fenced = False
        self.unfinished_upgrade = ""  # why it may lack a part of a stored batch, and so must not serve
        self._work: set[asyncio.Task[Any]] = set()
        self._served_write_count = 0  # of the parts that other shards have sent, and that are not written yet
        self._awaits_log = shard.awaits_log
        self._is_sharded = True
        self._is_closed = False
        self.notes = AgreedNotes(database)
        self._tasks = Tasks()
        self._since = 0  # the raft index of the shard's state
        self._published_since = 0  # the latest of those states that all members are known to follow
        self._participant = Participant(
            database, self.notes, Conditions(database, self.notes, self._own, shards.network), rand
        )
        start = partial(self._tasks.start, "abort a batch")
        self._coordinator = Coordinator(database, shard, shards, self.notes, self._participant, rand, start)
        self._resolver = Resolver(database, shards, self.notes, self._participant, self._coordinator, self._tasks)

    # ---- the state of the group

    def follow(self, shard: Shard, since: int) -> None:
        """Adopt the shard's present state. `since` is the raft index of that state."""
        self.shard = shard
        self._awaits_log = shard.awaits_log
        self._copy_guard.follow(shard)
        if shard.state in (State.FENCED, State.RETIRED):  # No write may wait beyond the switch.
            self._database.precedence.end_transactions()
        if shard.state is State.RETIRED:
            self._buckets = None
        self._since = since
        self.notes.follow(shard.has_log)
        self._is_fenced = shard.state is State.FENCED
        if not (self._is_fenced or shard.has_log):  # With a log, the record is published before the fence.
            with suppress(PynoriError):  # A database reports its own failure.
                self._is_fenced = has_later_fence(self.notes, shard.group_id, since)

    def end_sharding(self) -> None:
        """Stop routing writes, because the conversion of this database to shards was cancelled.

        The writes that wait at the fence are then written here.
        """
        self._is_sharded = False
        self._is_fenced = False

    @property
    def intent_count(self) -> int:
        """The number of parts that are prepared and not yet applied."""
        return len(self.notes.lock_names())

    async def agree_on_fence(self, prepare: Callable[[int], Awaitable[None]]) -> int | None:
        """Raise the fence that the cluster asks for, and return its raft index once no batch needs this group.

        `prepare` gets that index before the documents stop changing.
        """
        since = self._since
        if not self._is_fenced or self.shard.members[0] != self._own.node:
            return None
        if not self.notes.read(LOCKS, fence_name(self.shard.group_id, since)):
            await prepare(since)
            await self.notes.write(LOCKS, fence_name(self.shard.group_id, since), FENCE_BODY)
        await self._resolver.erase_delivered()
        return None if self.notes.lock_names() or self.notes.names(DECISIONS) else since

    @property
    def is_writing(self) -> bool:
        """Whether this instance has taken a batch, or a part of one, that it has yet to write."""
        return bool(self._work or self._served_write_count)

    @property
    def is_settled(self) -> bool:
        """Whether no batch over several shards needs this instance."""
        return not self._work

    def admit(self) -> None:
        """Raise ShardMoved unless this instance serves its buckets now."""
        if self._is_fenced:
            raise ShardMoved(f"{self.shard.title} is being replaced by other shards")
        if not self.shard.is_current:
            raise ShardMoved(f"{self.shard.title} is {to_lower(self.shard.state)}, and serves no requests")
        if self.is_leaving:
            raise ShardMoved(f"{self.shard.title} is moving to another node")
        if self._awaits_log or self.unfinished_upgrade:
            reason = self.unfinished_upgrade or "it needs all of its nodes to compare their copies"
            raise ShardMoved(f"{self.shard.title} is being made strong: {reason}. See /health.")

    @asynccontextmanager
    async def pause_batches(self) -> AsyncIterator[Pause]:
        """Return a context in which the shard takes no new part of a batch over several shards."""
        name = cut_name(self._own.node, self._rand.random_bytes(16))

        async def finish_parts() -> None:
            await self.notes.write(LOCKS, name, _CUT_BODY)
            await self.wait_for_batches(None)

        def confirm() -> None:
            self.admit()
            if not self.notes.read(LOCKS, name):
                raise ShardMoved(f"{self.shard.title} has waited too long for the snapshots of the other shards")

        self._coordinator.running.add(name)
        try:
            yield Pause(finish_parts, confirm)
        finally:
            self._coordinator.running.discard(name)
            self._tasks.start("end a cut", self._end_pause(name))

    async def _end_pause(self, name: bytes) -> None:
        with suppress(PynoriError):  # The resolver of any member does it later.
            await self.notes.write(LOCKS, name, b"")

    async def run(self, on_look: Callable[[], None]) -> None:
        """Finish the batches that failures interrupt, until cancelled. `on_look` is called a few times per second."""
        while True:
            await asyncio.sleep(LOOK_S)
            if self.shard.is_current and not self.is_leaving:
                with suppress(PynoriError):
                    await self._resolver.look(self.shards.preferred_node(self.shard) == self._own.node)
            on_look()

    def problems(self) -> list[Problem]:
        return self._resolver.problems() + self._copy_guard.problems()

    async def close(self) -> None:
        self._is_closed = True
        if self._work:
            _, running = await asyncio.wait(self._work, timeout=CLOSE_S_MAX)
            for task in running:
                task.cancel()
            await asyncio.gather(*running, return_exceptions=True)
        self._readers.shutdown(wait=False)
        await self._tasks.cancel()

    def _run_uninterrupted(self, work: Coroutine[Any, Any, Result]) -> asyncio.Future[Result]:
        """Run `work` as a task that goes on to its end, even if the caller is cancelled."""
        if self._is_closed:
            work.close()
            raise DatabaseClosed(f"the database '{self._database.name}' is closed")
        outcome: asyncio.Future[Result] = self._loop.create_future()
        task = self._loop.create_task(work)
        self._work.add(task)
        task.add_done_callback(partial(self._report_end, outcome))
        return outcome

    def _report_end(self, outcome: asyncio.Future[Result], task: asyncio.Task[Result]) -> None:
        """Pass on the end of some work. Its caller gets UnknownOutcome if `close` has cancelled it."""
        self._work.discard(task)
        if task.cancelled():
            reason = f"{self.shard.title} was closed on node {self._own.node} during a write"
            error: BaseException | None = UnknownOutcome(f"{reason}. The write may or may not be stored.")
        else:
            error = task.exception()
        if outcome.done():  # Its caller has left, or the deadline of the request has ended it.
            return
        if error is None:
            outcome.set_result(task.result())
        else:
            outcome.set_exception(error)

    # ---- writes

    def lets_pass(self, batch: Batch, is_accepted: bool) -> bool:
        """A batch that may meet a lock or need claims is kept for another attempt. Only the writer can tell."""
        if self._is_closed:
            return stays_within(batch, None)
        if self.notes.may_have_locks() or self._database.has_ruled_put(batch):
            return False
        return self._can_go_to_writer(batch, is_accepted)

    def _can_go_to_writer(self, batch: Batch, is_accepted: bool) -> bool:
        """Return whether a batch needs no routing, and meets no lock in this instance's memory."""
        is_held = self._is_fenced or self.is_leaving or self._awaits_log or self.unfinished_upgrade
        if not stays_within(batch, None if is_held else self._buckets) or has_many_new_ids(batch):
            return False
        return not self._locks or self._locks.blocker_of(Lock(batch), is_accepted) is None

    def submit(self, batch: Batch, is_accepted: bool, skips_validation: bool) -> asyncio.Future[list[CommandResult]]:
        """A batch of this shard goes to the writer at once, and so keeps its place unless it meets a lock."""
        is_ready = not self._is_closed and self._can_go_to_writer(batch, is_accepted)
        if not is_ready or not (skips_validation or self._database.admission.validate_if_quick(batch)):
            return self._run_uninterrupted(self._write(batch, is_accepted, skips_validation))
        admission = self._database.admission
        if skips_validation or is_accepted or admission.has_schemas:
            first_attempt = self._database.submit_here(copy_batch(batch), is_accepted)
        else:  # The writer refuses it if a commit that this member lacks brings a schema.
            first_attempt = admission.enqueue(copy_batch(batch), is_accepted, skips_validation=False)
        return self._run_uninterrupted(self._write_if_locked(first_attempt, batch, is_accepted))

    async def _write(self, batch: Batch, is_accepted: bool, skips_validation: bool) -> list[CommandResult]:
        if not skips_validation and not self.is_leaving and not stays_within(batch, None):
            await self.notes.catch_up()  # This member validates for all shards, so it needs the latest schemas.
        if not skips_validation:
            await self._database.admission.validate(batch)
        return await self._retrying(partial(self._route, batch, is_accepted))

    def submit_confirmed(self, batch: Batch, confirm: Confirm | None) -> asyncio.Future[list[CommandResult]]:
        """Write the commit of a transaction, if `confirm` returns while its documents are locked."""
        if confirm is None:
            return self.submit(batch, is_accepted=False, skips_validation=False)
        return self._run_uninterrupted(self._write_confirmed(batch, confirm))

    async def _write_confirmed(self, batch: Batch, confirm: Confirm) -> list[CommandResult]:
        if stays_within(batch, None):  # It has no document to lock.
            await confirm(b"")
            return await self._write(batch, False, skips_validation=True) if len(batch) else []
        await self._database.admission.validate(batch)
        return await self._retrying(partial(self._route_confirmed, batch, confirm))

    async def _route_confirmed(self, batch: Batch, confirm: Confirm) -> list[CommandResult]:
        """Write a batch by a two-phase commit of this instance, even if it has only one part."""
        await self.wait_for_locks(batch, False)
        return await self._route_with(batch, Terms(confirm=confirm))

    async def _route_with(self, batch: Batch, terms: Terms) -> list[CommandResult]:
        if not self._can_be_home:
            raise Replaced
        return await self._write_as_home(batch, self._split(batch), terms)

    def _split(self, batch: Batch) -> Split:
        return Split(batch, self.shards.map, self.shard.group_id if self._can_be_home else "", self._rand)

    @property
    def _can_be_home(self) -> bool:
        return self._is_sharded and self.shard.state is not State.RETIRED and not self.is_leaving

    async def _write_as_home(self, batch: Batch, split: Split, terms: Terms) -> list[CommandResult]:
        self.admit()
        if not split.foreign and terms.confirm is None and terms.condition is None:
            return await self._commit_own(batch, terms.is_accepted)
        return await self._coordinate(batch, split, terms)

    async def _coordinate(self, batch: Batch, split: Split, terms: Terms) -> list[CommandResult]:
        if self.shard.number == ORIGINAL and self.shard.has_log and self._published_since != self._since:
            await self._publish_division()
        if self.notes.names(LOCKS, CUT):  # The writer would refuse it, after the other shards have taken their locks.
            await self.notes.catch_up()
            raise ShardMoved(f"{self.shard.title} is taking a snapshot together with the other shards")
        return await self._coordinator.write(batch, split, terms, self._lock_deadline())

    async def _publish_division(self) -> None:
        """Have all members follow the record first. One that still has an unsharded database would ignore a lock."""
        since = self._since
        try:
            await self.shards.network.send(self._own, PUBLISH, ())
        except PynoriError as error:
            raise ShardMoved(f"nothing was written, because {self.shard.title} is unavailable: {error}") from error
        self._published_since = since
        if not self._is_sharded:
            raise Replaced
        self.admit()

    async def finish_writes(self, wait_s: float) -> None:
        """Wait a while for the writes that this instance has taken so far."""
        if self._work:
            await asyncio.wait(self._work, timeout=wait_s)
        if not self.shard.has_log:  # Most of its writes go straight to the writer.
            await self._database.finish_writes()

    async def _retrying(self, write: Callable[[], Awaitable[Result]]) -> Result:
        """Repeat a write while shards move. Raises ShardMoved if its whole request has to start again elsewhere."""
        try:
            return await self.shards.retrying(write)
        except Replaced:
            raise ShardMoved(f"{self.shard.title} has been replaced, or is moving to another node") from None

    async def _route(self, batch: Batch, is_accepted: bool) -> list[CommandResult]:
        """Write a batch here, on one other shard, or on several, depending on the shards that own its ids."""
        if stays_within(batch, None) or not self._is_sharded:
            await self.wait_for_locks(batch, is_accepted)
            return await self._commit_past_locks(batch, is_accepted)
        if self._is_closed:
            self._refuse_if_leaving()
        split = self._split(batch)
        if has_extension_checks(batch):  # Another shard compares those only under a lock.
            if not self._can_be_home:
                raise Replaced
        elif not split.own and len(split.foreign) == 1:
            return await self._write_elsewhere(batch, split)
        if not self._can_be_home:
            return await self._hand_on(batch, split)
        await self.wait_for_locks(batch, is_accepted)
        return await self._write_as_home(batch, split, Terms(is_accepted))

    async def _write_here(self, batch: Batch, is_accepted: bool) -> list[CommandResult]:
        """Write a batch of this shard's documents as soon as nothing locks them. Raises ShardMoved."""
        await self.wait_for_locks(batch, is_accepted)
        self.admit()
        return await self._commit_own(batch, is_accepted)

    async def _commit_own(self, batch: Batch, is_accepted: bool) -> list[CommandResult]:
        """Write a batch of this shard's documents. The other shards take part only if it takes unique values."""
        try:
            return await self._commit_past_locks(batch, is_accepted)
        except UnclaimedValues as error:
            return await self._run_uninterrupted(self._write_claiming(batch, is_accepted, error))

    async def _write_claiming(self, batch: Batch, is_accepted: bool, refusal: UnclaimedValues) -> list[CommandResult]:
        """Write a batch of this shard's documents, for which the writer has demanded claims. Raises ShardMoved."""
        if first_patched_id(batch) is not None:  # Only a prepared patch can be locked, so its caller does that first.
            raise refusal
        with suppress(Replaced):
            if self._can_be_home:
                self.admit()
                split = Split(batch, self.shards.map, self.shard.group_id, self._rand, is_own=True)
                return await self._coordinate(batch, split, Terms(is_accepted, claims=refusal.claims))
        raise ShardMoved(f"{self.shard.title} has been replaced, or is moving to another node")

    def _commit_past_locks(self, batch: Batch, is_accepted: bool) -> Awaitable[list[CommandResult]]:
        return self._submit_past_locks(batch, lambda copy: self._database.submit_here(copy, is_accepted))

    def _submit_past_locks(self, batch: Batch, submit: Callable[[Batch], Awaitable[Result]]) -> Awaitable[Result]:
        waiter = Waiter(partial(Lock, batch))
        return self.notes.past_locks(lambda: submit(copy_batch(batch)), waiter, self._lock_deadline())

    async def _write_elsewhere(self, batch: Batch, split: Split) -> list[CommandResult]:
        """Forward a batch whose commands all belong to one other shard."""
        ((shard, positions),) = split.foreign.values()
        part = await gil.run(batch.size_bytes > limits.LOOP_BODY_SIZE_BYTES_MAX, partial(Part.of, batch, positions))
        records = await self.shards.call(shard, "write", self._own, part, writes=True)
        return split.joined((), {shard.number: records})

    async def _hand_on(self, batch: Batch, split: Split) -> list[CommandResult]:
        """Have one of a batch's shards coordinate it, because this instance cannot."""
        if split.own:
            raise Replaced
        shard, _ = split.foreign[min(split.foreign)]
        part = await gil.run(batch.size_bytes > limits.LOOP_BODY_SIZE_BYTES_MAX, partial(Part.of_documents, batch))
        records = await self.shards.call(shard, COORDINATE_CALL, self._own, part, writes=True)
        return list(map(CommandResult, records))

    async def write_frame(self, batch: Batch, submit: Callable[[Batch], Awaitable[Applied]]) -> Applied:
        await self.wait_for_locks(batch, is_accepted=True)
        return await self._submit_past_locks(batch, submit)

    async def _write_if_locked(
        self, first_attempt: Awaitable[list[CommandResult]], batch: Batch, is_accepted: bool
    ) -> list[CommandResult]:
        try:
            return await first_attempt
        except UnclaimedValues as error:
            with suppress(ShardMoved):
                return await self._write_claiming(batch, is_accepted, error)
        except Overloaded as error:
            if not blocking_lock(error):
                raise
        return await self._write(batch, is_accepted, skips_validation=True)

    def submit_if(
        self, batch: Batch, condition: Condition, confirm: Confirm | None
    ) -> asyncio.Future[list[CommandResult]]:
        """Write a validated batch if the cluster changes its compare-exchange values."""
        terms = Terms(confirm=confirm, condition=condition)
        return self._run_uninterrupted(self._retrying(partial(self._route_with, batch, terms)))

    async def wait_for_locks(self, batch: Batch, is_accepted: bool) -> None:
        if self._locks:
            await self._locks.wait_until_free(Lock(batch), self._lock_deadline(), is_accepted)

    async def wait_for_parts(self, timestamp: int, id: str | None = None) -> None:
        """Return when the batches have ended that lock a document, or any, and may be dated up to `timestamp`."""
        await self.notes.catch_up()
        await self.wait_for_batches(None if id is None else [id])

    def claim_room(self, size_bytes: int) -> AbstractAsyncContextManager[bool]:
        return self._copy_guard.claim_room(size_bytes)

    def _lock_deadline(self) -> float:
        return self._loop.time() + limits.SHARD_LOCK_WAIT_MS_MAX / 1_000

    def _refuse_if_leaving(self) -> None:
        if self.is_leaving:
            raise DatabaseNotRelevant(f"Database '{self._own.name}' is being removed from node {self._own.node}")

    # ---- reads

    def pending_batches(self) -> list[PendingBatch]:
        """Return the batches that have locks in this shard now."""
        notes = self.notes
        if not notes.may_have_locks():
            return []
        deadline = self._lock_deadline()
        return [
            PendingBatch(name, partial(notes.read_changes, name), partial(notes.wait_for_release, name, deadline))
            for name in notes.lock_names()
        ]

    async def wait_for_batches(self, ids: Iterable[str] | None) -> None:
        """Return when the batches have ended that now lock one of some documents, or with None any."""
        if not self.notes.may_have_locks():
            return
        deadline = self._lock_deadline()
        keys = None if ids is None else [key_of(id) for id in ids if 0 < len(id.encode()) <= limits.ID_SIZE_BYTES_MAX]
        for name in self.notes.lock_names(keys):
            await self.notes.wait_for_release(name, deadline)

    @property
    def holds(self) -> Holds:
        """A function that tells whether this instance has the document with a given id."""
        return partial(_is_in_bitmap, self._buckets)

    async def fetch(self, ids: Sequence[str], has_json: bool = True, moment_id: str = "") -> list[Fetched]:
        source = MomentSource(self.shards, self.shards.map_at(moment_id), moment_id) if moment_id else None
        return [document async for document in fetched_in_order(self.shards, ids, has_json, source)]

    async def ask(self, id: str, question: str, moment_id: str = "") -> bytes:
        call = (ASK_MOMENT_CALL, moment_id, question) if moment_id else ("question", question)
        result: bytes = await self.shards.call_owner(id, moment_id, *call)
        return result

    async def last_taken_in_each(self, prefix: str, suffix: str, low: int, high: int) -> list[int | None] | None:
        with suppress(PynoriError):  # The single lookups wait for moves.
            shards = self.shards.map.all_shards()
            return await self.shards.call_each(shards, "last taken", prefix, suffix, low, high)
        return None

    async def has_prefix(self, prefix: str) -> bool:
        shards = self.shards
        return any(await shards.retrying(lambda: shards.call_each(shards.map.all_shards(), "has prefix", prefix)))

    # ---- the calls of other shards, which PROTOCOL.md lists

    def serve_write(self, sender: Sequence[str], sent_part: Any) -> Awaitable[list[bytes]]:
        """Write a batch that another shard has forwarded, and return the records of its results."""
        return self._write_sent(sender, sent_part, lambda batch: self._write_here(batch, False))

    def serve_coordinate(self, sender: Sequence[str], sent_part: Any) -> Awaitable[list[bytes]]:
        """Do the same for a batch that may also have documents of other shards."""
        return self._write_sent(sender, sent_part, lambda batch: self.submit(batch, False, skips_validation=True))

    async def _write_sent(
        self, sender: Sequence[str], sent_part: Any, write: Callable[[Batch], Awaitable[list[CommandResult]]]
    ) -> list[bytes]:
        part = msgspec.convert(sent_part, Part)
        self._served_write_count += 1
        try:
            batch = await gil.run(part.is_large, part.batch)
            contents = part.contents()
            with self._database.contents.held(contents):
                await copy_contents(self._database, self.shards, Instance(*sender), contents)
                return records_of(await write(batch))
        finally:
            self._served_write_count -= 1

    @with_our_errors
    def serve_chunk(self, digest: bytes, size_bytes: int, number: int) -> bytes:
        with closing(self._database.snapshot()) as snapshot:
            return read_chunk(snapshot, Content(digest, size_bytes), number)

    async def serve_fetch(self, ids: list[str], has_json: bool) -> list[Fetched]:
        await self.wait_for_batches(ids)
        if len(ids) > limits.LOOP_ITEMS_MAX or self._database.cold_reads.are_likely:
            return await self.read_in_thread(self._read, ids, has_json)
        return self._read(ids, has_json)

    def serve_prepare(self, id: bytes, sent_intent: Any, wait_s: float | None, sent_claims: Any = ()) -> Awaitable[int]:
        deadline = None if wait_s is None else self._loop.time() + wait_s
        intent = msgspec.convert(sent_intent, Intent)
        return self._run_uninterrupted(self._prepare(id, intent, msgspec.convert(sent_claims, Claims), deadline))

    async def _prepare(self, id: bytes, intent: Intent, claims: Claims, deadline: float | None) -> int:
        assert intent.part is not None
        contents = intent.part.contents()
        try:
            with self._database.contents.held(contents):
                await copy_contents(self._database, self.shards, intent.coordinator, contents)
                return await self._participant.prepare(id, intent, claims, deadline)
        except UnclaimedValues:
            raise
        except Unavailable as error:  # The lock may be taken, so no other member must get the part under this id.
            raise ShardMoved(error.message) from error

    def serve_apply(self, id: bytes, timestamp: int, is_late: bool = True) -> Awaitable[list[bytes] | None]:
        return self._run_uninterrupted(self._participant.apply(id, timestamp, is_late))

    def serve_drop(self, id: bytes) -> Awaitable[None]:
        return self._run_uninterrupted(self._participant.drop(id))

    def serve_settle(self, id: bytes) -> Awaitable[int]:
        return self._run_uninterrupted(self._participant.settle(id))

    def serve_is_running(self, id: bytes) -> bool:
        return id in self._coordinator.running

    def read_in_thread(self, read: Callable[..., Result], *arguments: Any) -> Awaitable[Result]:
        """Run a read for which a thread of another shard may be waiting."""
        return self._loop.run_in_executor(self._readers, read, *arguments)

    @with_our_errors
    def _read(self, ids: list[str], has_json: bool) -> list[Fetched]:
        with closing(self._database.snapshot()) as snapshot:
            return read_documents(snapshot, ids, has_json)

    def serve_departures(self, buckets: Buckets, adopted: dict[str, int]) -> Streamed:
        return departures.serve(self._database, buckets, adopted)

    async def serve_adopt_departures(self, sources: Sequence[Sequence[str]]) -> None:
        for source in sources:
            await self._departures.adopt(Instance(*source), self.shard.buckets)
            await self._receipts.adopt(Instance(*source))

    def serve_receipts(self, known_etags: dict[str, int]) -> Awaitable[tuple[str, int, bytes]]:
        return inherited_receipts.serve(self._database, known_etags)

    def serve_find_receipt(self, name: bytes) -> bytes | None:
        return inherited_receipts.find_here(self._database, name)

    def serve_copy_pause(self) -> str | None:
        return self._copy_guard.pause

    def serve_question(self, question: str) -> bytes:
        with closing(self._database.snapshot()) as snapshot:
            return answer(snapshot, question, SHARD_ANSWERS)

    def serve_has_prefix(self, prefix: str) -> bool:
        has_conflicts = bool(self._database.conflict_count)  # A listing omits them.
        return has_conflicts or has_prefix(self._database, prefix)

    def serve_last_taken(self, prefix: str, suffix: str, low: int, high: int) -> Awaitable[int | None]:
        return self.read_in_thread(last_taken, OneShard(self._database, self.holds), prefix, suffix, low, high)


def _is_in_bitmap(buckets: bytes | None, id: str) -> bool:
    """Return whether the bit for the bucket of an id is set in `buckets`."""
    bucket = id_bucket(id)
    return buckets is not None and bool(buckets[bucket >> 3] & 1 << (bucket & 7))
