"""`Row`, a document in the response to a query, which is decoded only as far as it is used.

A loop over many matches keeps them as `SpooledRow`s, which can be sorted and paged without their documents.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

import msgspec

from pynori.api.document import Document
from pynori.api.documents import Documents
from pynori.api.models import DICTS
from pynori.api.records import ReceivedDocument
from pynori.api.spool import Part, Spool
from pynori.errors import DocumentDoesNotFit

_UNREAD: Any = object()


class Row[T](msgspec.Struct, eq=False):
    """One version of a candidate document."""

    _documents: Documents[T]
    text: msgspec.Raw
    _stored: ReceivedDocument | None = None
    _record: Any = _UNREAD
    # These are set when the record is read.
    id: str = ""
    fits: bool = False  # It has been read as an object.
    is_present: bool = False  # It fits, and is in the collection.

    @property
    def stored(self) -> ReceivedDocument:
        if self._stored is None:
            self._stored = ReceivedDocument.of(self.text)
        return self._stored

    @property
    def size_bytes(self) -> int:
        return len(self.text)

    def whole(self) -> Row[T]:
        """Return this row with its document in memory."""
        return self

    @property
    def record(self) -> Any:
        """The document's object or, if it does not fit the class, a dict of the fields that it has."""
        return self._read() if self._record is _UNREAD else self._record

    def _read(self) -> Any:
        documents = self._documents
        if documents.model is DICTS:  # A dict has its metadata, so its JSON is decoded only once.
            self._record = document = Document.from_json(self.text)
            self.id = document.id
            self.fits = True
            self.is_present = document.collection == documents.name
            return document
        self._stored = stored = self._stored or ReceivedDocument.of(self.text)
        self.id = stored.id
        try:
            self._record = documents.model.read(stored)
        except DocumentDoesNotFit:
            self._record = documents.model.salvage(stored)
        else:
            self.fits = True
            self.is_present = stored.collection == documents.name
        return self._record

    def require_object(self) -> T:
        """Return the document's object. Raises DocumentDoesNotFit."""
        record: T = self.record
        return record if self.fits else self._documents.model.read(self.stored)

    def is_valid(self) -> bool:
        """Whether it fits the class. Unlike `fits`, this reads the object if nothing has yet."""
        return self.record is not None and self.fits


class SpooledRow[T](Row[T], eq=False, kw_only=True):
    """A candidate that has been tested, and whose `text` is empty. Each use of its document reads that again."""

    spool: Spool
    part: Part | None  # None if it does not match, and its document is gone
    keys: Sequence[object]  # the sort keys of its selection
    ranks: tuple[tuple[Any, ...], ...]  # what each of them makes of it

    @property
    def size_bytes(self) -> int:
        return 0 if self.part is None else self.part[2]

    def whole(self) -> Row[T]:
        assert self.part is not None
        return Row(self._documents, msgspec.Raw(self.spool.read_part(self.part)))

    @property
    def stored(self) -> ReceivedDocument:
        return self.whole().stored

    def _read(self) -> Any:
        return self.whole().record


def set_ids(rows: Iterable[Row[Any]]) -> None:
    """Read the rows that do not know their `id` yet."""
    for row in rows:
        if not row.id:
            row._read()


def read_records(rows: Iterable[Row[Any]]) -> list[Any]:
    """Return the `record` of each row."""
    return [row._read() if row._record is _UNREAD else row._record for row in rows]
