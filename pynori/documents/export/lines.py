"""The types of the JSON lines in which an export holds attachments, counters, time series, revisions and conflicts.

A line has plain values instead of the stored row, so that an import can write it as a client would. Each line begins
with `{"@extension":`. It has no `@metadata`, which distinguishes it from an exported document.
"""

from __future__ import annotations

import msgspec


class Line(msgspec.Struct, tag_field="@extension", rename="pascal"):
    """The base of all lines."""


class ContentLine(Line, tag="Content"):
    """One chunk of an attachment's content. Its chunks come in order, right before the first line that uses it."""

    data: bytes
    last: bool


class AttachmentLine(Line, tag="Attachment"):
    id: str
    name: str
    content_type: str
    hash: bytes
    size: int


class CounterLine(Line, tag="Counter"):
    id: str
    name: str
    value: int


class SeriesLine(Line, tag="TimeSeries"):
    """Some entries of a series, each as time, values and tag."""

    id: str
    name: str
    entries: list[tuple[str, tuple[float | str, ...], str | None]]


class RevisionLine(Line, tag="Revision"):
    """A revision. `document` is its JSON with metadata, as a read of the revision returns it."""

    document: msgspec.Raw


class ExpiryLine(Line, tag="TimeSeriesExpiry"):
    """Records that retention has deleted the entries of a series up to the timestamp `last`."""

    id: str
    name: str
    last: str


class ConflictLine(Line, tag="Conflict"):
    """One version of a document in conflict. For a deletion, `document` is null.

    Attachments, counters and time series can be added only to a document without a conflict. So one version is exported
    before them, and the other versions (its *rivals*) after them.
    """

    id: str
    collection: str
    change_vector: str
    last_modified: str
    is_rival: bool
    document: msgspec.Raw
    is_archived: bool = False


class ArchivedLine(Line, tag="Archived"):
    """Marks a document as archived. An import sends it after the document, since a put cannot set that flag."""

    id: str


RowLine = AttachmentLine | CounterLine | SeriesLine | ExpiryLine | RevisionLine | ConflictLine | ArchivedLine
AnyLine = ContentLine | RowLine
