"""Drives the two-phase commit of a batch over several shards.

1. All shards lock their parts. The others also try theirs, and store them as intents.
2. The *home* shard, which is the coordinator's, releases its lock and writes its part with the decision.
3. The others apply their intents.

If the batch takes unique values, every shard takes part, and also locks and looks up those (`claims.py`).

The coordinator only makes this quick. If it fails at any point, `resolver.py` ends the batch from the shards' files.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, NamedTuple

from pynori_core.documents import Batch, CommandResult
from pynori_core.writer import COMMITTED, is_note_changed

from pynori import limits
from pynori.cluster.model.sharding import Shard
from pynori.documents.database import Database
from pynori.errors import (
    ClusterTransactionConcurrency,
    OutcomeNotKnown,
    Overloaded,
    PartLocked,
    PynoriError,
    RequestIdExpired,
    ShardMoved,
    TimeoutExpired,
    UnclaimedValues,
    UnknownOutcome,
)
from pynori.runtime.scheduling import gil
from pynori.runtime.system.rand import Rand
from pynori.sharding.parts import Part, Split, raise_first, split_batch
from pynori.sharding.shards import Instance, Shards
from pynori.sharding.strong import calls
from pynori.sharding.strong.claims import Claims, note_more_owners
from pynori.sharding.strong.conditions import Condition, holds
from pynori.sharding.strong.notes import FORMAT_VERSION, GENERATION, AgreedNotes, Decision, Intent
from pynori.sharding.strong.participant import Participant, is_large
from pynori.sharding.surveys import Confirm

_NO_PART: Final = Part([], grows=False)  # of a shard that only has to check the claims


class Terms(NamedTuple):
    """What a batch's commit depends on, beside its own commands."""

    is_accepted: bool = False  # The size limit of the home does not apply.
    confirm: Confirm | None = None
    condition: Condition | None = None
    claims: Sequence[bytes] = ()  # those that the home's part is known to need


@dataclass(slots=True)
class _Attempt:
    """One transaction, which is one attempt to write a batch."""

    id: bytes
    generation: bytes  # of the home shard, from before any other shard has heard of the transaction
    split: Split
    own: Batch
    parts: Mapping[int, Part]  # of the other shards, by their numbers
    others: Mapping[int, Shard]  # the shards that take part, beside the home
    claims: Mapping[int, set[bytes]]  # by the number of the shard whose part takes the value
    deadline: float | None  # When the wait for locks ends. None: a lock fails the attempt at once.
    asked: dict[int, Shard] = field(default_factory=dict)
    proposals: list[int] = field(default_factory=list)  # of a timestamp
    unclaimed: dict[int, list[bytes]] = field(default_factory=dict)  # the claims that shards have missed
    aborting: asyncio.Task[None] | None = None

    @contextmanager
    def noting_refusal(self, number: int) -> Iterator[None]:
        """Return a context that notes what a shard needs before another attempt."""
        try:
            yield
        except UnclaimedValues as error:
            self.unclaimed[number] = error.claims
            raise


class Coordinator:
    """Belongs to the database's event loop."""

    def __init__(
        self,
        database: Database,
        home: Shard,
        shards: Shards,
        notes: AgreedNotes,
        participant: Participant,
        rand: Rand,
        start: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
    ) -> None:
        """`start` runs a coroutine in the background."""
        self.running: set[bytes] = set()  # the names of the locks that this member still uses, also for cuts
        self.delivered: list[bytes] = []  # the transactions whose decisions nobody needs any more
        self._database = database
        self._home_number = home.number
        self.own = Instance.of(home, shards.network.node_tag)
        self._shards = shards
        self._rand = rand
        self._start = start
        self._notes = notes
        self._home = participant

    async def write(self, batch: Batch, split: Split, terms: Terms, deadline: float) -> list[CommandResult]:
        """Write all parts of a batch, or none. Raises ShardMoved if it should be tried again.

        The first attempt asks all shards at once, and waits for no lock. The second asks them in the order of their
        numbers, which rules out a deadlock. An attempt that lacks claims is repeated with them. That ends, because
        they only grow, and the documents of a batch have only so many values.
        """
        own, parts = await gil.run(is_large(batch), partial(split_batch, batch, split))
        claims = {self._home_number: set(terms.claims)} if terms.claims else {}
        waits = False
        while True:
            attempt = self._new_attempt(split, own, parts, claims, deadline if waits else None)
            try:
                return await self._run(attempt, terms)
            except PartLocked:
                waits = True
            except UnclaimedValues:
                if attempt.aborting is not None:  # Its locks would be in the way.
                    await asyncio.wait([attempt.aborting], timeout=calls.PATIENCE_S)
                if not claims and self._home_number not in attempt.unclaimed:  # This saves another attempt.
                    attempt.unclaimed[self._home_number] = await self._home.find_claims(own)
            for number, unclaimed in attempt.unclaimed.items():
                claims.setdefault(number, set()).update(unclaimed)

    def _new_attempt(
        self,
        split: Split,
        own: Batch,
        parts: Mapping[int, Part],
        claims: Mapping[int, set[bytes]],
        deadline: float | None,
    ) -> _Attempt:
        id = self._rand.random_bytes(16).hex().encode()
        others = {shard.number: shard for shard in self._shards.map.all_shards()} if claims else {}
        others.pop(self._home_number, None)
        others |= {number: shard for number, (shard, _) in split.foreign.items()}
        return _Attempt(id, self._notes.read(GENERATION, b""), split, own, parts, others, claims, deadline)

    async def _run(self, attempt: _Attempt, terms: Terms) -> list[CommandResult]:
        self.running.add(attempt.id)
        try:
            try:
                await self._lock_all(attempt)
                if terms.confirm is not None:
                    await terms.confirm(attempt.id)
                timestamp = max([self._database.next_timestamp(), *attempt.proposals])
                participants = [Instance.of(shard, "") for shard in attempt.asked.values()]
                decision = Decision(FORMAT_VERSION, timestamp, participants)
                own_results = await self._decide(attempt, decision, terms)
            except UnknownOutcome, OutcomeNotKnown:
                raise
            except PynoriError as error:
                attempt.aborting = self._start(self._abort(attempt))
                if isinstance(error, Overloaded) and is_note_changed(error):
                    raise ShardMoved(error.message) from error
                raise
            return attempt.split.joined(own_results, await self._apply_all(attempt, timestamp))
        finally:
            self.running.discard(attempt.id)

    async def _decide(self, attempt: _Attempt, decision: Decision, terms: Terms) -> list[CommandResult]:
        own_claims = Claims.for_shard(self._home_number, attempt.claims)
        claims = await gil.run(len(own_claims) > limits.GIL_STEP_ITEMS, own_claims.encode)
        with attempt.noting_refusal(self._home_number):
            if terms.condition is not None:
                return await self._decide_if(attempt, claims, decision, terms.condition)
            return await self._home.decide(attempt.id, attempt.own, claims, attempt.split, decision, terms.is_accepted)

    async def _decide_if(
        self, attempt: _Attempt, claims: bytes, decision: Decision, condition: Condition
    ) -> list[CommandResult]:
        """Have the cluster decide. Any error but an unknown outcome means that the batch is aborted."""
        conditions = self._home.conditions
        async with conditions.turn:
            conditional = await conditions.store(attempt.id, attempt.own, claims, decision, condition)
            try:
                verdict = await conditions.ask(attempt.id, conditional)
                if verdict is not None and holds(verdict):
                    condition.raft_index = verdict["index"]
                    return await self._home.decide(
                        attempt.id,
                        attempt.own,
                        COMMITTED,
                        attempt.split,
                        decision,
                        is_accepted=True,
                        has_condition=True,
                    )
                await conditions.end(attempt.id, conditional, is_committed=False)
            except PynoriError as error:  # The resolver ends it.
                raise OutcomeNotKnown(f"the batch may or may not be stored: {error}") from error
        if verdict is None:
            raise ShardMoved("another batch with compare-exchange values has come first")
        if verdict["is_void"]:
            raise RequestIdExpired("the raft-request-id of this transaction has been used or given up")
        raise ClusterTransactionConcurrency(verdict["message"], verdict["violations"])

    async def _lock_all(self, attempt: _Attempt) -> None:
        numbers = sorted({*attempt.others, self._home_number})
        if attempt.deadline is not None:
            for number in numbers:
                await self._lock(attempt, number)
            return
        outcomes = await asyncio.gather(*(self._lock(attempt, number) for number in numbers), return_exceptions=True)
        errors = [outcome for outcome in outcomes if outcome is not None]
        note_more_owners(errors)
        raise_first(errors)

    async def _lock(self, attempt: _Attempt, number: int) -> None:
        """Lock one shard's part. A lock that may or may not be taken ends the attempt, and is never asked for again."""
        part = attempt.parts.get(number, _NO_PART) if number in attempt.others else None
        intent = Intent(FORMAT_VERSION, self.own, part)
        claims = Claims.for_shard(number, attempt.claims)
        try:
            with attempt.noting_refusal(number):
                await self._ask_for_lock(attempt, number, intent, claims)
        except (UnknownOutcome, OutcomeNotKnown) as error:
            raise ShardMoved(f"nothing was written, because shard {number} has not confirmed its lock") from error

    async def _ask_for_lock(self, attempt: _Attempt, number: int, intent: Intent, claims: Claims) -> None:
        if intent.part is None:
            await self._home.begin(attempt.id, intent, attempt.own, claims, attempt.generation, attempt.deadline)
            return
        shard = attempt.others[number]
        attempt.asked[number] = shard
        _, proposal = await self._shards.reach(shard, partial(self._prepare, attempt, intent, claims), writes=True)
        attempt.proposals.append(proposal)

    def _prepare(self, attempt: _Attempt, intent: Intent, claims: Claims, instance: Instance) -> Awaitable[int]:
        wait_s = None if attempt.deadline is None else attempt.deadline - asyncio.get_running_loop().time()
        return self._shards.network.send(instance, calls.PREPARE, (attempt.id, intent, wait_s, claims))

    async def _abort(self, attempt: _Attempt) -> None:
        """Release the locks of a transaction whose decision is certainly not stored."""
        drops = [calls.call_any_member(self._shards, shard, calls.DROP, attempt.id) for shard in attempt.asked.values()]
        await asyncio.gather(self._home.drop(attempt.id), *drops, return_exceptions=True)

    async def _apply_all(self, attempt: _Attempt, timestamp: int) -> dict[int, list[bytes]]:
        """Have the other shards apply their parts, and return the records of their results by shard number."""
        shards = attempt.asked.values()
        is_late = False
        arguments = (attempt.id, timestamp, is_late)
        applying = (calls.call_any_member(self._shards, shard, calls.APPLY, *arguments) for shard in shards)
        records = {}
        outcomes = await asyncio.gather(*applying, return_exceptions=True)
        for shard, outcome in zip(shards, outcomes, strict=True):
            if shard.number not in attempt.parts:
                continue
            if not isinstance(outcome, list):
                # The error is TimeoutExpired because clients would send the batch again after most others.
                raise TimeoutExpired(f"the batch is stored, but {shard.title} has not sent the results of its part")
            records[shard.number] = outcome
        if not any(isinstance(outcome, BaseException) for outcome in outcomes):  # Otherwise the resolver delivers it.
            self.delivered.append(attempt.id)
        return records
