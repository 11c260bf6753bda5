"""Runs one script of an ETL task: it reads and transforms the next batch while the target writes the present one.

A position is stored only after its batch is in the target. A node that loses the task while it writes still stores its
position, and the new owner goes back there: so whatever the late batch has overwritten is sent again.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from functools import partial
from typing import Any, NamedTuple, TypeVar

from msgspec.structs import replace
from pynori_core.documents import DocumentSnapshot, key_of

from pynori import limits
from pynori.documents.database import Database
from pynori.documents.stream.follower import Follower
from pynori.documents.stream.readers import Departure
from pynori.errors import ConcurrencyError, OperationCanceled, with_our_errors
from pynori.etl.script import Entry, Failed, Script
from pynori.etl.source import Change, Extension, Position, Source
from pynori.etl.targets.base import Target
from pynori.runtime import log
from pynori.runtime.clock import wire_time
from pynori.runtime.scheduling import threads
from pynori.runtime.scheduling.jobs import Job
from pynori.server.tasks.etl.pipeline import Failure, Pipeline, Progress
from pynori.server.tasks.etl.resends import Resends
from pynori.server.tasks.etl.siblings import Siblings
from pynori.server.tasks.etl.waiting import RetrySchedule, Stall

T = TypeVar("T")
MEMORY = "Target"  # the field of a position that holds what the target remembers
FULL_PAUSE_MS_MIN, FULL_PAUSE_MS_MAX = 20, 1_000  # before a target that had no room is asked again


class Batch(NamedTuple):
    entries: list[Entry]
    failed: list[Failed]  # in the script
    span: tuple[Position, Position] | None  # None: these are failed documents that are tried again
    is_last: bool  # no change was left behind

    def split(self, count: int, database: Database) -> tuple[Batch, Batch]:
        """Return a batch of the first entries, and one of the rest, which must not be empty."""
        written, rest = self.entries[:count], self.entries[count:]
        if self.span is None:
            return self._replace(entries=written), self._replace(entries=rest, failed=[])
        start, end = self.span
        etag = rest[0][0].etag
        middle = start.moved(etag - 1, "", database)
        earlier = [failed for failed in self.failed if failed.change.etag < etag]
        later = [failed for failed in self.failed if failed.change.etag >= etag]
        return Batch(written, earlier, (start, middle), False), Batch(rest, later, (middle, end), self.is_last)


class Run:
    """The work from one stored progress on, until it fails or another node stores one."""

    def __init__(self, export: Pipeline, source: Source, target: Target, progress: Progress) -> None:
        self._export, self._source, self._target = export, source, target
        self._database, self._clock = export.site.database, export.site.clock
        self._script: Script = target.script()
        self.progress = self.stored = progress
        self._known = [progress]  # what the cluster may have of this run
        self._foreign: asyncio.Future[Progress] = asyncio.get_running_loop().create_future()
        self._read_to = Position.of(progress.position, self._database)
        self._follower = Follower(
            self._database, f"{export.key}/read", self._read_to.etag, sees_deletions=False, in_thread=True
        )
        self._reading_job, self._writing_job = Job(self._database.id), Job(self._database.id)
        self._retrying_job = Job(self._database.id)
        self._reading: asyncio.Task[Batch] | None = None
        self._writing: asyncio.Task[Batch | None] | None = None
        self._thread: Future[Any] | None = None  # the last call of the target
        self._mark: tuple[int, str] | None = None  # an etag, and the database's change vector when that was its last
        self._stored_ms, self._used_ms = self._clock.monotonic_ms(), -math.inf  # when the target was last written
        self._retries = RetrySchedule(self._clock)
        self._stall = Stall(self._clock)
        self._siblings = Siblings(export)
        self._is_connected = False
        self._is_cut = False  # a batch has ended early, so what is read ahead does not follow it
        self._has_caught_up = False
        self._count = target.batch_items[0]  # of the changes in the next batch
        self.resends = Resends()

    def look_at(self, stored: Progress) -> None:
        if stored not in self._known and not self._foreign.done():
            self._foreign.set_result(stored)

    def obstacle(self) -> str | None:
        """Return why the target takes nothing, once that has lasted for ETL_STALL_MS."""
        if self._stall.duration_ms() < limits.ETL_STALL_MS:
            return None
        return self._target.obstacle() or "it has not finished a batch"

    async def work(self) -> Progress:
        """Returns the progress from which another run has to go on. Raises: PynoriError."""
        export = self._export
        if self.progress.position and not self._read_to.etag:  # what is cut off the vector must stay cut off
            self.progress = replace(
                self.progress, position=self.progress.position | self._read_to.stored(self._database)
            )
            await self._store()
        await self._follow_orders()
        export.is_working = export.is_stopped(self.progress) or self._read_to.etag >= self._database.last_etag
        if self._read_to.etag >= self._database.last_etag:
            self._siblings.announce(self._read_to.etag)
        while not self._foreign.done():
            await self._retry_waiting()
            if export.is_stopped(self.progress):
                await self._disconnect()
                await asyncio.wait([self._foreign], timeout=_timeout_of(self._retries.left_ms()))
                continue
            self._reading = reading = self._reading or asyncio.create_task(self._read())
            waits: list[asyncio.Future[Any]] = [reading, self._foreign, self.resends.next]
            is_settled = self.progress is self.stored and not self._is_connected
            timeout = _timeout_of(min(math.inf if is_settled else limits.ETL_TEND_INTERVAL_MS, self._retries.left_ms()))
            await asyncio.wait(waits, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
            if reading.done() and not self._foreign.done():
                batch = reading.result()
                self._reading = None if batch.is_last else asyncio.create_task(self._read())
                await self._finish(batch)
                if self._is_cut:
                    return self.progress
            if not self._foreign.done():
                await self.resends.serve(self._database, self._resend)
            await self._settle()
        return self._foreign.result()

    async def close(self) -> None:
        """Gives a batch that is being written some time, so that it is not sent twice."""
        ended = OperationCanceled("the ETL task has ended")
        self._reading_job.cancel(ended)
        self.resends.close()
        self._retrying_job.cancel(ended)
        try:
            if self._writing is not None and not self._writing.done():
                await asyncio.wait([self._writing], timeout=limits.ETL_STOP_MS / 1_000)
        finally:
            self._writing_job.cancel(ended)
            self._follower.close()
            for task in filter(None, (self._reading, self._writing)):
                task.cancel()
                task.add_done_callback(lambda done: done.cancelled() or done.exception())
            self._close_target()

    async def _follow_orders(self) -> None:
        """Discard or retry the failed documents, if somebody has asked for that."""
        export, before = self._export, self.progress
        failures = [] if before.discards != export.discards else before.failures
        self.progress = replace(before, failures=failures, discards=export.discards)
        retry_requested = before.retries != export.retries
        if retry_requested:
            await self._retry(failures, math.inf)
        self.progress = replace(self.progress, retries=export.retries)
        if self.progress != before:
            await self._store()
        else:
            self.progress = before

    async def _retry_waiting(self) -> None:
        """Try the documents that wait for others again, if it is time."""
        self._retries.note(self.progress.failures)
        if self._retries.left_ms() > 0:
            return
        began_ms = self._clock.monotonic_ms()
        # What is read ahead may be older than a later change, and would overwrite it. The stream brings such a change.
        is_stopped = self._export.is_stopped(self.progress)
        etag_max = math.inf if is_stopped else Position.of(self.progress.position, self._database).etag
        await self._retry([failure for failure in self.progress.failures if failure.is_waiting], etag_max)
        self._retries.attempted(began_ms)
        self._retries.note(self.progress.failures)

    async def _retry(self, failures: Sequence[Failure], etag_max: float) -> None:
        """Send the present versions of failed documents, except those that were written after an etag."""
        while failures:
            read = partial(self._read_again, failures, etag_max)
            batch, failures = await asyncio.to_thread(self._retrying_job.step, read)
            await self._finish(batch)

    # ---- reading

    async def _read(self) -> Batch:
        await asyncio.sleep(limits.ETL_PAUSE_MS / 1_000 if self._has_caught_up else 0)
        await self._follower.wait()
        if self._has_caught_up:
            await asyncio.sleep(
                self._target.rest_ms(self._clock.now(), self._clock.monotonic_ms() - self._used_ms) / 1_000
            )
        # The vector first: a snapshot that follows has all that it counts.
        vector = self._database.change_vector
        self._mark = self._mark or (self._database.last_etag, vector)
        batch = await self._follower.next_batch(
            lambda snapshot, _: self._reading_job.step(partial(self._transform, snapshot))
        )
        await self._follower.acknowledge()
        self._has_caught_up = batch.is_last
        return batch

    def _transform(self, snapshot: DocumentSnapshot) -> tuple[Batch, int]:
        assert self._mark is not None
        changes, etag = self._source.read(snapshot, self._read_to, self._count, self._target.batch_size_bytes)
        if not self._target.takes_deletions and not self.progress.failures:
            changes = [each for each in changes if not isinstance(each, Departure)]
        marked_etag, vector = self._mark
        self._mark = None if etag >= marked_etag else self._mark
        start, self._read_to = self._read_to, self._read_to.moved(etag, "" if self._mark else vector, self._database)
        entries, failed = self._script.run(snapshot, changes)
        if changes:  # a script may make much of little
            fitting = len(changes) * self._target.batch_size_bytes // (self._script.size_bytes + 1) + 1
            self._count = min(2 * self._count, fitting, self._target.batch_items[1])
        return Batch(entries, failed, (start, self._read_to), etag >= snapshot.counts()[2]), etag

    @with_our_errors
    def _read_again(self, failures: Sequence[Failure], etag_max: float) -> tuple[Batch, Sequence[Failure]]:
        """Return a batch of as many failed documents as fit, and the others. It may run beside the reading ahead."""
        changes: list[Change] = []
        count = size_bytes = 0
        with contextlib.closing(self._database.snapshot()) as snapshot:
            while count < len(failures) and size_bytes < self._target.batch_size_bytes:
                failure = failures[count]
                count += 1
                newest = snapshot.newest(failure.document_id)
                if newest is None or newest.etag <= etag_max:
                    again = self._source.again(snapshot, failure.document_id, failure.origin)
                    size_bytes += sum(len(change.json) for change in again if not isinstance(change, Departure))
                    changes += again
            return Batch(*self._target.script().run(snapshot, changes), None, False), failures[count:]

    # ---- writing

    async def _finish(self, batch: Batch) -> None:
        """Write a batch, in several parts if the target has no room. A cancellation leaves a part to `close`."""
        while True:
            self._writing = asyncio.create_task(self._write(batch))
            await asyncio.wait([self._writing])
            rest = self._writing.result()
            if rest is None or self._is_cut or self._foreign.done():
                return
            batch = rest
            pause_ms = min(max(self._stall.duration_ms(), FULL_PAUSE_MS_MIN), FULL_PAUSE_MS_MAX)
            await asyncio.sleep(pause_ms / 1_000)

    async def _write(self, batch: Batch) -> Batch | None:
        """Write a batch, and return what the target has postponed. It ends with a failure that may stop the script."""
        before, target, entries, failed = self.progress, self._target, batch.entries, batch.failed
        is_retry = batch.span is None
        room = len(entries) + len(failed) + 1 if is_retry else self._export.failures_left(before) + 1
        if len(failed) >= room:
            entries = [each for each in entries if each[0].etag <= failed[room - 1].change.etag]
        target.memory, target.sequence = before.position.get(MEMORY, {}), before.loaded
        refused: list[Failed] = []
        rest = None
        if any(target.takes_deletions or loads for _, loads in entries):
            if target.has_cascades and batch.is_last:
                await self._siblings.wait_briefly(entries)
            self._note_overflow()
            has_backlog = not batch.is_last and not self._export.has_overflowed
            refused = await self._load(entries, room, has_backlog)
            if target.postponed:
                batch, rest = batch.split(len(entries) - target.postponed, self._database)
                entries, failed = batch.entries, batch.failed
        start, end = batch.span or (None, None)
        if len(failed := sorted((*failed, *refused), key=lambda each: each.change.etag)) >= room and start is not None:
            failed, cut = failed[:room], failed[room - 1].change.etag
            end = start.moved(cut, "", self._database)
            entries = [each for each in entries if each[0].etag <= cut]
            self._is_cut = True
        sent = len(entries) - sum(each in refused for each in failed)
        position = before.position | (end.stored(self._database) if end else {})
        self.progress = replace(
            before, position=position | ({MEMORY: target.memory} if target.memory else {}), loaded=before.loaded + sent,
            failures=self._failures(entries, failed) if before.failures or failed else [],
            succeeded_at=wire_time(self._clock.now()) if sent else before.succeeded_at,
        )  # fmt: skip
        if is_retry and not sent and _without_times(self.progress.failures) == _without_times(before.failures):
            self.progress = before
        elif entries or failed:
            await self._store()
        if end and batch.is_last and not self._is_cut:
            self._siblings.announce(end.etag)
            self._export.has_overflowed = False
        if entries or batch.is_last:
            self._export.is_working = True
        return rest

    def _note_overflow(self) -> None:
        """A script that has stopped cannot read its backlog, so its deletions must cease to wait for that."""
        export = self._export
        is_full = len(self.progress.failures) > limits.ETL_FAILURES_MAX
        if is_full and self._target.has_cascades and not export.has_overflowed:
            export.has_overflowed = True
            text = f"{export.title} lets deletions cascade before it has caught up. Run `pynori etl verify` afterwards."
            log.warn("etl", text, db=self._database.name)

    async def _resend(self, entries: list[Entry]) -> list[Failed]:
        """Write a repair. What the target refuses is not listed, for that could stop the task."""
        refused: list[Failed] = []

        async def write() -> None:
            await self._disconnect()  # a repair often follows a restore of the target, which has ended the connection
            refused.extend(await self._load(entries, len(entries) + 1, has_backlog=False))
            refused_ids = {failed.change.id for failed in refused}
            written = [entry for entry in entries if entry[0].id not in refused_ids]
            loaded = self.progress.loaded + len(written)
            self.progress = replace(self.progress, loaded=loaded, failures=self._failures(written, []))
            await self._store()

        if entries:
            self._writing = asyncio.create_task(write())
            await asyncio.shield(self._writing)
        return refused

    async def _load(self, entries: list[Entry], room: int, has_backlog: bool) -> list[Failed]:
        if self._clock.monotonic_ms() - self._stored_ms > limits.ETL_CONFIRMED_MS:  # it may have been frozen or cut off
            await self._export.confirm()
        target, self._is_connected = self._target, True
        if target.has_cascades:
            target.unsent = self._siblings.unsent(entries, self.progress.failures, has_backlog)
        self._stall.begin()
        refused = await self._call(partial(target.load, entries, room))
        if target.postponed < len(entries):
            self._stall.end()
        self._used_ms = self._clock.monotonic_ms()
        processed, target.processed = target.processed, []
        for start in range(0, len(processed), limits.ETL_RETRY_DOCUMENTS):
            await asyncio.gather(*map(self._delete, processed[start : start + limits.ETL_RETRY_DOCUMENTS]))
        return refused

    async def _delete(self, change: Any) -> None:
        with contextlib.suppress(ConcurrencyError):  # it has changed, and comes again
            await self._database.delete(change.id, change.change_vector)

    def _failures(self, entries: list[Entry], failed: list[Failed]) -> list[Failure]:
        """The list after a batch. A change of a counter alone does not repair its document."""
        repaired = {key_of(change.id) for change, _ in entries if not isinstance(change, Extension)}
        listed = {key: each for each in self.progress.failures if (key := key_of(each.document_id)) not in repaired}
        at = wire_time(self._clock.now())
        for change, step, reason, is_waiting in failed:
            text = reason[: limits.ETL_ERROR_SIZE_MAX].encode(errors="replace").decode()
            listed[key_of(change.id)] = Failure(change.id, step, text, at, change.collection, is_waiting)
        return list(listed.values())

    async def _store(self) -> None:
        progress = self.progress
        self._known = [self.stored, progress]
        await self._export.save(progress)
        self.stored, self._stored_ms = progress, self._clock.monotonic_ms()

    async def _settle(self) -> None:
        """Now and then, store a position that has only passed over other collections, and end an idle connection."""
        now_ms = self._clock.monotonic_ms()
        if self.progress is not self.stored and now_ms - self._stored_ms >= limits.ETL_TEND_INTERVAL_MS:
            await self._store()
        if now_ms - self._used_ms >= limits.ETL_TEND_INTERVAL_MS:
            await self._disconnect()

    async def _disconnect(self) -> None:
        if self._is_connected:
            self._is_connected = False
            await self._call(self._target.close)

    def _call(self, call: Callable[[], T]) -> asyncio.Future[T]:
        """Nothing interrupts a driver, so each call gets a thread that can be left behind."""
        self._thread = future = Future[T]()
        threads.start("etl", threads.run_once, future, [partial(self._writing_job.step, call)])
        return asyncio.wrap_future(future)

    def _close_target(self) -> None:
        if self._thread is not None:
            self._thread.add_done_callback(lambda _: threads.start("etl", self._target.close))


def _timeout_of(duration_ms: float) -> float | None:
    return None if duration_ms == math.inf else duration_ms / 1_000


def _without_times(failures: Sequence[Failure]) -> dict[str, tuple[str, bool]]:
    return {failure.document_id: (failure.error, failure.is_waiting) for failure in failures}
