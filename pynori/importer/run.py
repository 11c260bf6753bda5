"""Runs an import: it plans all rows of a reader, and then stores them in a target database, a segment at a time.

Nothing is written until the whole input has been read and `admission.py` has found no obstacle. For each segment of the
plan, the run then gives ids to the documents without one, sends them, and saves the state. A row is *confirmed* once
its segment is in the saved state.

A resumed run reads the file from the beginning, and does everything except send the confirmed rows again. Its counts
and its rejected rows are therefore always those of the whole file.
"""

from __future__ import annotations

import errno
import sqlite3
from contextlib import closing
from typing import Protocol

import msgspec

from pynori import limits
from pynori.documents.export.versions import is_archived
from pynori.importer.admission import Admission
from pynori.importer.contents import content_digest, is_same_document
from pynori.importer.extensions import ExtensionRows, owner_of
from pynori.importer.plan import Plan, Position, Segment, Step
from pynori.importer.reader import Reader
from pynori.importer.rejected import Rejection, rejection
from pynori.importer.resume import Place, Resume
from pynori.importer.rows import EMPTY, BrokenFile, Row, batches, excerpt
from pynori.importer.rules import check_history, check_rules, store_migrations, store_numbers, store_rules
from pynori.importer.scratch import IdSet
from pynori.importer.target import Refused, Target
from pynori.text.filters import lower

_OVERTAKEN = "another writer has stored its document during the import"
_VANISHED = "its document has expired or was deleted during the import. Import the row again."


class NotAdmitted(BrokenFile):
    """The rows are in doubt, or would overwrite something. The message names the choice, and nothing was stored."""


class Counts(msgspec.Struct, rename="pascal"):
    """What became of the rows: `rows` is the sum of `stored`, `rejected` and `empty`."""

    rows: int = 0
    stored: int = 0
    replaced: int = 0  # of the stored rows, those that have changed a document
    unchanged: int = 0  # of the stored rows, those that the database had already
    rejected: int = 0
    empty: int = 0
    left_over: int = 0  # documents of an earlier run whose rows are no longer in the file


class Observer(Protocol):
    """Receives the events of an import, to show them to the user. An error that it raises ends the import."""

    def begun(self) -> None:
        """All rows are checked, and storing begins."""

    def note(self, text: str) -> None: ...

    def progress(self, counts: Counts | None, position: Position) -> None:
        """Report progress. `counts` is None while the rows are being checked."""

    def reject(self, entry: Rejection) -> None: ...


def run_import(reader: Reader, target: Target, place: Place, observer: Observer, counts: Counts) -> None:
    """Import all rows, and keep `counts` up to date. Raises: BrokenFile, OSError, and what the target raises."""
    is_encrypted = place.cover.is_encrypted or reader.source.is_encrypted
    try:
        with (
            closing(Resume(place, reader.options, target, target.facts())) as resume,
            closing(IdSet(place.cover)) as ids,
            closing(Plan(is_encrypted)) as plan,
            closing(ExtensionRows(target, is_encrypted)) as extensions,
        ):
            known_count = resume.ledger.unclaimed_count
            admission = Admission(reader.options, target, resume.earlier_runs(), ids)
            _make_plan(reader, admission, plan, observer)
            check_history(admission.maker.rules, plan, target)
            if rules := admission.maker.rules.chosen():
                check_rules(rules, reader.options, plan, target, place.cover)
            store_migrations(admission.maker.rules, reader.options, target)
            observer.begun()
            for note in filter(None, [*reader.facts(), resume.note, *admission.maker.notes()]):
                observer.note(note)
            if not resume.state.rows and (reused_count := known_count - resume.ledger.unclaimed_count):
                observer.note(f"{reused_count} rows are known from an earlier run, and keep their ids.")
            _count_left_over(resume, target, observer, counts)
            resume.save()
            run = _Run(reader, target, resume, observer, counts, ids, extensions, admission.maker.prefix)
            for segment in plan.segments():
                run.store(segment.steps)
                observer.progress(counts, segment.position)
            store_numbers(admission.maker.rules, target)
            if rules:
                store_rules(rules, reader.options, target)
            resume.finish(keep_ledger=counts.rejected > 0)
    except sqlite3.OperationalError as error:
        raise OSError(errno.EIO, f"{error}; TMPDIR names its folder", "a temporary file") from error


def _make_plan(reader: Reader, admission: Admission, plan: Plan, observer: Observer) -> None:
    """Read and check all rows. Raises NotAdmitted if any of them meets an obstacle."""
    reader.survey(lambda: observer.progress(None, reader.position()))
    if doubt := reader.doubt():
        raise NotAdmitted(f"{doubt} Nothing was stored.")
    for rows in batches(
        reader.rows(last=True), lambda row: len(row.text), limits.IMPORT_SEGMENT_ROWS, limits.IMPORT_SEGMENT_SIZE_BYTES
    ):
        plan.add(Segment(admission.plan(rows), reader.position()))
        observer.progress(None, reader.position())
    if refusal := admission.refusal():
        raise NotAdmitted(f"{refusal} Nothing was stored.")


def _count_left_over(resume: Resume, target: Target, observer: Observer, counts: Counts) -> None:
    """Count and report the documents that an earlier run has made of rows that the file no longer has."""
    example = ""
    for ids in batches(resume.ledger.unclaimed_ids(), len, limits.IMPORT_SEGMENT_ROWS, limits.CHUNK_SIZE_BYTES):
        for stored in filter(None, target.stored(ids)):
            counts.left_over += 1
            example = example or stored.id
    if counts.left_over:
        observer.note(
            f"{counts.left_over} rows of an earlier run are changed or gone in this file. "
            f"Their documents remain, such as {excerpt(example)}."
        )


class _Run:
    """Carries out the steps of a plan."""

    def __init__(
        self,
        reader: Reader,
        target: Target,
        resume: Resume,
        observer: Observer,
        counts: Counts,
        ids: IdSet,
        extensions: ExtensionRows,
        prefix: str,
    ) -> None:
        self._reader = reader
        self._target = target
        self._resume = resume
        self._state = resume.state
        self._observer = observer
        self._counts = counts
        self._ids = ids  # that the rows bring, which new ids must avoid
        self._extensions = extensions
        self._prefix = prefix
        self._refused_ids: set[str] = set()  # in lower case, of the documents that were rejected

    def store(self, steps: list[Step]) -> None:
        """Store one segment, report its rejected rows, update the counts and save the state."""
        state, counts = self._state, self._counts
        writes = [step for step in steps if step.is_write]
        if writes:
            self._give_ids([step for step in writes if not step.id])
            digests = [step.unmerged_digest or content_digest(step.body) for step in writes]
            self._resume.receipts.announce(digests, [step.id for step in writes])
            self._send(writes)
            self._resume.receipts.confirm([step.id for step in writes if step.index in state.refused])
        for step in steps:
            step.reason = step.reason or state.refused.get(step.index, "")
        self._refused_ids.update(lower(step.id) for step in steps if step.reason and step.id)
        self._send_extensions([step for step in steps if step.extension and not step.reason])
        for step in steps:
            self._count(step)
        if counts.rows > state.rows:
            state.rows, state.stored, state.rejected, state.ranges = counts.rows, counts.stored, counts.rejected, []
            self._resume.save()

    def _count(self, step: Step) -> None:
        counts = self._counts
        counts.rows += 1
        if step.reason == EMPTY:
            counts.empty += 1
        elif step.reason:
            counts.rejected += 1
            row = Row(step.line, step.source, member_name=step.member_name)
            origins = (*self._reader.origins, self._resume.name)
            self._observer.reject(rejection(row, step.reason, step.table or self._reader.layout, origins))
        else:
            counts.stored += 1
            if step.is_done:
                counts.unchanged += 1
            elif step.expected != "":
                counts.replaced += 1

    def _give_ids(self, steps: list[Step]) -> None:
        """Give new ids to documents, and record them in the ledger."""
        if not steps:
            return
        self._resume.mark_mended(self._reader.origins)
        ids = self._resume.reserved_ids(self._prefix, len(steps))
        while len(ids) < len(steps):
            ids += self._ids.others(self._target.new_ids(self._prefix, len(steps) - len(ids)))
        self._resume.ledger.append([step.mark for step in steps], ids)
        for step, id in zip(steps, ids, strict=True):
            step.id = id

    def _send(self, steps: list[Step]) -> None:
        """Store documents. If the target refuses them, bisect to find the faulty ones."""
        if not steps:
            return
        try:
            self._target.store([(step.id, step.body, step.expected) for step in steps])
        except Refused as error:
            reason = str(error)
        else:
            self._state.last_id = steps[-1].id
            return
        expected = steps[0].expected
        unsent = self._still_unsent(steps)
        if len(steps) == len(unsent) == 1 and steps[0].expected == expected:
            self._refuse(steps[0], reason)
        else:
            self._send(unsent[: len(unsent) // 2])
            self._send(unsent[len(unsent) // 2 :])

    def _still_unsent(self, steps: list[Step]) -> list[Step]:
        """After a refusal, leave out the documents that were stored before it, and reject those that were overtaken."""
        unsent = []
        for step, stored in zip(steps, self._target.stored([step.id for step in steps]), strict=True):
            if step.expected in (None, "" if stored is None else stored.change_vector):
                unsent.append(step)
            elif stored is None and self._reader.options.replace:
                step.expected = ""
                unsent.append(step)
            elif stored is None:  # A merged body has the fields of that document.
                self._refuse(step, _VANISHED)
            elif not stored.json or stored.id != step.id or not is_same_document(stored.json, step.body):
                self._refuse(step, _OVERTAKEN)
            elif is_archived(step.body) and not is_archived(stored.json):
                step.expected = stored.change_vector
                unsent.append(step)
        return unsent

    def _refuse(self, step: Step, reason: str) -> None:
        if len(self._state.refused) >= limits.IMPORT_REFUSED_MAX:
            raise BrokenFile(f"the server rejected more than IMPORT_REFUSED_MAX rows, the last one because: {reason}")
        self._state.refused[step.index] = reason

    def _send_extensions(self, steps: list[Step]) -> None:
        """Store rows of extensions, and give the rejected ones their reasons."""
        for step in steps:
            # The extensions of a rejected document must not reach a stored document of the same id.
            if self._refused_ids and lower(owner_of(step.source)) in self._refused_ids:
                step.reason = "its document was rejected"
        refused = self._extensions.send(
            [(step.index, step.extension, step.source) for step in steps if not step.reason]
        )
        for step in steps:
            step.reason = refused.get(step.index, step.reason)
