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


AnyLine = ContentLine | AttachmentLine | CounterLine | SeriesLine | RevisionLine
