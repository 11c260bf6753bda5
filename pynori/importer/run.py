"""Runs an import: it stores the rows of a reader in a target database, one segment of rows at a time.

For each segment, it makes the documents, gives ids to those without one, sends them, and saves the state. A row is
*confirmed* once its segment is in the saved state. Temporary SQLite tables remember the ids, to find rows that replace
or collide with earlier ones.

A resumed run reads the file from the beginning, and does everything except send the confirmed rows again. Its counts
and its rejected rows are therefore always those of the whole file.
"""

from __future__ import annotations

import errno
import sqlite3
from collections.abc import Sequence
from contextlib import closing
from itertools import compress
from typing import Protocol

import msgspec

from pynori import limits
from pynori.importer.documents import DocumentMaker, Rejected
from pynori.importer.extensions import ExtensionRows, extension_kind, owner_of
from pynori.importer.ledger import fingerprint, scratch_database
from pynori.importer.reader import Reader
from pynori.importer.rejected import Rejection, rejection
from pynori.importer.resume import Place, Resume
from pynori.importer.rows import EMPTY, BrokenFile, Row, batches, excerpt
from pynori.importer.target import Refused, Target
from pynori.text.filters import lower


class Counts(msgspec.Struct, rename="pascal"):
    """What became of the rows: `rows` is the sum of the others."""

    rows: int = 0
    stored: int = 0
    replaced: int = 0  # by a later row of the same id; these count as stored until the end
    rejected: int = 0
    empty: int = 0


class Observer(Protocol):
    """Receives the events of an import, to show them to the user. An error that it raises ends the import."""

    def begun(self) -> None:
        """The reader has made its last guess, and storing begins."""

    def note(self, text: str) -> None: ...

    def progress(self, counts: Counts | None) -> None:
        """Report progress. `counts` is None while the reader is still surveying the file."""

    def reject(self, entry: Rejection) -> None: ...


def run_import(reader: Reader, target: Target, place: Place, observer: Observer, counts: Counts) -> None:
    """Import all rows, and keep `counts` up to date. Raises: BrokenFile, OSError, and what the target raises."""
    before = target.facts()
    try:
        with closing(Resume(place, reader.options, target, before)) as resume, closing(scratch_database()) as scratch:
            reader.survey(lambda: observer.progress(None))
            observer.begun()
            for note in filter(None, [*reader.notes(), resume.note]):
                observer.note(note)
            with closing(ExtensionRows(target, place.cover.is_encrypted)) as extensions:
                _Run(reader, target, resume, observer, counts, scratch, extensions).store_all(before.document_count)
            resume.finish(keep_ledger=counts.rejected > 0)
    except sqlite3.OperationalError as error:
        raise OSError(errno.EIO, f"{error}; TMPDIR names its folder", "a temporary file") from error


class _Document(msgspec.Struct, gc=False):
    index: int  # of its row among all rows
    id: str
    body: bytes


class _Run:
    def __init__(
        self, reader: Reader, target: Target, resume: Resume, observer: Observer, counts: Counts,
        scratch: sqlite3.Connection, extensions: ExtensionRows,
    ) -> None:  # fmt: skip
        self._reader = reader
        self._target = target
        self._resume = resume
        self._state = resume.state
        self._confirmed_count = resume.state.rows  # rows that an earlier run has finished
        self._observer = observer
        self._counts = counts
        self._maker = DocumentMaker(reader.options)
        self._has_own_ids = False
        self._scratch = scratch
        self._extensions = extensions
        self._extension_count = 0  # of the stored rows
        self._refused_ids: set[str] = set()  # in lower case, of the documents whose last row the target has refused
        scratch.execute("create table ids (id)")
        scratch.execute("create table keys (id primary key) without rowid")

    def store_all(self, documents_before: int) -> None:
        ledger, note = self._resume.ledger, self._observer.note
        known_count = ledger.unclaimed_count
        self._resume.save()
        rows = self._reader.rows(last=True)
        for segment in batches(
            rows, lambda row: len(row.text), limits.IMPORT_SEGMENT_ROWS, limits.IMPORT_SEGMENT_SIZE_BYTES
        ):
            self._store_segment(segment)
            self._observer.progress(self._counts)
        for text in self._maker.notes():
            note(text)
        if not self._confirmed_count and (reused_count := known_count - ledger.unclaimed_count):
            note(f"{reused_count} rows are known from an earlier run, and have kept their ids. See --start-over.")
        if ledger.unclaimed_count:
            note(
                f"{ledger.unclaimed_count} rows of an earlier run are changed or gone in this file. "
                f"Their documents remain, such as {excerpt(ledger.unclaimed_example())}."
            )
        if self._has_own_ids:
            self._count_replaced()
            growth = self._target.facts().document_count - documents_before
            if documents_before and not self._confirmed_count and growth < self._counts.stored - self._extension_count:
                note(f"Some rows replaced existing documents. The database has grown by {growth} documents.")

    def _store_segment(self, rows: Sequence[Row]) -> None:
        """Store one segment of rows, report its rejected ones, update the counts and save the state."""
        counts, state = self._counts, self._state
        first_index = counts.rows
        with_id: list[_Document] = []
        without_id: list[_Document] = []
        reasons: dict[int, str] = {}
        extensions: list[tuple[int, bytes, bytes]] = []
        make = self._maker.make
        for index, row in enumerate(rows, first_index):
            if kind := extension_kind(row.text):
                extensions.append((index, kind, row.text))
                continue
            try:
                id, body = make(row)
            except Rejected as error:
                reasons[index] = str(error)
            else:
                if id:
                    with_id.append(_Document(index, id, body))
                elif index >= state.rows_without_ledger:
                    without_id.append(_Document(index, id, body))
        is_keyed = bool(with_id and rows[with_id[0].index - first_index].key)
        if is_keyed:
            reasons |= self._collisions(with_id)
            with_id = [document for document in with_id if document.index not in reasons]
        # Rows with an id go first, so that new ids avoid theirs.
        self._send(with_id)
        self._note_refusals(with_id)
        self._give_ids(without_id, [fingerprint(rows[stored.index - first_index]) for stored in without_id])
        self._send(without_id)
        reasons |= self._send_extensions(extensions)
        reasons |= {
            index: reason for index, reason in state.refused.items() if first_index <= index < first_index + len(rows)
        }
        if with_id:
            self._has_own_ids = True
        if with_id and not is_keyed:
            self._remember([stored.id for stored in with_id if stored.index not in reasons])
        for index, reason in sorted(reasons.items()):
            if reason == EMPTY:
                counts.empty += 1
            else:
                counts.rejected += 1
                row = rows[index - first_index]
                self._observer.reject(rejection(row, reason, self._reader.layout_of(row)))
        counts.rows += len(rows)
        counts.stored += len(rows) - len(reasons)
        if counts.rows > state.rows:
            state.rows, state.stored, state.rejected, state.ranges = counts.rows, counts.stored, counts.rejected, []
            self._resume.save()

    def _give_ids(self, documents: list[_Document], marks: list[bytes]) -> None:
        """Give each document the id that an earlier run recorded for its fingerprint in `marks`, or else a new one."""
        ledger = self._resume.ledger
        if ledger.unclaimed_count or self._confirmed_count:
            for document, mark in zip(documents, marks, strict=True):
                document.id = ledger.claim(mark)
            is_new = [not unsent.id and unsent.index >= self._confirmed_count for unsent in documents]
            documents, marks = list(compress(documents, is_new)), list(compress(marks, is_new))
        if documents:
            ids = self._resume.reserved_ids(self._maker.prefix, len(documents))
            ids += self._target.new_ids(self._maker.prefix, len(documents) - len(ids))
            ledger.append(marks, ids)
            for document, id in zip(documents, ids, strict=True):
                document.id = id

    def _send(self, documents: list[_Document]) -> None:
        """Store the unconfirmed documents. If the target refuses them, bisect to find the faulty ones."""
        documents = [document for document in documents if document.index >= self._confirmed_count]
        if not documents:
            return
        try:
            self._target.store([(document.id, document.body) for document in documents])
        except Refused as error:
            reason = str(error)
        else:
            self._state.last_id = documents[-1].id
            return
        if len(documents) > 1:
            self._send(documents[: len(documents) // 2])
            self._send(documents[len(documents) // 2 :])
        elif len(self._state.refused) < limits.IMPORT_REFUSED_MAX:
            self._state.refused[documents[0].index] = reason
        else:
            raise BrokenFile(f"the server rejected more than IMPORT_REFUSED_MAX rows, the last one because: {reason}")

    def _note_refusals(self, documents: list[_Document]) -> None:
        """Update `_refused_ids`, also for rows that an earlier run has sent."""
        for document in documents:
            if document.index in self._state.refused:
                self._refused_ids.add(lower(document.id))
            elif self._refused_ids:
                self._refused_ids.discard(lower(document.id))

    def _send_extensions(self, rows: list[tuple[int, bytes, bytes]]) -> dict[int, str]:
        """Store rows of extensions, given as (index, kind, text). Return the reasons for rejections by index."""
        options = self._reader.options
        if options.new_ids or options.id_field is not None:
            return {index: "it refers to a document by id, but this import assigns new ids" for index, *_ in rows}
        # The extensions of a rejected document must not reach a stored document of the same id.
        refused = {
            index: "its document was rejected"
            for index, _, text in rows
            if self._refused_ids and lower(owner_of(text)) in self._refused_ids
        }
        refused |= self._extensions.send([row for row in rows if row[0] not in refused])
        self._extension_count += len(rows) - len(refused)
        return refused

    def _collisions(self, documents: list[_Document]) -> dict[int, str]:
        """Return the reasons for rejecting the rows whose primary keys give the id of an earlier row."""
        keys = self._scratch_keys([document.id for document in documents])
        listed = [msgspec.json.encode(keys).decode()]
        taken = {key for (key,) in self._scratch.execute("select value from json_each(?) where value in keys", listed)}
        self._scratch.execute("insert or ignore into keys select value from json_each(?)", listed)
        reasons = {}
        for document, key in zip(documents, keys, strict=True):
            if key in taken:
                reasons[document.index] = (
                    f"an earlier row has the id {excerpt(document.id)} too, and ids are case-insensitive. "
                    "Use --id-field or --new-ids."
                )
            taken.add(key)
        return reasons

    def _scratch_keys(self, ids: list[str]) -> list[str]:
        cover, ids = self._resume.cover, [lower(id) for id in ids]
        return [cover.hide(id.encode()).decode() for id in ids] if cover.is_encrypted else ids

    def _remember(self, ids: list[str]) -> None:
        keys = msgspec.json.encode(self._scratch_keys(ids)).decode()
        self._scratch.execute("insert into ids select value from json_each(?)", [keys])

    def _count_replaced(self) -> None:
        """Find the ids that several rows had, and count all but one row of each as replaced instead of stored."""
        for ids in self._resume.ledger.ids():  # a late row may bring the id that an early one has got
            self._remember(ids)
        query = "select sum(n - 1), min(id) from (select id, count(*) as n from ids group by id having n > 1)"
        count, example = self._scratch.execute(query).fetchone()
        if count:
            example = self._resume.cover.show(example.encode()).decode()
            self._counts.replaced = count
            self._counts.stored -= count
            self._observer.note(
                f"{count} rows have replaced earlier rows of the same id, such as {excerpt(example)}. "
                "Ids are case-insensitive."
            )
