"""Converts revisions and versions in conflict for export and import. JSON lines and RavenDB's dumps both use it.

On export, a version loses the metadata that the server adds. On import, it is encoded as an item of a replication frame
(`frames.py`), which lets it keep its original time.
"""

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

DOCUMENT, TOMBSTONE, VERSION = 1, 2, 3  # The kinds of rows that are not extensions.
SERVER_OWNED = ("@id", "@change-vector", "@last-modified", "@flags")
ARCHIVED_FLAG = b'"Archived"'  # the `@flags` of an archived document, in an export that has no other flags
# The words of `@flags` that an imported revision keeps.
_FLAGS = {
    "HasCounters": Flag.HAS_COUNTERS, "HasTimeSeries": Flag.HAS_SERIES, "Conflicted": Flag.CONFLICTED,
    "Resolved": Flag.RESOLVED, "Reverted": Flag.REVERTED, "ForceCreated": Flag.FORCED, "Archived": Flag.ARCHIVED,
}  # fmt: skip
_WORDS_LENGTH_MAX = 1_000  # Enough for all flags together.
_IMPORTED = b"import"  # begins the database ids in the change vector of an imported version


def with_metadata(json: bytes, changes: Mapping[str, object]) -> bytes:
    """Return a document with changed metadata, where None removes a property. Numbers keep their exact digits.

    Raises: msgspec.DecodeError.
    """
    members = members_of(json)
    metadata = {**members_of(members.pop("@metadata", b"{}")), **changes}
    kept = {name: value for name, value in metadata.items() if value is not None}
    return msgspec.json.encode({**members, "@metadata": kept})


def is_archived(json: bytes) -> bool:
    """Return whether an exported document has both the flag `Archived` and the metadata `@archived`.

    The metadata alone is not enough, because an application may have set it.
    """
    if b"Archived" not in json:
        return False
    try:
        metadata = members_of(members_of(json).get("@metadata", b"{}"))
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return False
    return b"Archived" in bytes(metadata.get("@flags", b"")) and bytes(metadata.get("@archived", b"")) == b"true"


def heads_of(snapshot: DocumentSnapshot, kind: int) -> Iterator[StreamItem]:
    """All rows of a kind in etag order, without their bodies."""
    etag = 0
    while heads := snapshot.extensions_since(kind, etag, limits.REVISIONS_STEP, False):
        yield from heads
        etag = heads[-1].etag


def version_json(snapshot: DocumentSnapshot, head: StreamItem) -> bytes | None:
    """Return the JSON of a version in conflict without the server's metadata, or None if it is a deletion."""
    if not head.body_size:
        return None
    added = (*SERVER_OWNED, "@attachments", "@counters", "@timeseries")
    return with_metadata(snapshot.extensions_since(VERSION, head.etag - 1, 1)[0].json, dict.fromkeys(added))


def revision_item(
    json: bytes, id: str, change_vector: str, ticks: int, collection: str, words: str, has_attachments: bool
) -> bytes:
    """Encode an imported revision for `add_items`. `words` is its `@flags`.

    It gets the flag FROM_OLD, so it is replicated to all instances and does not replace the current document.
    """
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
    """Encode an imported version in conflict for `add_items`.

    Its change vector is made to supersede the current document, but to conflict with the other imported versions. The
    database ids from the file are replaced by hashes, so that a file cannot claim to have seen what a real instance
    writes later.
    """
    if len(id.encode()) > limits.ID_SIZE_BYTES_MAX:
        raise InvalidArgument("its id is longer than ID_SIZE_BYTES_MAX")
    entries = [
        (tag, etag, _IMPORTED + hashlib.blake2b(origin, digest_size=len(origin) - len(_IMPORTED)).digest())
        for tag, etag, origin in parse_vector(change_vector)
    ]
    entries = [("A" if tag in ("RAFT", "TRXN") else tag, etag, origin) for tag, etag, origin in entries]
    if (present := snapshot.newest(id)) is not None and present.kind != "CONFLICT":
        present_entries = parse_vector(present.change_vector)
        entries += [(tag, etag, origin) for tag, etag, origin in present_entries if not origin.startswith(_IMPORTED)]
    vector = ", ".join(f"{tag}:{etag}-{format_database_id(origin)}" for tag, etag, origin in entries)
    body = b"" if json is None else blittable_bytes(json, document=True)
    return frame_item(
        DOCUMENT if body else TOMBSTONE, id, b"", body, vector, collection, ticks, Flag.ARCHIVED * archived
    )
