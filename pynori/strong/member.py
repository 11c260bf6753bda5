"""Connects the writer of one instance to the agreed sequence: it decides offers, and hands over the others' commits.

The writer itself ignores an agreed commit that it has, and refuses one after a gap (`writer/gate.pyx`). So what is
counted here only saves work. While the writer waits for a verdict it writes nothing, so no verdict may wait for a
write.
"""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import suppress
from typing import Final

import msgspec
from pynori_core.documents import Applied, Batch, add_frame
from pynori_core.writer import STRONG_POSITION, Offer

from pynori.documents.database import Database
from pynori.documents.receipts import add_arrived
from pynori.errors import OutcomeNotKnown, PynoriError, with_our_errors
from pynori.runtime.scheduling.tasks import Tasks
from pynori.strong.sequence import CommitSequence

_UNWRITTEN_MAX: Final = 64  # commits that wait for the writer, beyond which new ones are left for a later catch-up


class Commit(msgspec.Struct, array_like=True):
    """An offer as the other members get it. `author` is the id of the instance that has executed it."""

    author: str
    last_etag: int
    vector: str
    frame: bytes
    receipts: bytes


class Member:
    """One instance of a strong database. It belongs to the database's event loop."""

    def __init__(self, database: Database, sequence: CommitSequence) -> None:
        self._database = database
        self._sequence = sequence
        self._loop = asyncio.get_running_loop()
        self._tasks = Tasks()
        self._unwritten: deque[tuple[int, asyncio.Future[Applied]]] = deque()  # by number
        self._offered_commit = b""
        self._has_failed_write = False
        self._gate = database.admission.open_gate()
        self._loop.add_reader(self._gate.fileno(), self._take_offer)
        sequence.listen(self._follow)

    async def close(self) -> None:
        """Fail the writes that wait, and all later ones."""
        self._sequence.unlisten()
        self._loop.remove_reader(self._gate.fileno())
        self._gate.close()
        await self._tasks.cancel()

    @property
    def position(self) -> int:
        """The number of the last commit that readers see."""
        return self._database.position(STRONG_POSITION)

    async def read_barrier(self) -> None:
        """Return when readers see every commit that was agreed before this call."""
        last_number = await self._catch_up()
        while self.position < last_number:
            if self._unwritten:
                _, written = self._unwritten[0]
                await asyncio.wait([written])
                written.result()
            else:
                await self._catch_up()

    # ---- offers

    def _take_offer(self) -> None:
        if (offer := self._gate.take()) is not None:
            self._tasks.start("decide an offer", self._decide(offer))

    async def _decide(self, offer: Offer) -> None:
        """Give exactly one verdict, also after a bug or a cancellation."""
        try:
            is_accepted = await self._ask_members(offer)
        except PynoriError as error:
            self._gate.fail(may_be_agreed=isinstance(error, OutcomeNotKnown))
            return
        except BaseException:
            self._gate.fail(may_be_agreed=True)
            raise
        if is_accepted:
            self._gate.accept()
        elif self._has_failed_write:  # Another attempt would be just as outdated.
            self._gate.fail(may_be_agreed=False)
        else:
            self._gate.retry()

    async def _ask_members(self, offer: Offer) -> bool:
        """Return whether an offer is accepted. If not, the writer has been given commits that it lacked."""
        if not offer.has_changes:
            return await self._catch_up() == offer.position
        commit = Commit(self._database.id, offer.last_etag, offer.vector, offer.frame, offer.receipts)
        self._offered_commit = msgspec.msgpack.encode(commit)
        if await self._sequence.append(offer.position, self._offered_commit):
            return True
        await self._catch_up()
        return False

    # ---- agreed commits

    @property
    def _last_queued(self) -> int:
        return max(self.position, self._unwritten[-1][0] if self._unwritten else 0)

    def _follow(self, number: int, encoded: bytes) -> None:
        if encoded != self._offered_commit and len(self._unwritten) < _UNWRITTEN_MAX:
            with suppress(PynoriError):  # The next read or write catches up, and reports it.
                self._queue(number, encoded)

    async def _catch_up(self) -> int:
        """Give the writer a page of the commits that it lacks, and return the number of the sequence's last one."""
        position = self._last_queued
        page = await self._sequence.read_after(position)
        for number, encoded in enumerate(page.commits, position + 1):
            self._queue(number, encoded)
        return page.last_number

    @with_our_errors
    def _queue(self, number: int, encoded: bytes) -> None:
        """Give the writer a commit, if that is the next one."""
        if number != self._last_queued + 1:
            return
        commit = msgspec.msgpack.decode(encoded, type=Commit)
        batch = Batch()
        add_frame(batch, commit.frame, commit.vector)
        add_arrived(batch, commit.receipts)
        # An author that has rolled its commit back must not use those etags again, since change vectors name them.
        etag_floor = commit.last_etag if commit.author == self._database.id else 0
        written = self._database.admission.submit_agreed(batch, number, etag_floor)
        self._unwritten.append((number, written))
        written.add_done_callback(lambda _: self._note_written(number, written))

    def _note_written(self, number: int, written: asyncio.Future[Applied]) -> None:
        self._unwritten.remove((number, written))
        self._has_failed_write = written.exception() is not None
