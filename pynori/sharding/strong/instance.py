"""An instance of a shard: its only copy, or a member that may serve any request, so there is no failover to arrange."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any, Final

import msgspec
from pynori_core.documents import Applied, Batch, CommandResult, key_of, stays_within
from pynori_core.writer import blocking_lock, copy_batch, encode_lock, has_extension_checks

from pynori import limits
from pynori.cluster.model.sharding import Shard, State
from pynori.documents.database import Database
from pynori.documents.other_shards import Fetched
from pynori.errors import Overloaded, PynoriError, ShardMoved, Unavailable
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.scheduling.tasks import Tasks
from pynori.runtime.system.rand import Rand
from pynori.sharding.contents import copy_contents
from pynori.sharding.copy_guard import CopyGuard
from pynori.sharding.cuts import Pause
from pynori.sharding.instance import LOOK_S, Replaced, ShardInstance
from pynori.sharding.parts import Split
from pynori.sharding.shards import Shards
from pynori.sharding.strong.conditions import Condition, Conditions
from pynori.sharding.strong.coordinator import Coordinator, Terms
from pynori.sharding.strong.fences import FENCE_BODY, fence_name, has_later_fence
from pynori.sharding.strong.notes import CUT, DECISIONS, LOCKS, AgreedNotes, Intent, cut_name
from pynori.sharding.strong.participant import Participant
from pynori.sharding.strong.resolver import Resolver
from pynori.sharding.surveys import Confirm, PendingBatch

_CUT_BODY: Final = encode_lock(is_closure=True)


class StrongShard(ShardInstance):
    """Belongs to its event loop."""

    def __init__(self, database: Database, shard: Shard, shards: Shards, rand: Rand, copy_guard: CopyGuard) -> None:
        super().__init__(database, shard, shards, rand, copy_guard)
        self.notes = AgreedNotes(database)
        self._tasks = Tasks()
        self._since = 0  # the raft index of the shard's state
        self._participant = Participant(
            database, self.notes, Conditions(database, self.notes, self._own, shards.network), rand
        )
        start = partial(self._tasks.start, "abort a batch")
        self._coordinator = Coordinator(database, shard, shards, self.notes, self._participant, rand, start)
        self._resolver = Resolver(database, shards, self.notes, self._participant, self._coordinator, self._tasks)

    # ---- the state of the group

    def follow(self, shard: Shard, since: int) -> None:
        super().follow(shard, since)
        self._since = since
        self.notes.follow(shard.has_log)
        self._is_fenced = shard.state is State.FENCED
        if not (self._is_fenced or shard.has_log):  # With a log, the record is published before the fence.
            with suppress(PynoriError):  # A database reports its own failure.
                self._is_fenced = has_later_fence(self.notes, shard.group_id, since)

    @property
    def intent_count(self) -> int:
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

    @asynccontextmanager
    async def pause_batches(self) -> AsyncIterator[Pause]:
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
        while True:
            await asyncio.sleep(LOOK_S)
            if self.shard.is_current and not self.is_leaving:
                with suppress(PynoriError):
                    await self._resolver.look(self.shards.preferred_node(self.shard) == self._own.node)
            on_look()

    def problems(self) -> list[Problem]:
        return self._resolver.problems() + super().problems()

    async def close(self) -> None:
        await super().close()
        await self._tasks.cancel()

    # ---- writes

    def lets_pass(self, batch: Batch, is_accepted: bool) -> bool:
        """A batch that may meet a lock has to be kept, so that it can be submitted again. Only the writer can tell."""
        if self._is_closed:
            return stays_within(batch, None)
        return not self.notes.may_have_locks() and self._can_go_to_writer(batch, is_accepted)

    def submit(self, batch: Batch, is_accepted: bool, skips_validation: bool) -> asyncio.Future[list[CommandResult]]:
        """A batch of this shard goes to the writer at once, and so keeps its place unless it meets a lock."""
        is_ready = not self._is_closed and self._can_go_to_writer(batch, is_accepted)
        if not is_ready or not (skips_validation or self._database.admission.validate_if_quick(batch)):
            return super().submit(batch, is_accepted, skips_validation)
        admission = self._database.admission
        if skips_validation or is_accepted or admission.has_schemas:
            first_attempt = self._database.submit_here(copy_batch(batch), is_accepted)
        else:  # The writer refuses it if a commit that this member lacks brings a schema.
            first_attempt = admission.enqueue(copy_batch(batch), is_accepted, skips_validation=False)
        return self._run_uninterrupted(self._write_if_locked(first_attempt, batch, is_accepted))

    async def _write(self, batch: Batch, is_accepted: bool, skips_validation: bool) -> list[CommandResult]:
        if not skips_validation and not self.is_leaving and not stays_within(batch, None):
            await self.notes.catch_up()  # This member validates for all shards, so it needs the latest schemas.
        return await super()._write(batch, is_accepted, skips_validation)

    async def write_frame(self, batch: Batch, submit: Callable[[Batch], Awaitable[Applied]]) -> Applied:
        await self.wait_for_locks(batch, is_accepted=True)
        return await self.notes.past_locks(lambda: submit(copy_batch(batch)), self._lock_deadline())

    async def _write_if_locked(
        self, first_attempt: Awaitable[list[CommandResult]], batch: Batch, is_accepted: bool
    ) -> list[CommandResult]:
        try:
            return await first_attempt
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

    async def _route(self, batch: Batch, is_accepted: bool) -> list[CommandResult]:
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

    async def _route_confirmed(self, batch: Batch, confirm: Confirm) -> list[CommandResult]:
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
            return await self._commit_past_locks(batch, terms.is_accepted)
        if self.notes.names(LOCKS, CUT):  # The writer would refuse it, after the other shards have taken their locks.
            await self.notes.catch_up()
            raise ShardMoved(f"{self.shard.title} is taking a snapshot together with the other shards")
        return await self._coordinator.write(batch, split, terms, self._lock_deadline())

    async def _write_here(self, batch: Batch, is_accepted: bool) -> list[CommandResult]:
        await self.wait_for_locks(batch, is_accepted)
        self.admit()
        return await self._commit_past_locks(batch, is_accepted)

    def _commit_past_locks(self, batch: Batch, is_accepted: bool) -> Awaitable[list[CommandResult]]:
        submit = self._database.submit_here
        return self.notes.past_locks(lambda: submit(copy_batch(batch), is_accepted), self._lock_deadline())

    # ---- reads

    def pending_batches(self) -> list[PendingBatch]:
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

    async def wait_for_parts(self, timestamp: int, id: str | None = None) -> None:
        await self.notes.catch_up()
        await self.wait_for_batches(None if id is None else [id])

    # ---- the calls of other shards, which PROTOCOL.md lists

    async def serve_fetch(self, ids: list[str], has_json: bool) -> list[Fetched]:
        await self.wait_for_batches(ids)
        fetched = super().serve_fetch(ids, has_json)
        return fetched if isinstance(fetched, list) else await fetched

    def serve_prepare(self, id: bytes, sent_intent: Any, wait_s: float | None) -> Awaitable[int]:
        deadline = None if wait_s is None else self._loop.time() + wait_s
        return self._run_uninterrupted(self._prepare(id, msgspec.convert(sent_intent, Intent), deadline))

    async def _prepare(self, id: bytes, intent: Intent, deadline: float | None) -> int:
        assert intent.part is not None
        contents = intent.part.contents()
        try:
            with self._database.contents.held(contents):
                await copy_contents(self._database, self.shards, intent.coordinator, contents)
                return await self._participant.prepare(id, intent, deadline)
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
