"""Imports the rows of an export that are not documents: attachments, counters, time series, revisions and conflicts.

The target parses these rows itself. A `Content` row has bytes of an attachment, and must reach the target in the same
call as the later row that refers to it. Rows therefore wait in a temporary file, and trailing `Content` rows stay there
for the next segment. A resumed import sends these rows again, which changes nothing.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

import msgspec

from pynori import limits
from pynori.documents.export.lines import ConflictLine
from pynori.importer.target import Target
from pynori.security.sealed_temporary import temporary_file

_OPENING = re.compile(
    rb'\s*\{\s*"@extension"\s*:\s*"(Content|Attachment|Counter|TimeSeries|TimeSeriesExpiry|Revision|Conflict)"'
)


def extension_kind(text: bytes) -> bytes:
    """Return the kind of extension in a row of an export, or b"" if the row is a document."""
    opening = _OPENING.match(text)
    if opening is None:
        return b""
    try:
        return b"" if "@metadata" in msgspec.json.decode(text, type=dict[str, msgspec.Raw]) else opening[1]
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return b""  # it is rejected like any broken row


class _Owner(msgspec.Struct):
    id: str = msgspec.field(name="@id", default="")


class _Version(msgspec.Struct):
    metadata: _Owner = msgspec.field(name="@metadata", default_factory=_Owner)


class _OwnedRow(msgspec.Struct, rename="pascal"):
    id: str = ""
    document: _Version | None = None


def owner_of(text: bytes) -> str:
    """Return the id of the document to which such a row belongs, or "" for a content or a broken row."""
    try:
        row = msgspec.json.decode(text, type=_OwnedRow)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return ""
    return row.id or (row.document.metadata.id if row.document else "")


def conflict_version(text: bytes) -> tuple[str, bytes] | None:
    """Return the id and the JSON of the version in a `Conflict` row, or None for a broken row."""
    try:
        row = msgspec.json.decode(text, type=ConflictLine)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return None
    return row.id, bytes(row.document)


def as_line(text: bytes) -> bytes:
    """Return a row as one line, with its end."""
    return text.replace(b"\n", b" ") + b"\n"


class ExtensionRows:
    """Sends such rows to the target."""

    def __init__(self, target: Target, encrypted: bool) -> None:
        self._target = target
        self._file = temporary_file(limits.IMPORT_SEGMENT_SIZE_BYTES, encrypted=encrypted)
        self._indexes: list[int] = []  # of the rows in the file

    def close(self) -> None:
        self._file.close()

    def send(self, rows: Sequence[tuple[int, bytes, bytes]]) -> dict[int, str]:
        """Send a segment's rows, each given as (index, kind, text). Return the reasons for refused ones by index."""
        last = max((index for index, kind, _ in rows if kind != b"Content"), default=-1)
        refused: dict[int, str] = {}
        for index, _, text in rows:
            self._file.write(as_line(text))
            self._indexes.append(index)
            if index == last:
                self._file.seek(0)
                found = self._target.store_extensions(iter(lambda: self._file.read(limits.CHUNK_SIZE_BYTES), b""))
                refused = {self._indexes[position]: reason for position, reason in found.items()}
                self._file.seek(0)
                self._file.truncate()
                self._indexes.clear()
        return {index: refused[index] for index, _, _ in rows if index in refused}
