"""Reads the changes that an ETL script has not sent yet, and runs the script on them, one batch at a time.

The reader is at most one batch ahead of the writer. It keeps a position of its own, which is never stored.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import closing
from functools import partial
from typing import NamedTuple

from pynori_core.documents import DocumentSnapshot

from pynori import limits
from pynori.documents.stream.follower import Follower
from pynori.documents.stream.readers import Departure
from pynori.errors import OperationCanceled, with_our_errors
from pynori.etl.source import Change, Position, Source, received_part, without_old_deletions
from pynori.etl.targets.base import Target
from pynori.runtime.scheduling.jobs import Job
from pynori.server.tasks.etl.batch import Batch
from pynori.server.tasks.etl.pipeline import SINCE, Failure, Pipeline
from pynori.server.tasks.etl.writer import BatchWriter


class _Milestone(NamedTuple):
    """An etag, and the change vector that the database had while that etag was its last.

    A position takes over the change vector once the reader has passed the etag. Another instance, whose etags differ,
    can then tell which changes have been sent.
    """

    etag: int
    change_vector: str


class BatchReader:
    """Prepares the batches of one script. It belongs to the event loop, and runs the script in a worker thread."""

    def __init__(self, pipeline: Pipeline, source: Source, target: Target, writer: BatchWriter) -> None:
        self._database = pipeline.site.database
        self._clock = pipeline.site.clock
        self._source = source
        self._target = target
        self._writer = writer
        self._script = target.script()
        self.position = Position.of(writer.progress.position, self._database)  # where the next batch begins
        # The deletions that this covers are older than the task. An instance that lacks one of them may yet send its
        # document, so that deletion has to count as new.
        self.since = ""
        if task_since := pipeline.task.get(SINCE):
            self.since = received_part(writer.progress.position.get(SINCE, task_since), self._database)
        self._follower = Follower(
            self._database, f"{pipeline.key}/read", self.position.etag, sees_deletions=False, in_thread=True
        )
        self._stream_job = Job(self._database.id)
        self._retry_job = Job(self._database.id)
        self._next_batch: asyncio.Task[Batch] | None = None
        self._milestone: _Milestone | None = None
        self._has_caught_up = False
        self._batch_items = target.batch_items[0]  # It begins at the target's minimum, and grows up to its maximum.

    def read_ahead(self) -> asyncio.Task[Batch]:
        """Return the task that reads the next batch, and start it if there is none."""
        if self._next_batch is None:
            self._next_batch = asyncio.create_task(self._read())
        return self._next_batch

    def take(self) -> Batch:
        """Return the batch that `read_ahead` has finished. If changes are left, begin to read the one after it."""
        batch = self.read_ahead().result()
        self._next_batch = None
        if not batch.is_last:
            self.read_ahead()
        return batch

    async def read_failed(self, failures: Sequence[Failure], etag_max: float) -> tuple[Batch, Sequence[Failure]]:
        """Return a batch with the present versions of as many failed documents as fit, and the remaining failures.

        Documents that were written after `etag_max` are left out. This may run beside `read_ahead`.
        """
        return await asyncio.to_thread(self._retry_job.step, partial(self._transform_failed, failures, etag_max))

    def interrupt(self, reason: OperationCanceled) -> None:
        """Stop the scripts that are running."""
        self._stream_job.cancel(reason)
        self._retry_job.cancel(reason)

    def close(self) -> None:
        self._follower.close()
        if self._next_batch is not None:
            self._next_batch.cancel()
            self._next_batch.add_done_callback(lambda task: task.cancelled() or task.exception())

    async def _read(self) -> Batch:
        """Wait for changes, and return the next batch."""
        await self._wait_for_changes()
        if self._milestone is None:
            # The change vector is read first, so that a snapshot which follows has everything that it counts.
            change_vector = self._database.change_vector
            self._milestone = _Milestone(self._database.last_etag, change_vector)
        batch = await self._follower.next_batch(
            lambda snapshot, _: self._stream_job.step(partial(self._transform, snapshot))
        )
        await self._follower.acknowledge()
        self._has_caught_up = batch.is_last
        return batch

    async def _wait_for_changes(self) -> None:
        """Wait for a change. Without a backlog, also let further changes gather, so that batches are not tiny."""
        pause_ms = limits.ETL_PAUSE_MS if self._has_caught_up else 0
        await asyncio.sleep(pause_ms / 1_000)
        await self._follower.wait()
        if self._has_caught_up:
            pause_for_target_ms = self._target.rest_ms(self._clock.now(), self._writer.connection.idle_ms())
            await asyncio.sleep(pause_for_target_ms / 1_000)

    def _transform(self, snapshot: DocumentSnapshot) -> tuple[Batch, int]:
        """Return the next batch, and the etag up to which it has read. Runs in a worker thread."""
        start = self.position
        changes, end_etag = self._source.read(snapshot, start, self._batch_items, self._target.batch_size_bytes)
        # A target that takes no deletions needs them only to remove their documents from the list of failures.
        if not self._target.takes_deletions and not self._writer.progress.failures:
            changes = [change for change in changes if not isinstance(change, Departure)]
        changes = without_old_deletions(changes, self.since)
        self._advance(end_etag)
        self._database.widen(snapshot)
        entries, failed = self._script.run(snapshot, changes)
        if changes:
            self._adjust_batch_items(len(changes))
        _, _, last_etag = snapshot.counts()
        return Batch(entries, failed, (start, self.position), is_last=end_etag >= last_etag), end_etag

    def _advance(self, etag: int) -> None:
        """Move the reader's position to an etag, with the milestone's change vector if it has reached the milestone."""
        assert self._milestone is not None
        change_vector = ""
        if etag >= self._milestone.etag:
            change_vector = self._milestone.change_vector
            self._milestone = None
        self.position = self.position.moved(etag, change_vector, self._database)

    def _adjust_batch_items(self, change_count: int) -> None:
        """Double the size of batches for as long as the script's output fits, which may be larger than its input."""
        fitting_count = change_count * self._target.batch_size_bytes // (self._script.size_bytes + 1) + 1
        self._batch_items = min(2 * self._batch_items, fitting_count, self._target.batch_items[1])

    @with_our_errors
    def _transform_failed(self, failures: Sequence[Failure], etag_max: float) -> tuple[Batch, Sequence[Failure]]:
        """Do the work of `read_failed` in a worker thread."""
        changes: list[Change] = []
        taken_count = 0
        size_bytes = 0
        with closing(self._database.wide_snapshot()) as snapshot:
            while taken_count < len(failures) and size_bytes < self._target.batch_size_bytes:
                failure = failures[taken_count]
                taken_count += 1
                newest = snapshot.newest(failure.document_id)
                if newest is None or newest.etag <= etag_max:
                    present = self._source.again(snapshot, failure.document_id, failure.origin)
                    size_bytes += sum(len(change.json) for change in present if not isinstance(change, Departure))
                    changes += present
            # The reader's own script may be in use by the thread that reads ahead.
            entries, failed = self._target.script().run(snapshot, changes)
        return Batch(entries, failed, span=None, is_last=False), failures[taken_count:]
