"""The coordinator's side of a batch over several shards, which is a two-phase commit.

The *coordinator* is the instance that was given the batch. It splits the batch into one *part* for each shard. The
instances that get the other parts are the *participants*.

1. Each participant locks the documents of its part, and stores the part without applying it (`intents.py`).
2. In each replicated shard, a second instance, the *standby*, gets a copy of the part (`standby.py`).
3. The coordinator writes its own part together with a *note*, which is a row that is not replicated. That commit is the
   *decision*: from then on, the batch counts as committed.
4. The participants apply their parts. The note is erased when all have done so.

A transaction that is not running and has no note was aborted, so an abort needs no write.

All parts get one timestamp. Each shard proposes its present time once the earlier writes to its locked documents have
ended, and the coordinator takes the latest proposal. The timestamp is stored with the decision.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

import msgspec
from pynori_core.documents import Batch, CommandResult

from pynori import limits
from pynori.cluster.model.sharding import Shard
from pynori.documents.database import Database
from pynori.documents.kinds import Kind, note_command
from pynori.documents.locks import Lock, Locks
from pynori.errors import (
    DatabaseClosed,
    PartLocked,
    PynoriError,
    ShardMoved,
    TimeoutExpired,
    UnknownOutcome,
    with_our_errors,
)
from pynori.letters import to_lower
from pynori.runtime.net.calls import NoResponse
from pynori.runtime.scheduling import gil
from pynori.runtime.system.rand import Rand
from pynori.sharding.eventual.decisions import FORMAT_VERSION, Outcome, Transaction, add_receipt
from pynori.sharding.eventual.standby import PreparedPart, Progress, Standbys
from pynori.sharding.parts import Part, Split, raise_first, split_batch
from pynori.sharding.shards import Instance, Shards, together
from pynori.sharding.surveys import Confirm

NOTES: Final = "sharding/decisions"  # the id of the notes; each is named by its transaction
REOPENING_S_MAX: Final = 3.0


class Decision(msgspec.Struct, array_like=True, frozen=True):
    """The body of a decision's note."""

    version: int
    participants: list[Instance]  # in memory: those that may not have applied their parts
    timestamp: int = 0  # of all parts, in ticks. 0 in a stored decision without one: each shard dates its own.


@dataclass(slots=True)
class _Attempt:
    """One attempt to write a batch, and what it has done so far."""

    transaction: Transaction
    split: Split
    parts: Mapping[int, Part]  # of the other shards, by their numbers
    deadline: float | None  # When the wait for locks ends. None: a locked document fails the attempt at once.
    asked: dict[int, Instance] = field(default_factory=dict)  # The participants, by the numbers of their shards.
    prepared: list[PreparedPart] = field(default_factory=list)
    standbys: list[Instance] = field(default_factory=list)
    proposals: list[int] = field(default_factory=list)  # The timestamps that the participants have proposed.


class Coordinator:
    """Coordinates the batches over several shards that one instance is given. Belongs to its event loop."""

    def __init__(
        self, database: Database, own: Instance, locks: Locks, shards: Shards, rand: Rand, admit: Callable[[], None]
    ) -> None:
        """`admit` must raise ShardMoved unless the instance may write its own documents now."""
        self._admit = admit
        self._database = database
        self._own = own
        self._locks = locks
        self._shards = shards
        self._standbys = Standbys(shards)
        self._rand = rand
        self._running: set[bytes] = set()  # the ids of the transactions whose callers wait
        self._undecided: set[bytes] = set()  # a failed sync has left it open whether these are committed
        # The decisions whose notes are not erased yet, by the ids of their transactions.
        self._undelivered = self._load()
        self.own_part_count = 0  # The number of running transactions that write documents of this shard.

    @with_our_errors
    def _load(self) -> dict[bytes, Decision]:
        with closing(self._database.snapshot()) as snapshot:
            notes = snapshot.extensions(Kind.NOTE, NOTES)
        return {note.name: msgspec.msgpack.decode(note.body, type=Decision) for note in notes}

    @property
    def is_settled(self) -> bool:
        """Whether no participant may still need this instance."""
        return not (self._running or self._undelivered)

    def decision(self, id: bytes) -> Outcome:
        """Return what a participant in doubt has to do with its part."""
        if id in self._undelivered:
            return Outcome.COMMITTED
        return Outcome.PENDING if id in self._running or id in self._undecided else Outcome.ABORTED

    def timestamp_of(self, id: bytes) -> int:
        """Return the timestamp of a committed batch whose note this instance has, or else 0."""
        return self._undelivered[id].timestamp if id in self._undelivered else 0

    # ---- one transaction

    async def write(
        self, batch: Batch, split: Split, is_accepted: bool, deadline: float, confirm: Confirm | None = None
    ) -> list[CommandResult]:
        """Write all parts of a batch, or none. `deadline` ends the wait for locks, by the time of the event loop.

        The first attempt asks all shards at once, and none of them waits for a lock. If one finds a document locked, a
        second attempt asks one shard after the other, in the order of their numbers. Each may then wait, because that
        order rules out a deadlock.
        """
        is_large = batch.size_bytes > limits.LOOP_BODY_SIZE_BYTES_MAX
        own, parts = await gil.run(is_large, partial(split_batch, batch, split))
        try:
            return await self._attempt(own, parts, split, is_accepted, None, confirm)
        except PartLocked:
            return await self._attempt(own, parts, split, is_accepted, deadline, confirm)

    async def _attempt(
        self,
        own: Batch,
        parts: Mapping[int, Part],
        split: Split,
        is_accepted: bool,
        deadline: float | None,
        confirm: Confirm | None,
    ) -> list[CommandResult]:
        """Run the two-phase commit once, under a new transaction id. Without a deadline, no shard waits for a lock."""
        if split.has_own_documents:
            self._admit()
        id = self._rand.random_bytes(16)
        groups = [to_lower(self._own.name), *(to_lower(shard.name) for shard, _ in split.foreign.values())]
        transaction = Transaction(id, self._own, self._database.id, groups, wants_timestamp=True)
        attempt = _Attempt(transaction, split, parts, deadline)
        lock = Lock(own, self._own.node)
        lock.announce(id, own)
        self._running.add(id)
        self.own_part_count += split.has_own_documents
        try:
            try:
                await self._prepare_all(attempt, lock)
                if confirm is not None:
                    await confirm(id)
                timestamp = self._choose_timestamp(attempt)
                await self._copy_parts(attempt, own, timestamp)
                decision = Decision(FORMAT_VERSION, list(attempt.asked.values()), timestamp)
                own_results = await self._decide(id, own, decision, is_accepted)
            except BaseException:
                self._locks.release(lock)
                if id not in self._undecided:
                    await self._abort(id, [*attempt.asked.values(), *attempt.standbys])
                raise
            finally:
                self._locks.release(lock)
                self.own_part_count -= split.has_own_documents
            return split.joined(own_results, await self._apply_all(id, split, attempt.asked))
        finally:
            self._running.discard(id)

    async def _prepare_all(self, attempt: _Attempt, lock: Lock) -> None:
        """Lock this instance's documents and prepare the other parts."""
        if attempt.deadline is None:
            if self._locks.blocker_of(lock) is not None:
                raise PartLocked("another batch over several shards has locked a document")
            self._locks.take(lock)
            preparations = (self._prepare(attempt, number) for number in attempt.parts)
            outcomes = await asyncio.gather(self._finish_earlier_writes(attempt), *preparations, return_exceptions=True)
            raise_first([outcome for outcome in outcomes if outcome is not None])
            return
        own_group = self._shards.map.group(self._own.name)
        own_number = 0 if own_group is None else own_group.number
        for number in sorted({*attempt.parts, own_number}):
            if number in attempt.parts:
                await self._prepare(attempt, number)
            if number == own_number:
                await self._locks.wait_until_free(lock, attempt.deadline)
                self._locks.take(lock)
                await self._finish_earlier_writes(attempt)

    async def _finish_earlier_writes(self, attempt: _Attempt) -> None:
        """Return when the writes have ended that came before the lock on this instance's documents."""
        if attempt.split.has_own_documents:
            await self._database.finish_writes()

    def _choose_timestamp(self, attempt: _Attempt) -> int:
        """Return the latest of the shards' present times."""
        return max([self._database.next_timestamp(), *attempt.proposals])

    async def _prepare(self, attempt: _Attempt, number: int) -> None:
        """Have an instance of one other shard prepare its part, and record its response in the attempt."""
        shard, _ = attempt.split.foreign[number]
        part = attempt.parts[number]
        deadline = attempt.deadline
        wait_s = 0.0 if deadline is None else max(0.001, deadline - asyncio.get_running_loop().time())

        async def send(instance: Instance) -> Any:
            attempt.asked[number] = instance
            try:
                return await self._shards.network.send(instance, "prepare", (attempt.transaction, part, wait_s))
            except NoResponse as error:
                # It may have an intent, so no other instance may get the part under this id. The batch starts again.
                raise ShardMoved(f"{shard.title} is unavailable (node {instance.node}: {error})") from error

        instance, (instance_id, vector, proposal) = await self._shards.reach(shard, send, writes=True)
        attempt.prepared.append(PreparedPart(shard, part, instance.node, Progress(instance_id, vector)))
        attempt.proposals.append(proposal)

    async def _copy_parts(self, attempt: _Attempt, own: Batch, timestamp: int) -> None:
        """Give a copy of each part to a standby of its shard."""
        own_group = self._shards.map.group(self._own.name)
        if attempt.split.has_own_documents and own_group and self._standbys.choose(own_group, self._own.node):
            attempt.prepared.append(await self._own_part(own_group, own))
        calls = []
        for prepared in attempt.prepared:
            if (standby := self._standbys.choose(prepared.shard, prepared.node)) is not None:
                attempt.standbys.append(standby)
                calls.append(self._standbys.send(attempt.transaction, timestamp, prepared, standby))
        if calls:
            await together(calls)

    async def _own_part(self, shard: Shard, own: Batch) -> PreparedPart:
        """Return this instance's own part, without the commands that stay local, so that a standby can get a copy."""
        part = await gil.run(own.size_bytes > limits.LOOP_BODY_SIZE_BYTES_MAX, partial(Part.of_documents, own))
        return PreparedPart(shard, part, self._own.node, Progress.of(self._database))

    async def _decide(self, id: bytes, own: Batch, decision: Decision, is_accepted: bool) -> list[CommandResult]:
        """Commit this instance's part with the decision and its receipt."""
        _add_decision(own, id, decision)
        try:
            results = await self._database.submit_here(own, is_accepted, decision.timestamp)
        except (UnknownOutcome, asyncio.CancelledError):
            self._undecided.add(id)  # The outcome is known once the database has been opened again.
            raise
        self._undelivered[id] = decision
        return results

    async def _abort(self, id: bytes, instances: Sequence[Instance]) -> None:
        """Tell the participants and standbys to drop their parts. One that misses the call asks later."""
        network = self._shards.network
        reachable = [instance for instance in instances if network.is_reachable(instance.node)]
        await asyncio.gather(
            *(network.send(instance, "abort", (id,)) for instance in reachable), return_exceptions=True
        )

    async def _apply_all(self, id: bytes, split: Split, asked: Mapping[int, Instance]) -> dict[int, list[bytes]]:
        """Have all participants apply their parts, and return the records of their results by shard number.

        Raises TimeoutExpired if one does not confirm. The batch is committed even then, and `deliver_old` tries again.
        """
        calls = (self._apply(instance, id) for instance in asked.values())
        outcomes = dict(zip(asked, await asyncio.gather(*calls, return_exceptions=True), strict=True))
        failed = {number: outcome for number, outcome in outcomes.items() if isinstance(outcome, BaseException)}
        self._undelivered[id].participants[:] = [asked[number] for number in failed]
        records = {number: outcome for number, outcome in outcomes.items() if isinstance(outcome, list)}
        if unconfirmed := outcomes.keys() - records.keys():
            number = min(unconfirmed)
            shard, _ = split.foreign[number]
            # The error is TimeoutExpired because clients would send the batch again after most others.
            raise TimeoutExpired(
                f"the batch is stored, but {shard.title} has not confirmed its part, which it "
                f"applies as soon as it can (node {asked[number].node}: {outcomes[number] or 'no result was kept'})"
            )
        return records

    async def _apply(self, instance: Instance, id: bytes) -> Any:
        """Have one participant apply its part.

        An instance that is being removed from its group closes its files and opens them again, so the call is repeated
        for up to REOPENING_S_MAX while its database is closed.
        """
        deadline = asyncio.get_running_loop().time() + REOPENING_S_MAX
        while True:
            try:
                return await self._send_apply(instance, id)
            except DatabaseClosed:
                if asyncio.get_running_loop().time() > deadline:
                    raise
            await self._shards.network.next_change()

    async def _send_apply(self, instance: Instance, id: bytes) -> Any:
        timestamp = self.timestamp_of(id)
        return await self._shards.network.send(instance, "apply", (id, timestamp) if timestamp else (id,))

    # ---- decisions that outlive their requests

    async def deliver_old(self) -> None:
        """Have the participants apply what is committed, and erase the notes that nobody needs any more."""
        ids = [id for id in self._undelivered if id not in self._running]
        if not ids:
            return
        await asyncio.gather(*(self._deliver(id) for id in ids if self._undelivered[id].participants))
        delivered = [id for id in ids if not self._undelivered[id].participants][: limits.BATCH_COMMANDS_MAX]
        if not delivered:
            return
        erasures = Batch()
        for id in delivered:
            note_command(NOTES, id, b"").add(erasures)
        await self._database.submit_here(erasures)
        for id in delivered:
            del self._undelivered[id]

    async def _deliver(self, id: bytes) -> None:
        """Tell the remaining participants of a committed batch to apply it. Forget those that do, or that are gone."""
        for instance in list(self._undelivered[id].participants):
            with suppress(PynoriError):
                try:
                    await self._send_apply(self._shards.present(instance), id)
                except PynoriError:
                    if not await self._shards.is_gone(instance):
                        raise
                self._undelivered[id].participants.remove(instance)


@with_our_errors
def _add_decision(own: Batch, id: bytes, decision: Decision) -> None:
    """Append the decision's note and the receipt of this shard's part to a batch."""
    note_command(NOTES, id, msgspec.msgpack.encode(decision)).add(own)
    add_receipt(own, id, decision.timestamp)
