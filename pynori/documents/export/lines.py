"""The shapes of the lines. They hold values, not rows: an import writes them as any client would.

Each line begins with `{"@extension":` and has no `@metadata`, which every exported document has.
"""

from __future__ import annotations

import msgspec


class Line(msgspec.Struct, tag_field="@extension", rename="pascal"):
    """The base of all lines."""


class ContentLine(Line, tag="Content"):
    """Some bytes of a content. Its lines stand in order, right before the first line that names it."""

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
    """document: as a read of the revision gives it."""

    document: msgspec.Raw


class ExpiryLine(Line, tag="TimeSeriesExpiry"):
    """last: the latest time whose entry retention has deleted."""

    id: str
    name: str
    last: str


class ConflictLine(Line, tag="Conflict"):
    """A version in conflict; the document of a deletion is null.

    One version stands before what the document carries, which needs a document without a conflict. Its rivals follow.
    """

    id: str
    collection: str
    change_vector: str
    last_modified: str
    is_rival: bool
    document: msgspec.Raw
    is_archived: bool = False


class ArchivedLine(Line, tag="Archived"):
    """An import sends it after a document that was exported as archived, since no put can set that flag."""

    id: str


RowLine = AttachmentLine | CounterLine | SeriesLine | ExpiryLine | RevisionLine | ConflictLine | ArchivedLine
AnyLine = ContentLine | RowLine
