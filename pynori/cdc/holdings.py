"""Gives a CDC sink read access to the documents that the database already holds.

The sink reads through this class so that it also works on a sharded database, for which
`server/tasks/etl/cdc_shards.py` has a subclass.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from typing import NamedTuple

from pynori_core.documents import DocumentSnapshot, StoredDocument

from pynori import limits
from pynori.documents.attachments import find_attachment
from pynori.documents.contents import read_content
from pynori.documents.database import Database
from pynori.documents.other_shards import ForeignDocument
from pynori.documents.script_extensions import answer
from pynori.errors import with_our_errors
from pynori.sql.postgresql import Interrupt

Content = tuple[bytes, str]  # the bytes of an attachment, and its content type
Mark = tuple[str, int]  # a point in the database's history: the id of an instance, and its last etag then
Page = list[tuple[str, bytes]]  # ids and JSON


class ConflictVersion(NamedTuple):
    """A version of a document in conflict that is not a deletion."""

    last_modified: str
    json: bytes


class Holdings:
    """The documents of one instance. Its methods block, and raise PynoriError."""

    def __init__(self, database: Database) -> None:
        self.database = database
        self.interrupt = Interrupt()  # Set to stop the run that uses this object.

    def get(self, id: str) -> StoredDocument | ForeignDocument | None:
        """Return a document. Raises DocumentConflict."""
        return self.database.get(id)

    def conflicts(self, id: str) -> list[ConflictVersion]:
        versions = self.database.conflicts(id)
        return [
            ConflictVersion(version.last_modified, version.json) for version in versions if version.json is not None
        ]

    def conflict_count(self) -> int:
        return self.database.conflict_count

    def conflicted(self, after: str) -> list[str]:
        """Return the next ids in conflict, in the order of the lower-cased ids."""
        return self.database.conflicted(after, limits.CONFLICTS_STEP)

    @with_our_errors
    def attachment(self, id: str, name: str) -> Content | None:
        with closing(self.database.snapshot()) as snapshot:
            attachment = find_attachment(snapshot, id, name)
            return None if attachment is None else (read_content(snapshot, attachment.content), attachment.content_type)

    def answer(self, snapshot: DocumentSnapshot, question: str) -> bytes:
        """Return the result of a script's question about the extensions of a document."""
        return answer(snapshot, question)

    @with_our_errors
    def count(self, prefix: str, count_max: int) -> int:
        """Count the documents whose ids have a prefix, up to a bound."""
        with closing(self.database.snapshot()) as snapshot:
            return sum(1 for _ in snapshot.by_prefix(prefix, count=count_max))

    def mark(self) -> Mark:
        """Return a mark for the present, by which documents that are written later can be told from earlier ones."""
        return self.database.id, self.database.last_etag

    def knows(self, mark: Mark) -> bool:
        """Return whether a mark can be used here. Its etag is meaningful only on the instance that made it."""
        return mark[0] == self.database.id

    def pages(self, prefix: str, until: Mark | None) -> Iterator[Page]:
        """Yield the documents whose ids have a prefix, without those that were written after a mark."""
        after: str | None = ""
        while after is not None:
            page, after = self.page(prefix, after, None if until is None else until[1])
            yield page

    @with_our_errors
    def page(self, prefix: str, after: str, etag_max: int | None) -> tuple[Page, str | None]:
        """Return one page of this instance, and the id after which the next begins, or None after the last page."""
        page, size_bytes = [], 0
        with closing(self.database.snapshot()) as snapshot:
            for count, document in enumerate(snapshot.by_prefix(prefix, start_after=after), 1):
                if etag_max is None or document.etag <= etag_max:
                    page.append((document.id, document.json))
                    size_bytes += document.size_bytes
                if count >= limits.CDC_BATCH_ROWS_MAX or size_bytes >= limits.CDC_BATCH_SIZE_BYTES:
                    return page, document.id
        return page, None

    async def settle(self) -> None:
        """Return when no failover can lose a part of the last commit. It runs on the event loop."""
