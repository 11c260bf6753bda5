"""Connects the writer of one instance to the agreed sequence: it gives each offer its verdict."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Final

from pynori_core.documents import Batch, CommandResult
from pynori_core.writer import STRONG_COMMIT_ID, STRONG_ENTRY, STRONG_EPOCH, STRONG_OWN_ETAG, STRONG_POSITION, Offer

from pynori.documents.database import Database, barrier_batch
from pynori.documents.shared_entry import seed_of, shared_id
from pynori.documents.wire import counts_of
from pynori.errors import OutcomeNotKnown, Overloaded, PynoriError, Unavailable
from pynori.runtime.reporting import log
from pynori.runtime.scheduling import gil
from pynori.runtime.scheduling.tasks import Tasks
from pynori.strong.commits import encode_offer
from pynori.strong.deadlines import Deadlines, late_before_write
from pynori.strong.follower import Follower
from pynori.strong.host import Decision, MemberHost
from pynori.strong.messages import ClaimTurn, End, Entry, Head, Pending
from pynori.strong.sequence import PART_SIZE_BYTES, CommitSequence
from pynori.strong.stalls import Pace, StallWatch
from pynori.strong.turns import Turns, patience_ms

ANNOUNCE_INTERVAL_S: Final = 30.0
EPOCH_POSITION: Final = STRONG_EPOCH  # the position that names the sequence of which the files are a prefix
_PAUSE_MS_MAX: Final = 5_000  # Writers must not time out.
_LAST_VERDICT_WAIT_S: Final = 3.0  # at closing, after which a write has an unknown outcome
_PAUSE_LOSS_COUNT: Final = 1 << 30  # more than any member has


@dataclass(slots=True)
class _Terms:
    """What the entry of a batch that is offered alone has beside its changes."""

    condition: bytes = b""
    record_index: int = 0
    decision: Decision | None = None
    is_withdrawn: Callable[[], bool] = lambda: False


def adoption_batch(epoch: int) -> Batch:
    """Return the batch that declares the present files to be the start of a sequence."""
    batch = Batch()
    batch.set_position(EPOCH_POSITION, epoch)
    batch.set_position(STRONG_POSITION, 0)
    batch.set_position(STRONG_COMMIT_ID, 0)
    batch.set_position(STRONG_ENTRY, 0)
    return batch


class Member:
    """One instance of a strong database. It belongs to the database's event loop.

    From its creation on, the writer commits nothing that the members have not agreed on.
    """

    def __init__(self, database: Database, sequence: CommitSequence, host: MemberHost) -> None:
        self.sequence = sequence
        self.follower = Follower(database, sequence, host, database.position(EPOCH_POSITION) == sequence.epoch)
        self._database = database
        self._host = host
        self._loop = asyncio.get_running_loop()
        self._tasks = Tasks()
        self.turns = Turns(database.id)
        self.deadlines = Deadlines()
        self.backlog_refusal = ""  # why its log has no room for the commits of clients
        self._stalls = StallWatch(self.follower, database.admission, sequence.timeout_s, self._follow_pace)
        self._tickets = count(1)
        self._terms: dict[int, _Terms] = {}  # by ticket
        self._deciding: asyncio.Task[None] | None = None  # the latest offer
        self._offered: Entry | None = None  # while its verdict is awaited
        self._confirmed_number: int | None = None  # the last number at some time since the present batches came
        self._announced_at_s = self._loop.time()
        self._gate = database.admission.open_gate()
        database.admission.on_gated_write = self._stalls.start
        self._loop.add_reader(self._gate.fileno(), self._take_offer)
        sequence.listen(self)
        database.read_barrier = self.read_barrier
        database.claim_turn = self.claim_turn

    async def close(self) -> None:
        """Finish the write that the members are deciding. Fail those that wait, and all later ones."""
        self._loop.remove_reader(self._gate.fileno())
        try:
            if self._deciding is not None and not self._deciding.done():
                await asyncio.wait([self._deciding], timeout=_LAST_VERDICT_WAIT_S)
        finally:
            self._database.read_barrier = None
            self._database.claim_turn = None
            self.sequence.unlisten()
            self._stalls.close()
            self._gate.close()
        await self._tasks.cancel()
        await self.follower.close()

    @property
    def position(self) -> int:
        """The number of the last commit that readers see."""
        return self.follower.position

    def read_barrier(self) -> asyncio.Future[None]:
        """Return a future that ends when readers see every commit that was agreed before this call."""
        return self.follower.read_barrier()

    def request_barrier(self) -> asyncio.Future[None]:
        """As `read_barrier`, with the deadline of a client's request."""
        return self.deadlines.bound(self.follower.read_barrier(), late_before_write)

    async def claim_pause(self, claimant: str, duration_s: float) -> None:
        """Ask all members to hold back their commits for a READER or a BACKUP. Some may still come."""
        duration_ms = min(round(duration_s * 1_000), _PAUSE_MS_MAX)
        with suppress(OutcomeNotKnown):
            await self.sequence.apply(ClaimTurn(self.sequence.epoch, claimant, _PAUSE_LOSS_COUNT, duration_ms))

    async def claim_turn(self, loss_count: int) -> None:
        """Ask the others to wait for this member's next commit, and catch up. The commit itself reports failures."""
        duration_ms = min(patience_ms(loss_count), _PAUSE_MS_MAX)
        with suppress(PynoriError):
            await self.sequence.apply(ClaimTurn(self.sequence.epoch, self._database.id, loss_count, duration_ms))
            await self.read_barrier()

    async def adopt_files(self) -> None:
        """Make the present files the start of the sequence. All instances that do so must have the same content."""
        await self._database.admission.submit_past_fence(adoption_batch(self.sequence.epoch))
        self.follower.needs_copy = False

    async def share_entry(self, group_id: str) -> None:
        """Have the writer make its versions under the id that all members share, unless the files name one already."""
        if self.follower.needs_copy or self._database.position(STRONG_ENTRY):
            return
        batch = Batch()
        batch.set_position(STRONG_ENTRY, seed_of(f"{group_id}/{self.sequence.epoch}"))
        batch.set_position(STRONG_OWN_ETAG, self._database.last_etag)
        await self._database.admission.submit_past_fence(batch)

    async def publish_record(self, record_index: int) -> None:
        """Make all later reads and writes, on any member, follow the database's record of this raft index."""
        await self._write_alone(barrier_batch(), _Terms(record_index=record_index))

    async def write_unless(self, batch: Batch, is_withdrawn: Callable[[], bool]) -> None:
        """Write a batch. Raise Overloaded if it is withdrawn by the time that it has run on its parent commit."""
        await self._write_alone(batch, _Terms(is_withdrawn=is_withdrawn))

    async def write_if(
        self, batch: Batch, condition: bytes, timestamp: int = 0
    ) -> tuple[Decision, list[CommandResult]]:
        """Write a validated batch if `MemberHost.decide` finds that a condition holds. No commit comes between them.

        The condition is not decided for a batch that is refused. If it does not hold, there are no results.
        """
        terms = _Terms(condition)
        try:
            results = await self._write_alone(batch, terms, timestamp)
        except Overloaded:
            if terms.decision is None or terms.decision.holds:
                raise
            results = []
        assert terms.decision is not None
        return terms.decision, results

    async def _write_alone(self, batch: Batch, terms: _Terms, timestamp: int = 0) -> list[CommandResult]:
        ticket = next(self._tickets)
        self._terms[ticket] = terms
        try:
            return await self._database.admission.submit_alone(batch, ticket, timestamp)
        finally:
            del self._terms[ticket]

    async def end_sequence(self) -> None:
        """Make the sequence refuse all further commits, and write those that it has."""
        while not (await self.follower.catch_up()).is_ended:
            await self.sequence.apply(End(self.sequence.epoch, drops=False))

    # ---- what this node's replica applies

    def note_commit(self, number: int, entry: Entry) -> None:
        self.turns.note_commit(entry.author)
        self.follower.known_number = max(self.follower.known_number, number)
        if entry.part_count:
            self.follower.last_large_number = number
        self._stalls.start()
        if self._offered is not None and entry.id == self._offered.id:
            self.follower.own_number = number
            return
        self.follower.take_commit(number, entry)

    def note_claim(self, claim: ClaimTurn) -> None:
        self.turns.note_claim(claim)

    def note_head(self, head: Head, is_pending: bool) -> bool:
        with suppress(PynoriError):
            position = self.position
            self._stalls.best_position = max(head.positions.values(), default=0)
            if position < self.follower.known_number:
                self._stalls.start()
            if is_pending:
                self.follower.catch_up_soon()
            self.follower.catch_up_if_behind(head.last_number)
            self.follower.verify_soon()
            if self.follower.is_verified:
                is_host_settled = self._host.note_head(head, position)
                self._announce_etag_if_due()
                is_current = head.trimmed == head.last_number == position and not is_pending
                return is_current and is_host_settled and not self._has_unannounced_etag()
        return False

    def _follow_pace(self, pace: Pace) -> None:
        self._host.note_lag(pace is not Pace.CURRENT)
        database = self._database
        reason = ""
        if pace is Pace.STALLED:
            reason = f"node {database.node_tag} stores no commits of database '{database.name}'. Its disk may hang"
            log.warn("replication", reason, db=database.name)
        self.follower.refuse_readers(reason)
        database.admission.abandon_writes(reason)

    def _announce_etag_if_due(self) -> None:
        """Author an empty commit now and then, which raises the shared entry to this instance's last etag.

        Tasks store their progress as a vector. That entry says which tombstones may be purged here, and from where this
        instance would take a task over.
        """
        now_s = self._loop.time()
        if now_s - self._announced_at_s <= ANNOUNCE_INTERVAL_S:
            return
        self._announced_at_s = now_s
        if self._has_unannounced_etag():
            self._tasks.start("announce an etag", self._announce_etag())

    def _has_unannounced_etag(self) -> bool:
        database = self._database
        return database.last_etag > counts_of(database.change_vector).get(shared_id(database), 0)

    async def _announce_etag(self) -> None:
        with suppress(PynoriError):  # The next interval repeats it.
            await self._write_alone(barrier_batch(), _Terms())

    # ---- offers

    def _take_offer(self) -> None:
        if (offer := self._gate.take()) is not None:
            self._deciding = self._tasks.start("decide an offer", self._decide(offer))
            self._stalls.deciding = self._deciding

    async def _decide(self, offer: Offer) -> None:
        """Give exactly one verdict, also after a bug or a cancellation."""
        self.follower.own_number = 0  # The writer has finished all that it has executed before.
        if not offer.loss_count:
            self._confirmed_number = None
        commit_id = self.sequence.new_commit_id()
        try:
            self.follower.check_files()
            is_accepted = await (self._append(offer, commit_id) if offer.has_changes else self._confirm(offer))
        except OutcomeNotKnown as error:
            self._gate.fail(True, f"the write may or may not be stored: {error.message}")
            return
        except PynoriError as error:
            self._gate.fail(False, f"nothing was written: {error.message}")
            return
        except BaseException:
            self._gate.fail(True, "the write may or may not be stored")
            raise
        if is_accepted:
            self._gate.accept(commit_id)
        elif offer.loss_count and (failure := self.follower.write_failure) is not None:
            self._gate.fail(False, f"nothing was written, because this node cannot catch up: {failure}")
        else:
            self._gate.retry()

    async def _confirm(self, offer: Offer) -> bool:
        """Return whether batches that change nothing have seen every commit that was agreed before they came."""
        if self._confirmed_number is None or offer.position < self._confirmed_number:
            await self._fetch()
        assert self._confirmed_number is not None
        return offer.position >= self._confirmed_number

    async def _fetch(self) -> None:
        try:
            page = await self.follower.fetch()
        except OutcomeNotKnown as error:  # of another member's pending commit
            raise Unavailable(error.message) from error
        self.follower.refuse_ended(page)
        if self._confirmed_number is None:
            self._confirmed_number = page.last_number

    async def _append(self, offer: Offer, commit_id: int) -> bool:
        """Return whether an offer is the next commit. If not, the writer has been given commits that it lacked."""
        if offer.position >= self.follower.known_number:
            await self.turns.give_way(offer.loss_count)
        if offer.position >= self.follower.known_number and await self._propose(offer, commit_id):
            return True
        if offer.loss_count and self.follower.last_queued >= self.follower.known_number:
            claim = ClaimTurn(self.sequence.epoch, self._database.id, offer.loss_count, patience_ms(offer.loss_count))
            with suppress(OutcomeNotKnown):
                await self.sequence.apply(claim)
        await self._fetch()
        return False

    async def _propose(self, offer: Offer, commit_id: int) -> bool:
        terms = self._terms.get(offer.ticket) if offer.ticket else _Terms()
        if terms is None or terms.is_withdrawn():
            raise Unavailable("its caller has gone")
        if self.backlog_refusal and not terms.record_index:  # The commands that end it change the record.
            raise Unavailable(self.backlog_refusal)
        is_large = len(offer.frame) + len(offer.effects) > PART_SIZE_BYTES
        body = await gil.run(is_large, partial(encode_offer, offer, self._database.options.key))
        self._offered = Entry(commit_id, offer.parent_id, self._database.id, body, record_index=terms.record_index)
        is_agreed = False
        try:
            pending_id = await self.sequence.append(offer.position, self._offered, terms.condition)
            if pending_id and terms.condition:
                await self._decide_condition(Pending(pending_id, terms.condition), terms)
            is_agreed = pending_id != 0
        finally:
            self._offered = None
            self.follower.own_number = offer.position + 1 if is_agreed else 0
        if is_agreed:
            self._announced_at_s = self._loop.time()
        return is_agreed

    async def _decide_condition(self, pending: Pending, terms: _Terms) -> None:
        """Return if a pending commit has become the next one, and raise an error otherwise."""
        try:
            terms.decision = await self.follower.resolve(pending)
        except PynoriError as error:
            raise OutcomeNotKnown(error.message) from error
        if terms.decision is None:
            raise OutcomeNotKnown("other members have decided it")
        if not terms.decision.holds:
            raise Unavailable("its condition does not hold")
