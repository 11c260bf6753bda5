"""Brings the agreed commits to the writer of one instance, and tells readers when they see all of them.

The writer itself ignores an agreed commit that it has, and refuses one after a gap (`writer/gate.pyx`). So what is
counted here only saves work. While the writer waits for a verdict it writes nothing, so `fetch`, on which a verdict
depends, never waits for a write.
"""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import suppress
from functools import partial
from typing import Final

from pynori_core.documents import Applied, Batch
from pynori_core.writer import STRONG_COMMIT_ID, STRONG_POSITION, UNGATED_COMMIT_ID

from pynori.documents.database import Database
from pynori.errors import ConcurrencyError, DatabaseClosed, PynoriError, Unavailable
from pynori.runtime.scheduling import gil
from pynori.runtime.scheduling.tasks import Tasks
from pynori.strong.commits import decode_commit
from pynori.strong.host import Decision, MemberHost, NeedsCopy, SequenceEnded
from pynori.strong.messages import Entry, Page, Pending, Resolve
from pynori.strong.sequence import CommitSequence

_UNWRITTEN_MAX: Final = 64  # commits that wait for the writer, beyond which new ones are fetched later
_GATHER_S: Final = 0.05  # for which a member without readers collects commits, so that they share a sync
_DEMAND_S: Final = 1.0  # for which a read or a lost offer makes it write each commit at once
_SHARING_CALLERS_MIN: Final = 3  # Fewer concurrent readers never wait for each other.
_SHARING_WAIT_S: Final = 0.001
_CROWD_CALLERS_MIN: Final = 8  # So many need longer to come back, and are waited for twice as long.
_OWN_COMMIT_WAIT_S: Final = 0.1  # after which a reader no longer counts on the writer to finish its own commit


class Follower:
    """The reading side of a member. `is_of_epoch` says that the instance's files are a prefix of this sequence."""

    def __init__(self, database: Database, sequence: CommitSequence, host: MemberHost, is_of_epoch: bool) -> None:
        self.needs_copy = not is_of_epoch
        self.has_ungated_writes = is_of_epoch and database.position(STRONG_COMMIT_ID) == UNGATED_COMMIT_ID
        self.is_forked = self.has_ungated_writes  # The files have writes that the log has lost, or has never had.
        self.is_ahead_of_log = False  # at the last read of the log, which therefore has been set back
        self.write_failure: BaseException | None = None  # of the last agreed commit
        self.own_number = 0  # of an agreed commit that the writer has executed itself, and need not be given
        self.known_number = 0  # the highest number that is known to be agreed
        self.last_large_number = 0  # of the latest known commit that has parts
        self._refusal = ""  # why readers do not wait for the writer
        self._database = database
        self._sequence = sequence
        self._host = host
        self._loop = asyncio.get_running_loop()
        self._tasks = Tasks()
        self._unwritten: deque[tuple[int, asyncio.Future[Applied]]] = deque()  # by number
        self._readers: list[asyncio.Future[None]] = []  # that wait for the next round to begin
        self._round_readers: list[asyncio.Future[None]] = []  # that the running round serves
        self._caller_count = 0  # readers that were waiting when the last round ended
        self._planned_round: asyncio.TimerHandle | None = None
        self._gathered: list[tuple[int, Entry]] = []
        self._gathering: asyncio.TimerHandle | None = None
        self._in_demand_until_s = 0.0
        self._has_caught_up = False  # at least once
        self._is_reading = False
        self._is_closed = False

    async def close(self) -> None:
        self._is_closed = True
        self._gathered.clear()
        await self._tasks.cancel()
        _release(self._readers, self._closed_error())

    def _closed_error(self) -> DatabaseClosed:
        return DatabaseClosed(f"the database '{self._database.name}' is closed")

    @property
    def position(self) -> int:
        """The number of the last commit that readers see."""
        return self._database.position(STRONG_POSITION)

    @property
    def last_queued(self) -> int:
        """The number of the last commit that the writer has."""
        return max(self.position, self.own_number, self._unwritten[-1][0] if self._unwritten else 0)

    @property
    def is_verified(self) -> bool:
        """Whether the log has confirmed the files as its prefix. Until then, they may be of another history."""
        return self._has_caught_up and not self.needs_copy

    def verify_soon(self) -> None:
        if not (self.is_verified or self.needs_copy):
            self.catch_up_soon()

    # ---- readers

    def read_barrier(self) -> asyncio.Future[None]:
        """Return a future that ends when readers see every commit that was agreed before this call."""
        if self._is_closed:
            raise self._closed_error()
        reader = self._loop.create_future()
        if self._refusal:
            reader.set_exception(Unavailable(self._refusal))
            return reader
        self._readers.append(reader)
        if not self._is_reading:
            self._plan_round()
        return reader

    def refuse_readers(self, reason: str) -> None:
        """Fail the readers that wait, and all later ones, until this is called without a reason."""
        self._refusal = reason
        if reason:
            _release(self._round_readers, Unavailable(reason))
            _release(self._readers, Unavailable(reason))

    def _plan_round(self) -> None:
        """Begin a round, or wait briefly for the callers of the last one. A round costs more than several reads."""
        if self._caller_count < _SHARING_CALLERS_MIN or len(self._readers) >= self._caller_count:
            self.catch_up_soon()
        elif self._planned_round is None:
            wait_s = _SHARING_WAIT_S if self._caller_count < _CROWD_CALLERS_MIN else 2 * _SHARING_WAIT_S
            self._planned_round = self._loop.call_later(wait_s, self.catch_up_soon)

    def catch_up_if_behind(self, last_number: int) -> None:
        if not self._gathered and not self._unwritten and last_number > self.position:
            self.catch_up_soon()

    def catch_up_soon(self) -> None:
        if self._planned_round is not None:
            self._planned_round.cancel()
            self._planned_round = None
        if not self._is_reading and not self._is_closed:
            self._is_reading = True
            self._tasks.start("read barrier", self._serve_readers())

    async def _serve_readers(self) -> None:
        """Run a round for all readers that came before it began, and plan the next one."""
        served_count = len(self._readers)
        try:
            await self._run_round()
        finally:
            self._is_reading = False
            self._caller_count = served_count + len(self._readers)
            if self._readers:
                self._plan_round()

    async def _run_round(self) -> None:
        readers = self._round_readers = self._readers
        self._readers = []
        try:
            page = await self.catch_up()
            self.refuse_ended(page)
        except PynoriError as error:
            _release(readers, error)
            # Those that came meanwhile would wait just as long again.
            _release(self._readers, error)
        except Exception, asyncio.CancelledError:  # After GeneratorExit, there is no loop to wake readers on.
            _release(readers, self._closed_error())
            raise
        else:
            _release(readers, None)

    def refuse_ended(self, page: Page) -> None:
        if page.is_ended:
            raise SequenceEnded(f"the database '{self._database.name}' is being converted or deleted. Try again.")

    async def catch_up(self) -> Page:
        """Write all commits that were agreed before this call, and return the page that has named the last one."""
        page = await self.fetch()
        while self.position < page.last_number:
            if self._unwritten:
                _, written = self._unwritten[0]
                await asyncio.wait([written])
                self.check_files()
                written.result()
            elif self.own_number > self.position:
                await self._wait_for_own_commit()
            else:
                self._refuse_replaced(await self.fetch(), page)
        self._has_caught_up |= not page.is_ended
        return page

    def _refuse_replaced(self, page: Page, earlier: Page) -> None:
        if page.last_number < earlier.last_number:
            self.refuse_ended(page)

    async def _wait_for_own_commit(self) -> None:
        number = self.own_number
        committed = asyncio.Event()
        self._database.listen(committed.set)
        try:
            async with asyncio.timeout(_OWN_COMMIT_WAIT_S):
                while self.position < number:
                    await committed.wait()
                    committed.clear()
        except TimeoutError:  # Its disk may have failed. The commit is now fetched like any other.
            self.own_number = 0
        finally:
            self._database.unlisten(committed.set)

    # ---- agreed commits

    def take_commit(self, number: int, entry: Entry) -> None:
        """Take a commit that this node's replica has just applied. One that closely follows another may wait."""
        self._gathered.append((number, entry))
        if self._gathering is None:
            self._end_gathering()
        elif self._loop.time() < self._in_demand_until_s or len(self._gathered) >= _UNWRITTEN_MAX // 2:
            self._write_gathered()

    def _end_gathering(self) -> None:
        self._gathering = self._loop.call_later(_GATHER_S, self._end_gathering) if self._gathered else None
        self._write_gathered()

    def _write_gathered(self) -> None:
        gathered = self._gathered
        self._gathered = []
        for number, entry in gathered:
            with suppress(PynoriError):  # The next read or write fetches it, and reports the error.
                self._write_or_fetch(number, entry)

    def _write_or_fetch(self, number: int, entry: Entry) -> None:
        last_queued = self.last_queued
        if self.needs_copy or number <= last_queued:
            return
        is_simple = not entry.part_count and self._host.has_record(entry.record_index)
        if is_simple and number == last_queued + 1 and len(self._unwritten) < _UNWRITTEN_MAX:
            self._queue(number, entry, *self._decode(entry, entry.body))
        else:
            self.catch_up_soon()

    async def fetch(self) -> Page:
        """Read the sequence linearizably, and give the writer a page of the commits that it lacks."""
        self.check_files()
        self._in_demand_until_s = self._loop.time() + _DEMAND_S
        self._write_gathered()
        position = self.last_queued
        page = await self._sequence.read_after(position)
        if page.pending is not None:  # Its condition may have taken effect already. A later one cannot have.
            await self.resolve(page.pending)
            page = await self._sequence.read_after(position)
        self.is_ahead_of_log = page.last_number < position and not page.is_ended
        if self.is_ahead_of_log:
            self._has_caught_up = False
            name = self._database.name
            raise Unavailable(f"the log of database '{name}' lacks commits that this node has. See its /health.")
        self.known_number = max(self.known_number, page.last_number)
        self.is_forked |= self._has_other_commit(page)
        if self.last_queued < page.trimmed or self.is_forked:
            self.refuse_ended(page)
            self.needs_copy = True
            self.check_files()
        for number, entry in enumerate(page.entries, position + 1):
            if number == self.last_queued + 1:
                await self._fetch_commit(number, entry)
        return page

    def _has_other_commit(self, page: Page) -> bool:
        """Return whether the files end with the page's last number, but with a commit that the log has lost."""
        if self.position != page.last_number or self._database.position(STRONG_COMMIT_ID) == page.last_id:
            return False
        return self.position == page.last_number  # Otherwise the writer has stored a later id meanwhile.

    def check_files(self) -> None:
        """Raise NeedsCopy unless the sequence can bring the files up to date."""
        if self.needs_copy:
            self._host.request_copy()
            database = self._database
            raise NeedsCopy(f"node {database.node_tag} needs a copy of database '{database.name}'. See its /health.")

    async def resolve(self, pending: Pending) -> Decision | None:
        """Have a pending commit decided, and tell the sequence. Return None if others have done so long ago."""
        decision = await self._host.decide(pending)
        if decision is not None:
            await self._sequence.apply(Resolve(self._sequence.epoch, pending.id, decision.holds))
        return decision

    async def _fetch_commit(self, number: int, entry: Entry) -> None:
        if entry.part_count:
            self.last_large_number = max(self.last_large_number, number)
        if not self._host.has_record(entry.record_index):
            await self._host.wait_for_record(entry.record_index)
        if (body := await self._sequence.read_body(number, entry)) is None:
            return
        try:
            batch, etag_floor = await gil.run(entry.part_count > 0, partial(self._decode, entry, body))
        except PynoriError as error:
            self.write_failure = error
            raise
        if number == self.last_queued + 1:
            self._queue(number, entry, batch, etag_floor)

    def _decode(self, entry: Entry, body: bytes) -> tuple[Batch, int]:
        return decode_commit(entry, body, self._database.options.key)

    def _queue(self, number: int, entry: Entry, batch: Batch, etag_floor: int) -> None:
        written = self._database.admission.submit_agreed(batch, number, etag_floor, entry.parent_id)
        self._unwritten.append((number, written))
        written.add_done_callback(partial(self._note_written, number))

    def _note_written(self, number: int, written: asyncio.Future[Applied]) -> None:
        self._unwritten.remove((number, written))
        self.write_failure = written.exception()
        if self.write_failure is not None:
            self.own_number = 0
        if isinstance(self.write_failure, ConcurrencyError):  # Its parent is not the stored commit.
            self.is_forked = True
            self.needs_copy = True


def _release(readers: list[asyncio.Future[None]], error: PynoriError | None) -> None:
    """End the futures of some readers, and empty their list."""
    for reader in readers:
        if reader.done():
            continue
        if error is None:
            reader.set_result(None)
        else:
            reader.set_exception(error)
    readers.clear()
