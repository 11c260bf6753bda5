"""Imports a dump: reads its sections in order, and hands each element to the importer for its kind.

`reader.py` splits the file into *sections*, such as `Docs`, and their *elements*, which are JSON objects. The
`import_*` modules turn elements into writes, and `writes.py` commits those in batches. An element that is refused is
left out and reported in the result. Any other error ends the import.

Unless the caller is a client of RavenDB, `clashes.py` first compares the dump with what the database has. If the dump
may not replace what differs, `guard.py` then protects what other clients write. The comparison also finds out whether
the import *resumes* an earlier one, which is so if all of the database's documents came from this dump. Such a database
has no history of its own. In the same pass, `histories.py` learns what the dump says of migrations.
"""

from __future__ import annotations

import io
import re
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, closing
from functools import partial
from typing import IO

from pynori import limits
from pynori.documents.export.lookups import count_documents
from pynori.documents.revisions import RevisionRules
from pynori.dumps import legacy
from pynori.dumps.catalog import CatalogTarget
from pynori.dumps.clashes import ClashSearch
from pynori.dumps.guard import Guard
from pynori.dumps.histories import DumpHistory
from pynori.dumps.import_catalog import CatalogImport
from pynori.dumps.import_contents import ContentImport
from pynori.dumps.import_documents import DocumentImport
from pynori.dumps.import_extensions import ExtensionImport
from pynori.dumps.import_versions import VersionImport
from pynori.dumps.reader import SECTIONS, DumpReader, open_dump
from pynori.dumps.result import Progress, kind_of
from pynori.dumps.writes import REFUSALS, Writes
from pynori.errors import DiskFull, InvalidArgument, LimitExceeded, OperationCanceled, with_our_errors
from pynori.importer.source import PulledStream
from pynori.parts.catalog import catalog_of
from pynori.parts.revisions import revision_rules
from pynori.security.sealed_temporary import temporary_file

_NAMES = [
    re.compile(rb'"(?:%b)"\s*:\s*"((?:[^"\\]|\\.){1,200})' % fields)
    for fields in (rb"@id", rb"DocId|Id|Key|SubscriptionName|[Nn]ame|Hash")
]


def run_import(file: IO[bytes], target: CatalogTarget, writes: Writes, report: Callable[[], None]) -> None:
    """Import a dump, and close `writes`. This blocks. If it raises a PynoriError, what was read before stays stored.

    The caller must pause the sweeper of unused attachment contents. `report` is called now and then, and may raise to
    end the import.
    """
    progress = Progress(writes.result, writes.options.items_per_s_max, report)
    options = writes.options
    with closing(writes), ExitStack() as stack:
        if options.is_guarded:
            file = _compare(file, target, writes, progress, stack)
        with open_dump(file, options.key, progress) as reader:
            _Import(reader, writes, target).run()
    writes.result.end()


def _compare(file: IO[bytes], target: CatalogTarget, writes: Writes, progress: Progress, stack: ExitStack) -> IO[bytes]:
    """Compare the dump with the database where that is needed, and prepare `writes`. Return the dump from its start."""
    database, options = writes.database, writes.options
    document_count = writes.on_loop(partial(count_documents, database))
    has_documents = bool(database.last_etag or document_count)
    record = dict(writes.on_loop(target.stored_record))
    if has_documents:
        writes.revision_rules = revision_rules(record)
    has_classes = any(entry.classes.bases for entry in catalog_of(record).collections.values())
    may_resume = writes.has_history and document_count > 0
    if options.replaces and not (options.collections or document_count or has_classes):
        return file
    is_encrypted = database.options.key is not None
    kept = stack.enter_context(temporary_file(limits.DUMP_PIECE_SIZE_BYTES, database.directory, encrypted=is_encrypted))
    history = DumpHistory(writes, target)

    def read_again() -> AbstractContextManager[DumpReader]:
        kept.seek(0)
        return open_dump(io.BufferedReader(PulledStream(kept.read)), options.key, progress)

    try:
        with open_dump(_keeping(file, kept), options.key, progress) as reader:
            reader.on_element = history.note
            search = ClashSearch(reader, writes, target, has_documents)
            search.run()
    except LimitExceeded:
        if options.collections or not options.replaces:
            raise
        writes.may_meet_other_keys = True
        kept.seek(0)
        return io.BufferedReader(PulledStream(lambda size: kept.read(size) or file.read(size)))
    if document_count:
        history.check(reader.is_own, read_again)
    if may_resume and search.imported_count == document_count and not search.has_met_deleted:
        writes.revision_rules = RevisionRules()
        writes.is_resumed = True
    if not options.replaces:
        writes.guard = Guard(database, search.has_met_stored)
    kept.seek(0)
    return kept


def _keeping(file: IO[bytes], kept: IO[bytes]) -> IO[bytes]:
    """Return a stream that reads `file`, and writes the same bytes to `kept` for a second pass."""

    def read(size: int) -> bytes:
        piece = file.read(size)
        try:
            kept.write(piece)
        except OSError as error:
            raise DiskFull(f"the dump cannot be kept for its comparison: {error.strerror}") from error
        if kept.tell() > limits.IMPORT_SPOOL_SIZE_BYTES_MAX:
            raise LimitExceeded(
                f"a dump of more than IMPORT_SPOOL_SIZE_BYTES_MAX ({limits.IMPORT_SPOOL_SIZE_BYTES_MAX}) cannot be "
                "compared with the database first. Import all of it with --replace."
            )
        return piece

    return io.BufferedReader(PulledStream(read))


class _Import:
    def __init__(self, reader: DumpReader, writes: Writes, target: CatalogTarget) -> None:
        self._reader = reader
        self._writes = writes
        self._contents = ContentImport(writes)
        self._documents = DocumentImport(writes, self._contents)
        self._versions = versions = VersionImport(writes, self._contents)
        self._extensions = extensions = ExtensionImport(writes)
        self._catalog = catalog = CatalogImport(writes, target)
        self._adders: dict[str, Callable[[bytes], None]] = {
            **dict.fromkeys(("Docs", "Results"), self._add_document),
            **dict.fromkeys(("Tombstones", "DocsDeletions"), versions.add_tombstone),
            **dict.fromkeys(("CompareExchange", "CmpXchg"), partial(catalog.add_value, "CompareExchange")),
            "CompareExchangeTombstones": partial(catalog.add_value, "CompareExchangeTombstones"),
            "RevisionDocuments": versions.add_revision,
            "Conflicts": versions.add_conflict,
            "Attachments": self._add_old_attachment,
            "AttachmentsDeletions": partial(versions.add_tombstone, id_prefix=legacy.FILES_PREFIX),
            "CounterGroups": extensions.add_counters,
            "Counters": extensions.add_share,
            "TimeSeriesDeletedRanges": extensions.add_deleted_range,
            "TimeSeries": lambda text: extensions.add_segment(text, b"".join(reader.raw)),
            "Subscriptions": catalog.add_subscription,
            "DatabaseRecord": catalog.add_record,
            "Indexes": lambda text: catalog.add_index(text, reader.is_legacy),
            "Identities": lambda text: catalog.add_identity(text, reader.is_legacy),
        }

    @with_our_errors
    def run(self) -> None:
        types = self._writes.options.types
        try:
            for section in self._reader.sections():
                type_name = SECTIONS.get(section)
                if type_name is None or type_name in types:
                    # A tombstone may free a unique value, and the revisions come before the tombstones.
                    if "Tombstones" not in types or type_name not in ("RevisionDocuments", "Tombstones"):
                        self._store_postponed()
                    self._store(section, kind_of(type_name or "DatabaseRecord"))
                elif type_name == "DatabaseRecord":
                    for text in self._reader.elements():
                        self._catalog.note_migrations(text)
                else:
                    self._pass_over(keeps_contents=type_name == "Documents" and "RevisionDocuments" in types)
        finally:
            # Even after an error: a conflict with only one version stored would look like an ordinary document.
            self._versions.flush_conflicts()
            self._store_postponed()
        self._catalog.finish()

    def _store_postponed(self) -> None:
        self._writes.store_postponed()
        self._versions.flush_revisions()
        self._writes.settle()

    def _pass_over(self, keeps_contents: bool) -> None:
        """Skip a section that the options exclude.

        With `keeps_contents`, still store its attachment contents, because revisions may refer to them.
        """
        for _ in self._reader.elements():
            if keeps_contents and self._reader.content is not None:
                self._contents.store("RevisionDocuments", self._reader.content, self._reader.raw)

    def _store(self, section: str, kind: str) -> None:
        """Import all elements of one section, and wait until they are stored. `kind` is its name in the result."""
        reader, documents, result = self._reader, self._documents, self._writes.result
        add = with_our_errors(self._adders.get(section) or partial(self._refuse, kind))
        result.begin(kind)
        for text in reader.elements(documents.short_cut if section == "Docs" and not reader.is_legacy else None):
            try:
                if reader.content is None:
                    add(text)
                else:
                    self._contents.store(kind, reader.content, reader.raw)
            except OperationCanceled:
                raise
            except REFUSALS as error:
                result.leave_out(kind, f"{_name_of(text)} in {section}", error)
            if documents.is_full:
                documents.flush()
            self._writes.limit_postponed()
        documents.flush()
        self._versions.flush_revisions()
        self._extensions.flush_shares()
        self._catalog.flush()
        self._writes.settle()  # the next section reads what this one has written
        result.counts[kind].processed = True

    def _refuse(self, kind: str, text: bytes) -> None:
        self._writes.result.count(kind, 1, len(text))
        raise InvalidArgument("Pynori does not have this feature")

    def _add_document(self, text: bytes) -> None:
        json, is_revision = legacy.document_of(text) if self._reader.is_legacy else (text, False)
        if json is not None and not is_revision:
            self._documents.add(json)
        elif json is not None and "RevisionDocuments" in self._writes.options.types:
            self._writes.result.begin("RevisionDocuments")
            self._versions.add_revision(json)

    def _add_old_attachment(self, text: bytes) -> None:
        """Import an attachment of RavenDB 3.5, which had no document, together with a new document that holds it."""
        upload, document = legacy.attachment_of(text)
        self._contents.store("Documents", upload.content, [upload.inline])
        self._documents.add(document)


def _name_of(element: bytes) -> str:
    """Return the id or name of an element for a message. It is found by a pattern, since decoding may have failed."""
    found = next(filter(None, (pattern.search(element) for pattern in _NAMES)), None)
    return "an element" if found is None else f"'{found[1].decode(errors='replace')}'"
