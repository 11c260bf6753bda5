"""Revisions and versions in conflict on their way out of a database and into one, for JSON lines and for dumps."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from functools import lru_cache

import msgspec
from pynori_core.documents import DocumentSnapshot, StreamItem, format_database_id, parse_vector
from pynori_core.encoding import blittable_bytes

from pynori import limits
from pynori.documents.export.frames import frame_item
from pynori.documents.kinds import Flag, Kind
from pynori.documents.revisions import NAME_SIZE, members_of
from pynori.errors import InvalidArgument

DOCUMENT, TOMBSTONE, VERSION = 1, 2, 3  # the kinds of rows that are no extensions
SERVER_OWNED = ("@id", "@change-vector", "@last-modified", "@flags")
# The words of `@flags` that an imported revision keeps.
_FLAGS = {
    "HasCounters": Flag.HAS_COUNTERS, "HasTimeSeries": Flag.HAS_SERIES, "Conflicted": Flag.CONFLICTED,
    "Resolved": Flag.RESOLVED, "Reverted": Flag.REVERTED, "ForceCreated": Flag.FORCED, "Archived": Flag.ARCHIVED,
}  # fmt: skip
_WORDS_LENGTH_MAX = 1_000  # all words that there are fit
_IMPORTED = b"import"  # begins the database ids in the change vector of an imported version


def with_metadata(json: bytes, changes: Mapping[str, object]) -> bytes:
    """A document with other metadata; None removes a property. Digits stay. Raises: msgspec.DecodeError."""
    members = members_of(json)
    metadata = {**members_of(members.pop("@metadata", b"{}")), **changes}
    kept = {name: value for name, value in metadata.items() if value is not None}
    return msgspec.json.encode({**members, "@metadata": kept})


def is_archived(json: bytes) -> bool:
    """Whether an exported document has the flag and the mark. The mark alone may be a property of an application."""
    if b"Archived" not in json:
        return False
    try:
        metadata = members_of(members_of(json).get("@metadata", b"{}"))
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return False
    return b"Archived" in bytes(metadata.get("@flags", b"")) and bytes(metadata.get("@archived", b"")) == b"true"


def heads_of(snapshot: DocumentSnapshot, kind: int) -> Iterator[StreamItem]:
    """All rows of a kind in etag order, without their bodies."""
    etag = 0
    while heads := snapshot.extensions_since(kind, etag, limits.REVISIONS_STEP, False):
        yield from heads
        etag = heads[-1].etag


def version_json(snapshot: DocumentSnapshot, head: StreamItem) -> bytes | None:
    """Of a version in conflict, without what the server adds; None: it is a deletion."""
    if not head.body_size:
        return None
    added = (*SERVER_OWNED, "@attachments", "@counters", "@timeseries")
    return with_metadata(snapshot.extensions_since(VERSION, head.etag - 1, 1)[0].json, dict.fromkeys(added))


def revision_item(
    json: bytes, id: str, change_vector: str, ticks: int, collection: str, words: str, has_attachments: bool
) -> bytes:
    """For `add_items`. As one of an old version it goes to all instances, and replaces nothing. words: its `@flags`."""
    if has_attachments:  # the parser of documents would drop their list
        body = blittable_bytes(with_metadata(json, dict.fromkeys(SERVER_OWNED)))
    else:
        body = blittable_bytes(json, document=True)
    flags = _revision_flags(words[:_WORDS_LENGTH_MAX], has_attachments)
    return frame_item(Kind.REVISION, id, bytes(NAME_SIZE), body, change_vector, collection, ticks, flags)


@lru_cache
def _revision_flags(words: str, has_attachments: bool) -> int:
    flags = Flag.HAS_REVISIONS | Flag.FROM_OLD | sum(flag for word, flag in _FLAGS.items() if word in words)
    flags |= Flag.DELETE_REVISION if "DeleteRevision" in words else Flag.REVISION
    return flags | Flag.HAS_ATTACHMENTS if has_attachments else flags


def conflict_item(
    snapshot: DocumentSnapshot,
    json: bytes | None,
    id: str,
    change_vector: str,
    ticks: int,
    collection: str,
    archived: bool = False,
) -> bytes:
    """For `add_items`: a version that replaces the present document, and is in conflict with the other imported ones.

    Its database ids are replaced by hashes. So a file cannot claim to have seen what a real instance writes later.
    """
    if len(id.encode()) > limits.ID_SIZE_BYTES_MAX:
        raise InvalidArgument("its id is longer than ID_SIZE_BYTES_MAX")
    entries = [
        (tag, etag, _IMPORTED + hashlib.blake2b(origin, digest_size=len(origin) - len(_IMPORTED)).digest())
        for tag, etag, origin in parse_vector(change_vector)
    ]
    entries = [("A" if tag in ("RAFT", "TRXN") else tag, etag, origin) for tag, etag, origin in entries]
    if (present := snapshot.newest(id)) is not None and present.kind != "version":
        entries += [each for each in parse_vector(present.change_vector) if not each[2].startswith(_IMPORTED)]
    vector = ", ".join(f"{tag}:{etag}-{format_database_id(origin)}" for tag, etag, origin in entries)
    body = b"" if json is None else blittable_bytes(json, document=True)
    return frame_item(
        DOCUMENT if body else TOMBSTONE, id, b"", body, vector, collection, ticks, Flag.ARCHIVED * archived
    )
