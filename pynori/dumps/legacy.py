"""Converts the elements of a dump of RavenDB 3.5 to their present form.

In that version, metadata had other names, such as `Raven-Entity-Name` for the collection. A revision was a document
with an id like `users/1/revisions/3`, and an attachment belonged to no document.
"""

from __future__ import annotations

import hashlib
import re
from email.utils import parsedate_to_datetime
from typing import Any

import msgspec
from pynori_core.documents import format_database_id

from pynori.documents.export.versions import with_metadata
from pynori.documents.numbers import ID_PREFIX
from pynori.documents.uploads import Upload
from pynori.dumps.elements import Element, ListedAttachment, decoded
from pynori.errors import InvalidArgument

# The document that is created for an attachment has this prefix and the attachment's key as its id.
FILES_PREFIX = "files/"
SERVER_IDENTITIES = ("Raven/Etag", "IndexId", "Raven/Subscriptions/")
_OBSOLETE = (
    "@etag", "Raven-Entity-Name", "Last-Modified", "Raven-Last-Modified", "Non-Authoritative-Information",
    "Raven-Expiration-Date", "Raven-Read-Only", "Raven-Document-Revision", "Raven-Document-Revision-Status",
    "Raven-Document-Parent-Revision", "Raven-Replication-Version", "Raven-Replication-Source",
    "Raven-Replication-History", "Raven-Replication-Merged-History",
)  # fmt: skip
_SERVER_ID = re.compile("Raven/(Replication|Backup|Versioning|SqlReplication|Encryption|Subscriptions)/", re.IGNORECASE)
_REVISION_ID = re.compile(r"(.+)/revisions/([1-9][0-9]{0,17})")
_INDEXING = {"Analyzed": "Search", "NotAnalyzed": "Exact"}


class _Document(msgspec.Struct):
    metadata: dict[str, Any] = msgspec.field(name="@metadata", default_factory=dict)


class _Attachment(Element):
    key: str
    data: bytes = b""
    metadata: dict[str, Any] = msgspec.field(default_factory=dict)


class _Definition(Element):
    map: str | None = None
    maps: list[str] | None = None
    reduce: str | None = None
    stores: dict[str, str] | None = None
    indexes: dict[str, str] | None = None
    analyzers: dict[str, str] | None = None
    term_vectors: dict[str, str] | None = None
    spatial_indexes: dict[str, dict[str, Any]] | None = None
    suggestions_options: list[str] | None = None


class _Index(msgspec.Struct):
    name: str
    definition: _Definition


def document_of(text: bytes) -> tuple[bytes | None, bool]:
    """Convert a document, and return its JSON and whether it is a revision.

    The JSON is None if the element only marks a deletion. Raises the errors of `decoded`, and InvalidArgument for a
    document that holds a setting of the old server.
    """
    old = decoded(text, _Document).metadata
    id = str(old.get("@id") or "")
    if old.get("Raven-Delete-Marker"):
        return None, False
    if _SERVER_ID.match(id):
        raise InvalidArgument("it is a setting of RavenDB 3.5")
    is_range = id.lower().startswith(ID_PREFIX.lower())
    new = {
        "@collection": "@hilo" if is_range else old.get("Raven-Entity-Name"),
        "@last-modified": _moment(old.get("Raven-Last-Modified") or old.get("Last-Modified")),
        "@expires": old.get("Raven-Expiration-Date"),
    }
    revision = _REVISION_ID.fullmatch(id) if old.get("Raven-Document-Revision-Status") == "Historical" else None
    if revision is not None:
        origin = format_database_id(hashlib.blake2b(revision[1].encode(), digest_size=16).digest())
        new |= {"@id": revision[1], "@change-vector": f"A:{revision[2]}-{origin}"}
    elif "Raven-Document-Revision" in old:
        new["@flags"] = "HasRevisions"
    changes = dict.fromkeys(_OBSOLETE) | {name: value for name, value in new.items() if value}
    return with_metadata(text, changes), revision is not None


def _moment(given: object) -> object:
    """Convert a date in the format of HTTP headers to ISO 8601. Return any other value unchanged."""
    try:
        return parsedate_to_datetime(str(given)).isoformat()
    except ValueError, OverflowError:
        return given


def attachment_of(text: bytes) -> tuple[Upload, bytes]:
    """Convert an attachment, and return its content and a new document that holds it. Raises the errors of
    `decoded`.
    """
    old = decoded(text, _Attachment)
    upload = Upload.of(old.data)
    content_type = str(old.metadata.get("Content-Type") or "")
    listed = ListedAttachment(name=old.key, hash=upload.content.digest, content_type=content_type, size=len(old.data))
    metadata = {
        "@id": FILES_PREFIX + old.key, "@collection": "@files", "@attachments": [listed],
        "@legacy-attachment-metadata": old.metadata,
    }  # fmt: skip
    return upload, msgspec.json.encode({"@metadata": metadata})


def index_of(text: bytes) -> dict[str, Any] | None:
    """Convert an index definition, or return None for one that the server had created for itself.

    Raises the errors of `decoded`.
    """
    index = decoded(text, _Index)
    if index.name.startswith(("Raven/", "Auto/")):
        return None
    old = index.definition
    options: dict[str, dict[str, Any] | None] = {
        "Storage": old.stores,
        "Indexing": {name: _INDEXING.get(word, word) for name, word in (old.indexes or {}).items()},
        "Analyzer": old.analyzers,
        "TermVector": old.term_vectors,
        "Spatial": old.spatial_indexes,
        "Suggestions": dict.fromkeys(old.suggestions_options or (), True),
    }
    fields: dict[str, dict[str, Any]] = {}
    for option, values in options.items():
        for name, value in (values or {}).items():
            fields.setdefault(name, {})[option] = value
    return {"Name": index.name, "Maps": old.maps or [old.map], "Reduce": old.reduce, "Fields": fields}
