"""Verifies what holds across the rows of extensions: D11 of TABLES.md, and the invariants of attachments."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

from pynori_core.documents import DocumentSnapshot, DocumentStore, key_of

from pynori.documents import attachment_check
from pynori.documents.attachments import Attachment, listed_attachments
from pynori.documents.counters import counters_of
from pynori.documents.kinds import Flag, Kind, owners_of
from pynori.documents.series.reads import Series, metadata_of
from pynori.documents.series.rows import RowName

_LISTS = Flag.HAS_ATTACHMENTS | Flag.HAS_COUNTERS | Flag.HAS_SERIES


def check_extensions(store: DocumentStore) -> Iterator[str]:
    """A sentence for each broken invariant, of a database whose tables are sound."""
    with closing(DocumentSnapshot(store)) as snapshot:
        yield from attachment_check.check(snapshot)
        ids = {id for kind in (Kind.ATTACHMENT, Kind.COUNTER, Kind.SEGMENT) for id in owners_of(snapshot, kind)}
        ids.update(head.id for head in iter(snapshot.items_since(0).next_head, None) if head.item_flags & _LISTS.value)
        for id in sorted(ids):
            yield from (f"D11: {name} of {id!r} does not list its rows" for name in _wrong_lists(snapshot, id))


def _wrong_lists(snapshot: DocumentSnapshot, id: str) -> Iterator[str]:
    json = snapshot.json(id, True)
    if not isinstance(json, bytes):
        return  # it is in conflict, or still on its way here
    metadata = metadata_of(snapshot, id)
    rows = snapshot.extensions(Kind.ATTACHMENT, id)
    if listed_attachments(json, "") != [Attachment.of(row.body, "") for row in rows]:
        yield "@attachments"
    if metadata.get("@counters", []) != [each.name for each in counters_of(snapshot, id)]:
        yield "@counters"
    stored = {RowName.of(row.name).series for row in snapshot.extensions(Kind.SEGMENT, id, bodies=False)}
    filled = {name.encode() for name in stored if Series(snapshot, id, name).first() is not None}
    if set(map(key_of, metadata.get("@timeseries", ()))) != filled:
        yield "@timeseries"
