"""Writes the batches of an ETL script to its target, and stores the script's progress in the cluster.

A position is stored only after its batch is in the target, so a batch may be sent twice but is never skipped. Documents
that fail are listed in the progress. A batch ends early at the failure that makes the list too long.

The position must still belong to the target (`etl/binding.py`). The writer checks that before each batch, and now and
then while there are none. After a breach it writes no further batch.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Sequence
from contextlib import closing, suppress
from typing import Final

from msgspec.structs import replace
from pynori_core.documents import StoredDocument, key_of

from pynori import limits
from pynori.errors import Conflict, OperationCanceled, PynoriError
from pynori.etl.binding import WITNESSES_MAX, Binding, Sighting
from pynori.etl.script import Entry, Failed
from pynori.etl.source import Extension, Position
from pynori.etl.targets.base import Target
from pynori.runtime.reporting import log
from pynori.runtime.scheduling.jobs import Job
from pynori.runtime.scheduling.shielding import shield
from pynori.runtime.time.clock import wire_time
from pynori.server.tasks.etl.batch import Batch
from pynori.server.tasks.etl.connection import TargetConnection
from pynori.server.tasks.etl.outbox import Outbox
from pynori.server.tasks.etl.pipeline import Failure, Pipeline, Progress
from pynori.server.tasks.etl.siblings import Siblings
from pynori.text.filters import lower

TARGET_MEMORY: Final = "Target"  # the field of a position that holds `Target.memory`
IDLE_CHECK_INTERVAL_MS: Final = 60_000  # between two looks at a target that gets no batches


class BatchWriter:
    """Writes the batches of one run, one at a time, and keeps its progress.

    It belongs to the event loop. Its coroutines raise PynoriError.
    """

    def __init__(self, pipeline: Pipeline, target: Target, outbox: Outbox, progress: Progress) -> None:
        self._pipeline = pipeline
        self._database = pipeline.site.database
        self._clock = pipeline.site.clock
        self._target = target
        self._outbox = outbox
        self.connection = TargetConnection(target, self._clock, Job(self._database.id))
        self.siblings = Siblings(pipeline)
        self.progress = progress  # how far the target has come
        self.stored = progress  # what the cluster has acknowledged
        self._maybe_stored = [progress]  # what the cluster may have, if only this writer stores anything
        self._stored_ms = self._clock.monotonic_ms()
        self._inspected_ms = self._clock.monotonic_ms()
        self._writing: asyncio.Task[Batch | None] | None = None
        self.has_ended_early = False  # a batch was not written to its end, so the next one does not follow it

    def is_own(self, stored: Progress) -> bool:
        """Return whether a progress that the cluster has may have come from this writer."""
        return stored in self._maybe_stored

    async def store(self) -> None:
        """Store the present progress in the cluster."""
        progress = self.progress
        self._maybe_stored = [self.stored, progress]
        await self._pipeline.save(progress)
        self.stored = progress
        self._stored_ms = self._clock.monotonic_ms()

    async def write(self, batch: Batch) -> Batch | None:
        """Write a batch, and return the part for which the target has no room yet.

        The writing goes on if the caller is cancelled, until `close` ends it.
        """
        self._writing = writing = asyncio.create_task(self._write(batch))
        await asyncio.wait([writing])
        return writing.result()

    async def write_repair(self, entries: list[Entry], surrendered: frozenset[str]) -> list[Failed]:
        """Write entries for a verification, and return those that the target has refused.

        They are not added to the failed documents, since that could stop the task. A repair does not rely on the
        position, so the binding is not checked.
        """
        refused: list[Failed] = []

        async def write() -> None:
            # A repair often follows a restore of the target, which has ended the connection.
            await self.connection.disconnect()
            refused.extend(await self._load(entries, len(entries) + 1, has_backlog=False, surrendered=surrendered))
            refused_ids = {failed.change.id for failed in refused}
            written = [(change, loads) for change, loads in entries if change.id not in refused_ids]
            loaded = self.progress.loaded + len(written)
            self.progress = replace(self.progress, loaded=loaded, failures=self._failures_after(written, []))
            await self.store()

        if entries:
            self._writing = asyncio.create_task(write())
            await shield(self._writing)
        return refused

    @property
    def _binding(self) -> Binding:
        return Binding.of(self.progress.position, self._pipeline.task)

    def ms_until_housekeeping(self) -> float:
        """Return how long the run may wait before it calls `do_housekeeping`."""
        if self.progress is not self.stored or self.connection.is_open:
            return min(limits.ETL_TEND_INTERVAL_MS, self._ms_until_idle_check())
        return self._ms_until_idle_check()

    def _ms_until_idle_check(self) -> float:
        if not self._binding.parts:
            return math.inf
        return max(0, self._inspected_ms + IDLE_CHECK_INTERVAL_MS - self._clock.monotonic_ms())

    async def do_housekeeping(self) -> None:
        """Check the binding, store a position that has only moved, and end an idle connection, if it is time."""
        if not self._ms_until_idle_check():
            with suppress(PynoriError):  # An outage is no problem until there is something to send.
                await self._check_binding()
            await self.connection.disconnect()
        is_store_due = self._clock.monotonic_ms() - self._stored_ms >= limits.ETL_TEND_INTERVAL_MS
        is_idle = self.connection.idle_ms() >= limits.ETL_TEND_INTERVAL_MS
        if is_store_due and self.progress is not self.stored:
            await self.store()
        if is_idle:
            await self.connection.disconnect()

    async def close(self, reason: OperationCanceled) -> None:
        """Give a batch that is being written some time to finish, so that it is not sent twice."""
        try:
            if self._writing is not None and not self._writing.done():
                await asyncio.wait([self._writing], timeout=limits.ETL_STOP_MS / 1_000)
        finally:
            self.connection.abandon(reason)
            if self._writing is not None:
                self._writing.cancel()
                self._writing.add_done_callback(lambda task: task.cancelled() or task.exception())

    async def _write(self, batch: Batch) -> Batch | None:
        """Load a batch into the target, record the progress, and return the part that the target has postponed."""
        target = self._target
        # The batch ends with this many failures, since the last of them stops the script. A retry adds none.
        if batch.span is None:
            failures_max = len(batch.entries) + len(batch.failed) + 1
        else:
            failures_max = self._pipeline.failures_left(self.progress) + 1
        entries = batch.entries
        if len(batch.failed) >= failures_max:
            entries = batch.entries_up_to(batch.failed[failures_max - 1].change.etag)

        target.memory = self.progress.position.get(TARGET_MEMORY, {})
        target.sequence = self.progress.loaded
        refused: list[Failed] = []
        postponed = None
        sightings: dict[str, Sighting] = {}
        if any(target.takes_deletions or loads for _, loads in entries):
            if target.has_cascades and batch.is_last:
                await self.siblings.wait_briefly(entries)
            sightings = await self._check_binding()
            if self._binding.breach:
                self.has_ended_early = True
                return None
            self._note_overflow()
            has_backlog = not batch.is_last and not self._pipeline.has_overflowed
            refused = await self._load(entries, failures_max, has_backlog)
            if target.postponed:
                batch, postponed = batch.split(len(entries) - target.postponed, self._database)
                entries = batch.entries

        failed = sorted((*batch.failed, *refused), key=lambda failure: failure.change.etag)
        written = batch._replace(entries=entries, failed=failed)
        if len(failed) >= failures_max and batch.span is not None:
            written = self._end_at_failure(written, failures_max)
        await self._record(written, refused, await self._binding_after(written, sightings))
        return postponed

    async def _check_binding(self) -> dict[str, Sighting]:
        """Look at the target, store the breach if there is one, and return what the target has shown."""
        self._inspected_ms = self._clock.monotonic_ms()
        self._target.memory = self.progress.position.get(TARGET_MEMORY, {})
        sightings = await self.connection.inspect()
        binding = self._binding.checked(sightings, self._is_unchanged)
        if binding.breach:
            self.progress = replace(self.progress, position=self.progress.position | binding.stored())
            await self.store()
        return sightings

    def _is_unchanged(self, id: str) -> bool:
        """Return whether the source has a document in a version that the position has passed."""
        with closing(self._database.snapshot()) as snapshot:
            item = snapshot.newest(id)
            position = Position.of(self.progress.position, self._database)
            return item is not None and item.kind == "DOCUMENT" and position.has_passed(item.etag, item.change_vector)

    async def _binding_after(self, batch: Batch, sightings: dict[str, Sighting]) -> Binding:
        """Return the binding after a written batch. sightings: from before the batch, so a later replacement shows."""
        binding = self._binding
        failed_ids = {failed.change.id for failed in batch.failed}
        filled: dict[str, list[str]] = {}
        for entry in batch.entries:
            change = entry[0]
            if isinstance(change, StoredDocument) and change.id not in failed_ids:
                for name in self._target.filled_parts(entry):
                    if len(ids := filled.setdefault(name, [])) < WITNESSES_MAX:
                        ids.append(change.id)
        unproven = [name for name in filled if name not in sightings or sightings[name].is_empty]
        if unproven:  # Rows need not show in the part that they are written to, as with a trigger that diverts them.
            later: dict[str, Sighting] = {}
            with suppress(PynoriError):  # The batch is written, and must be recorded in any case.
                later = await self.connection.inspect()
            sightings = later | sightings
            filled |= {name: [] for name in unproven if name not in later or later[name].is_empty}
        changed_ids = set(map(lower, failed_ids.union(change.id for change, _ in batch.entries)))
        return binding.after(sightings, changed_ids, filled)

    def _end_at_failure(self, batch: Batch, failure_count: int) -> Batch:
        """Cut a batch off after the failure with the number `failure_count`, and note that it has ended early."""
        assert batch.span is not None
        self.has_ended_early = True
        failed = batch.failed[:failure_count]
        etag = failed[-1].change.etag
        start, _ = batch.span
        return Batch(batch.entries_up_to(etag), failed, (start, start.moved(etag, "", self._database)), batch.is_last)

    async def _record(self, batch: Batch, refused: list[Failed], binding: Binding) -> None:
        """Add a written batch to the progress. Its `failed` include those that the target has `refused`."""
        before = self.progress
        sent_count = len(batch.entries) - sum(failed in refused for failed in batch.failed)
        position = dict(before.position)
        if batch.span is not None:
            position |= batch.span[1].stored(self._database)
        if self._target.memory:
            position[TARGET_MEMORY] = self._target.memory
        if binding.parts:
            position |= binding.stored()
        self.progress = replace(
            before,
            position=position,
            loaded=before.loaded + sent_count,
            failures=self._failures_after(batch.entries, batch.failed),
            succeeded_at=wire_time(self._clock.now()) if sent_count else before.succeeded_at,
        )

        is_retry = batch.span is None
        if is_retry and not sent_count and _without_times(self.progress.failures) == _without_times(before.failures):
            self.progress = before  # a retry that has changed nothing is not worth a write in the cluster
        elif batch.entries or batch.failed:
            await self.store()

        if batch.span is not None and batch.is_last and not self.has_ended_early:
            self.siblings.announce(batch.span[1].etag)
            self._pipeline.has_overflowed = False
        if batch.entries or batch.is_last:
            self._pipeline.is_working = True

    def _failures_after(self, entries: list[Entry], newly_failed: list[Failed]) -> list[Failure]:
        """Return the list of failed documents after a batch. A change of a counter alone does not clear a failure."""
        if not self.progress.failures and not newly_failed:
            return []
        failures = {key_of(failure.document_id): failure for failure in self.progress.failures}
        for change, _ in entries:
            if not isinstance(change, Extension):
                failures.pop(key_of(change.id), None)
        now = wire_time(self._clock.now())
        for change, step, reason, is_waiting in newly_failed:
            error = reason[: limits.ETL_ERROR_SIZE_MAX].encode(errors="replace").decode()
            failures[key_of(change.id)] = Failure(change.id, step, error, now, change.collection, is_waiting)
        return list(failures.values())

    def _note_overflow(self) -> None:
        """Let deletions stop waiting for this script's backlog once the list of failures is full, and log a warning.

        The script has stopped then, so nothing reads the backlog and the deletions would wait for ever.
        """
        pipeline = self._pipeline
        is_full = len(self.progress.failures) > limits.ETL_FAILURES_MAX
        if is_full and self._target.has_cascades and not pipeline.has_overflowed:
            pipeline.has_overflowed = True
            advice = "Run `pynori etl verify` afterwards."
            message = f"{pipeline.title} lets deletions cascade before it has caught up. {advice}"
            log.warn("etl", message, db=self._database.name)

    async def _load(
        self, entries: list[Entry], failures_max: int, has_backlog: bool, surrendered: frozenset[str] = frozenset()
    ) -> list[Failed]:
        """Hand entries to the target, and return those that it has refused."""
        # A node that has been frozen or cut off may have lost the task without knowing.
        if self._clock.monotonic_ms() - self._stored_ms > limits.ETL_CONFIRMED_MS:
            await self._pipeline.confirm()
        target = self._target
        if target.replaces_data:
            await self._claim(entries)
        target.surrendered = surrendered
        target.source_tables = self._pipeline.source_tables()
        target.neighbours = self._pipeline.neighbours()
        if target.has_cascades:
            target.read_unsent = self.siblings.unsent(entries, self.progress.failures, has_backlog)
        refused = await self.connection.load(entries, failures_max)

        delivered = target.processed
        target.processed = []
        if delivered:
            await self._outbox.add(delivered)
        return refused

    async def _claim(self, entries: list[Entry]) -> None:
        """Record what the entries are written to as the task's own. Raises Conflict if it has other data."""
        pipeline = self._pipeline
        while (owned := pipeline.read_owned()) is not None:
            try:
                claims = await self.connection.claims(entries)
            except Conflict:
                await pipeline.confirm()  # Another script or shard of the task may have just claimed and filled it.
                if pipeline.read_owned() == owned:
                    raise
                continue
            if claims:
                await pipeline.claim(claims)
            return


def _without_times(failures: Sequence[Failure]) -> dict[str, tuple[str, bool]]:
    return {failure.document_id: (failure.error, failure.is_waiting) for failure in failures}
