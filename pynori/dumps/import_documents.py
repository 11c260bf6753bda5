"""Imports the documents of a dump, with their attachments.

Each document keeps its time of modification, and gets a new change vector. Only where the database has a history of
its own (`Writes.joins_history`), a changed document is an ordinary write.

There are two paths. If the options neither filter nor transform documents, the engine takes runs of plain documents
straight from the dump's text (`short_cut`). Any other document goes through `add`, which decodes its metadata and
applies the filters, and `flush`, which runs the transform script and writes it.

A write with `Flag.INTERIM` creates no revision.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from pynori_core.bulk import add_dumped, object_end

from pynori import limits
from pynori.documents.attachments import put_attachment
from pynori.documents.database import Batch
from pynori.documents.export.lookups import snapshot_with
from pynori.documents.export.numbers import highest_number
from pynori.documents.kinds import Flag
from pynori.documents.numbers import ID_PREFIX
from pynori.documents.uploads import Upload
from pynori.dumps.clashes import has_exact_key, is_equal_document
from pynori.dumps.elements import Metadata, metadata_of
from pynori.dumps.guard import ids_in
from pynori.dumps.import_contents import ContentImport
from pynori.dumps.import_versions import version_digest
from pynori.dumps.reader import ShortCut
from pynori.dumps.selection import Selection
from pynori.dumps.writes import REFUSALS, Write, Writes
from pynori.errors import Conflict, InvalidArgument, OperationCanceled
from pynori.importer.contents import is_same_document
from pynori.text.filters import lower

KIND = "Documents"


class DocumentImport:
    """Imports the documents of one dump. Call `add` for each, and `flush` whenever `is_full` is true and at the end."""

    def __init__(self, writes: Writes, contents: ContentImport) -> None:
        self._writes = writes
        self._contents = contents
        self._options = options = writes.options
        self._selection = Selection(writes.database, options, writes.result.clock)
        self._flags = int(Flag.INTERIM) if options.skip_revision_creation or writes.is_resumed else 0
        # The flags for a document that has revisions in the dump. A new revision could push one of those out.
        self._flags_with_history = int(Flag.INTERIM) if "RevisionDocuments" in options.types else self._flags
        self._waiting: list[tuple[Metadata, bytes]] = []  # The documents that `flush` has yet to transform and write.
        self._waiting_bytes = 0

    @property
    def short_cut(self) -> ShortCut | None:
        """The fast path for `DumpReader.elements`, or None if the options require a look at each document."""
        if (guard := self._writes.guard) is not None and guard.has_met_stored:
            return None
        if self._writes.has_history or self._writes.is_resumed or self._writes.may_meet_other_keys:
            return None
        if self._options.looks_at_documents or self._options.collections:
            return None
        return self._take_plain if guard is None else self._take_new

    def _take_plain(self, text: bytes, start: int) -> int:
        """Add the run of plain documents at `start` to the current batch, and return the offset after it."""
        self._writes.limit_postponed()
        batch = self._writes.batch
        before = len(batch)
        end = self._add_plain(text, start, batch)
        if end > start:
            run = text[start:end]
            self._writes.result.count(KIND, len(batch) - before, len(run))
            self._writes.added(Write(KIND, "documents", partial(self._add_plain, run, 0), partial(self._each_of, run)))
        return end

    def _take_new(self, text: bytes, start: int) -> int:
        """Do what `_take_plain` does, on the condition that none of the documents exists."""
        self._writes.limit_postponed()
        end = self._add_plain(text, start, Batch())  # The checks must come before the puts, so this only finds the end.
        run = text[start:end]
        try:
            ids = ids_in(run)
        except ValueError, RecursionError:
            return start

        def add(batch: Batch) -> None:
            for id in ids:
                batch.check(id, "")
            self._add_plain(run, 0, batch)

        if ids:
            self._writes.result.count(KIND, len(ids), len(run))
            self._writes.add(Write(KIND, "documents", add, partial(self._each_of, run)))
        return end

    def _add_plain(self, text: bytes, start: int, batch: Batch) -> int:
        batch.flags = self._flags
        return add_dumped(batch, text, start, self._flags_with_history)

    def _each_of(self, run: bytes) -> list[Write]:
        """Return one write for each document of a run that was refused as a whole."""
        writes, start = [], 0
        while (end := object_end(run, start)) >= 0:
            with self._writes.item(KIND, "a document"):
                writes.append(self._write(metadata_of(run[start:end]), run[start:end]))
            start = end + 1
        return writes

    def add(self, json: bytes) -> None:
        self._writes.result.count(KIND, 1, len(json))
        metadata = metadata_of(json)
        if not metadata.id or metadata.id.endswith("|"):
            raise InvalidArgument("its '@id' is missing, or ends in '|'")
        if self._takes(metadata, json):
            self._waiting.append((metadata, json))
            self._waiting_bytes += len(json)
        else:
            self._writes.skipped_migrations.add(metadata.id, json)
            self._skip(metadata)

    def _skip(self, metadata: Metadata) -> None:
        """Count a document as skipped, and protect a stored document with the same id.

        The skipped document's counters and time series come later in the dump, and must not be added to the stored one.
        """
        self._writes.result.skip(KIND)
        if metadata.has_flag("HasCounters") or metadata.has_flag("HasTimeSeries"):
            with snapshot_with(self._writes.database, metadata.id) as snapshot:
                if snapshot.head(metadata.id) is not None:
                    self._writes.spared.add(lower(metadata.id))

    def _takes(self, metadata: Metadata, json: bytes) -> bool:
        """Return whether to import a document.

        A HiLo document goes with the collection of its tag, and is skipped if it would lower the stored number.
        """
        if _is_hilo(metadata):
            with snapshot_with(self._writes.database, metadata.id) as snapshot:
                present = snapshot.get(metadata.id)
            if present is not None and highest_number(present.json) > highest_number(json):
                return False
            if self._options.has_collection(metadata.id[len(ID_PREFIX) :]):
                return self._selection.takes(metadata)
        if metadata.has_flag("Artificial") and "Indexes" in self._options.types:
            return False  # Its index will write it again, under another id.
        return self._options.has_collection(metadata.collection_name) and self._selection.takes(metadata)

    @property
    def is_full(self) -> bool:
        return self._waiting_bytes > (limits.DUMP_PIECE_SIZE_BYTES if self._options.script else 0)

    def flush(self) -> None:
        """Transform and write the waiting documents. Raises JavaScriptError if the script fails."""
        waiting, self._waiting, self._waiting_bytes = self._waiting, [], 0
        for metadata, json in self._selection.transformed(waiting):
            if json is None:
                self._skip(metadata)
                if self._options.transforms_versions:
                    self._writes.skipped_by_script.add(lower(metadata.id))
                continue
            with self._writes.item(KIND, f"document '{metadata.id}'"):
                if not self._keep_stored(metadata, json):
                    self._writes.add(self._write(metadata, json))

    def _keep_stored(self, metadata: Metadata, json: bytes) -> bool:
        """Accept a document that an earlier import has stored, and return whether there is one.

        Writing it again would copy it into a revision, which could push out one of the dump's.
        """
        if not (self._writes.is_resumed or self._writes.joins_history(metadata.collection_name)):
            return False
        if not metadata.last_modified or len(metadata.id.encode()) > limits.ID_SIZE_BYTES_MAX:
            return False
        with snapshot_with(self._writes.database, metadata.id) as snapshot:
            stored = snapshot.get(metadata.id)
        if stored is None or not is_equal_document(stored.json, json, metadata, self._options):
            return False
        stored_metadata = metadata_of(stored.json)
        if (
            stored_metadata.ticks != metadata.ticks
            or stored_metadata.has_flag("Archived") != metadata.has_flag("Archived")
            or (stored_metadata.attachments or []) != (metadata.attachments or [])
        ):
            return False
        if self._writes.guard is not None:
            self._writes.guard.note_own(stored.id, stored.last_modified)
        return True

    def _write(self, metadata: Metadata, json: bytes) -> Write:
        """Return the write that stores a document together with its attachments."""
        id, commands = metadata.id, []
        ticks = metadata.ticks if metadata.last_modified else 0
        flags = self._flags_with_history if metadata.has_flag("HasRevisions") else self._flags
        if self._writes.joins_history(metadata.collection_name):
            stored_ticks = self._ticks_of_equal(id, json)
            if stored_ticks != ticks and metadata.has_flag("HasRevisions"):
                self._writes.redated.add(version_digest(metadata, json))
            if stored_ticks is None:
                ticks = 0
                flags = 0
        for listed in self._contents.attachments(KIND, metadata):
            with self._writes.item(KIND, f"attachment '{listed.name}' of '{id}'"):
                commands.append(put_attachment(id, listed.name, listed.content_type or "", Upload(listed.content, b"")))

        is_exact = self._options.is_guarded and has_exact_key(metadata)  # For RavenDB's clients, case does not count.

        def put(batch: Batch) -> None:
            batch.flags = flags | Flag.ARCHIVED if metadata.has_flag("Archived") else flags
            batch.ticks = ticks
            batch.put(id, json, same_spelling=is_exact)
            batch.flags = Flag.INTERIM
            for command in commands:
                command.add(batch)

        def replace(batch: Batch) -> None:
            batch.flags, batch.ticks = 0, ticks
            batch.delete(id, same_spelling=is_exact)
            put(batch)

        # A document whose id has moved to another collection comes before the tombstone that it has left in the old
        # one. So if tombstones are imported and the put is refused, delete the stored document and try again.
        note_refusal = partial(self._note_refusal, metadata)
        write = Write(KIND, f"document '{id}'", put, on_left_out=note_refusal, document_id=id, size_bytes=len(json))
        if "Tombstones" in self._options.types:
            write = write._replace(instead=partial(list, [write._replace(add=replace)]))
        return write if self._writes.guard is None else self._guard(write, metadata, json)

    def _guard(self, write: Write, metadata: Metadata, json: bytes) -> Write:
        """Return a write that only replaces what the guard allows.

        Its first try may expect an outdated version, because earlier writes of the import are still under way. They are
        stored by the time of the second.
        """
        guard = self._writes.guard
        assert guard is not None

        def is_replaceable(stored: bytes) -> bool:
            if _is_hilo(metadata):
                return highest_number(stored) <= highest_number(json)
            return is_equal_document(stored, json, metadata, self._options)

        def try_again() -> list[Write]:
            try:
                return [_expecting(write, guard.expected_version(metadata.id, is_replaceable))]
            except OperationCanceled:
                raise
            except REFUSALS as error:
                self._writes.result.leave_out(KIND, write.what, error)
                self._note_refusal(metadata)
                return []

        expected = ""
        if guard.has_met_stored or _is_hilo(metadata):
            with suppress(Conflict):
                expected = guard.expected_version(metadata.id, is_replaceable)
        return _expecting(write, expected)._replace(instead=try_again)

    def _ticks_of_equal(self, id: str, json: bytes) -> int | None:
        """Return the time of the stored document if it has this content, or else None."""
        if len(id.encode()) > limits.ID_SIZE_BYTES_MAX:
            return None
        with snapshot_with(self._writes.database, id) as snapshot:
            stored = snapshot.get(id)
        if stored is None or not is_same_document(stored.json, json):
            return None
        return metadata_of(stored.json).ticks

    def _note_refusal(self, metadata: Metadata) -> None:
        """Remember the id of a refused document, if later sections of the dump could otherwise write under it.

        Revisions can always do so. Counters and time series can only if a document with that id is stored.
        """
        if not metadata.id or len(metadata.id.encode()) > limits.ID_SIZE_BYTES_MAX:
            return
        with snapshot_with(self._writes.database, metadata.id) as snapshot:
            if metadata.has_flag("HasRevisions") or snapshot.newest(metadata.id) is not None:
                self._writes.refused.add(lower(metadata.id))


def _is_hilo(metadata: Metadata) -> bool:
    return metadata.collection == "@hilo" and metadata.id.lower().startswith(ID_PREFIX.lower())


def _expecting(write: Write, change_vector: str) -> Write:
    """Return a write that is refused, as its alternatives are, unless its document has this change vector."""

    def add(batch: Batch) -> None:
        batch.check(write.document_id, change_vector)
        write.add(batch)

    if (instead := write.instead) is None:
        return write._replace(add=add)
    return write._replace(add=add, instead=lambda: [_expecting(other, change_vector) for other in instead()])
