"""Runs one script of an ETL task: the reader prepares the next batch while the writer sends the present one.

Between two batches, a run retries documents that wait for others, and writes the repairs of a verification.

A node that loses the task while it writes still stores its position. The run on the new node then ends, and the next
one goes back to that position. So whatever the late batch has overwritten is sent again.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Sequence
from contextlib import closing
from typing import Any, Final

from msgspec.structs import replace

from pynori import limits
from pynori.errors import OperationCanceled
from pynori.etl.source import Position, Source
from pynori.etl.targets.base import Target
from pynori.server.tasks.etl.batch import Batch
from pynori.server.tasks.etl.outbox import Outbox
from pynori.server.tasks.etl.pipeline import SINCE, Failure, Pipeline, Progress, failures_to_retry
from pynori.server.tasks.etl.reader import BatchReader
from pynori.server.tasks.etl.resends import Resends
from pynori.server.tasks.etl.retries import RetrySchedule
from pynori.server.tasks.etl.writer import BatchWriter

# The pause before a target that had no room is asked again grows with the time for which it has been full.
FULL_TARGET_PAUSE_MS_MIN: Final = 20
FULL_TARGET_PAUSE_MS_MAX: Final = 1_000


class Run:
    """The work of a script from one stored progress on, until it fails or another node stores a progress."""

    def __init__(self, pipeline: Pipeline, source: Source, target: Target, outbox: Outbox, progress: Progress) -> None:
        self._pipeline = pipeline
        self._database = pipeline.site.database
        self._target = target
        self.writer = BatchWriter(pipeline, target, outbox, progress)
        self._reader = BatchReader(pipeline, source, target, self.writer)
        self._retry_schedule = RetrySchedule(pipeline.site.clock)
        self.resends = Resends()
        self._progress_of_other_node: asyncio.Future[Progress] = asyncio.get_running_loop().create_future()

    @property
    def _is_superseded(self) -> bool:
        return self._progress_of_other_node.done()

    def note_stored_progress(self, stored: Progress) -> None:
        """End the run if the cluster has a progress that this run has not stored."""
        if not self.writer.is_own(stored) and not self._is_superseded:
            self._progress_of_other_node.set_result(stored)

    def obstacle(self) -> str | None:
        """Return why the target takes nothing, once that has lasted for ETL_STALL_MS."""
        if self.writer.connection.stalled_ms() < limits.ETL_STALL_MS:
            return None
        return self._target.obstacle() or "it has not finished a batch"

    async def work(self) -> Progress:
        """Send batches, and return the progress from which another run has to go on. Raises: PynoriError."""
        writer = self.writer
        await self._begin()
        while not self._is_superseded:
            if self._pipeline.breach(writer.progress):
                await self._stay_stopped()
                break
            await self._retry_waiting_documents()
            if self._pipeline.is_stopped(writer.progress):
                await writer.connection.disconnect()
                await self._wait_for([], self._retry_schedule.left_ms())
                continue

            next_batch = self._reader.read_ahead()
            timeout_ms = min(writer.ms_until_housekeeping(), self._retry_schedule.left_ms())
            await self._wait_for([next_batch, self.resends.next], timeout_ms)
            if next_batch.done() and not self._is_superseded:
                await self._write_whole(self._reader.take())
                if writer.has_ended_early:
                    return writer.progress
            if not self._is_superseded:
                await self.resends.serve(self._database, writer.write_repair)
            await writer.do_housekeeping()
        return self._progress_of_other_node.result()

    async def close(self) -> None:
        reason = OperationCanceled("the ETL task has ended")
        self._reader.interrupt(reason)
        self.resends.close()
        with closing(self._reader):
            await self.writer.close(reason)

    async def _stay_stopped(self) -> None:
        """Wait after a breach. The user's choice changes the definition, which replaces the pipeline."""
        self._pipeline.is_working = True
        if self.writer.progress is not self.writer.stored:
            await self.writer.store()
        await self.writer.connection.disconnect()
        await self._wait_for([], math.inf)

    async def _begin(self) -> None:
        """Adapt the stored position to this instance, carry out users' requests, and check for a backlog."""
        writer = self.writer
        position = self._reader.position
        if writer.progress.position and not position.etag:
            # The stored position has no etag that holds here. `Position.of` may have shortened its change vector, and
            # that must outlast this run.
            adapted = writer.progress.position | position.stored(self._database)
            writer.progress = replace(writer.progress, position=adapted)
            await writer.store()
        if self._reader.since != writer.progress.position.get(SINCE, self._pipeline.task.get(SINCE) or ""):
            writer.progress = replace(writer.progress, position=writer.progress.position | {SINCE: self._reader.since})
            await writer.store()
        await self._apply_user_requests()
        has_caught_up = position.etag >= self._database.last_etag
        self._pipeline.is_working = has_caught_up or self._pipeline.is_stopped(writer.progress)
        if has_caught_up:
            writer.siblings.announce(position.etag)

    async def _apply_user_requests(self) -> None:
        """Discard or retry the failed documents, if `pynori etl retry` has asked for that since the last run."""
        pipeline = self._pipeline
        writer = self.writer
        before = writer.progress
        discard_requested = before.discards != pipeline.discards
        retry_requested = before.retries != pipeline.retries
        if not discard_requested and not retry_requested:
            return
        if discard_requested:
            writer.progress = replace(before, failures=[], discards=pipeline.discards)
        if retry_requested:
            await self._retry(failures_to_retry(pipeline.task, writer.progress), etag_max=math.inf)
            writer.progress = replace(writer.progress, retries=pipeline.retries)
        await writer.store()

    async def _retry_waiting_documents(self) -> None:
        """Try the documents that wait for others again, if it is time."""
        progress = self.writer.progress
        self._retry_schedule.note(progress.failures)
        if self._retry_schedule.left_ms() > 0:
            return
        began_ms = self._pipeline.site.clock.monotonic_ms()
        # The batch that is read ahead could overwrite a version that is newer than the position with an older one. Such
        # a version is left to the stream, which brings it anyway, unless the script has stopped.
        if self._pipeline.is_stopped(progress):
            etag_max = math.inf
        else:
            etag_max = Position.of(progress.position, self._database).etag
        await self._retry([failure for failure in progress.failures if failure.is_waiting], etag_max)
        self._retry_schedule.attempted(began_ms)
        self._retry_schedule.note(self.writer.progress.failures)

    async def _retry(self, failures: Sequence[Failure], etag_max: float) -> None:
        """Send the present versions of failed documents, except those that were written after an etag."""
        while failures:
            batch, failures = await self._reader.read_failed(failures, etag_max)
            await self._write_whole(batch)

    async def _write_whole(self, batch: Batch) -> None:
        """Write a batch, in several parts if the target has no room for all of it."""
        postponed = await self.writer.write(batch)
        while postponed is not None and not self.writer.has_ended_early and not self._is_superseded:
            full_ms = self.writer.connection.stalled_ms()
            pause_ms = min(max(full_ms, FULL_TARGET_PAUSE_MS_MIN), FULL_TARGET_PAUSE_MS_MAX)
            await asyncio.sleep(pause_ms / 1_000)
            postponed = await self.writer.write(postponed)

    async def _wait_for(self, futures: list[asyncio.Future[Any]], timeout_ms: float) -> None:
        """Wait until one of the futures is done, the run is superseded, or the time is up."""
        timeout = None if timeout_ms == math.inf else timeout_ms / 1_000
        awaited = [*futures, self._progress_of_other_node]
        await asyncio.wait(awaited, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
