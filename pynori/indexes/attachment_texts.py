"""Reads the content of an attachment for an index's map, as a string or as a vector.

The map identifies the content by its hash and size. The index need not track this load, as it does for loaded
documents: the content of a hash never changes, and a document gets a new version whenever its attachments change.
"""

from __future__ import annotations

import base64
from typing import Final

from pynori_core.documents import DocumentSnapshot

from pynori.documents.contents import Content, read_content
from pynori.documents.script_extensions import answer
from pynori.documents.series.reads import metadata_of
from pynori.errors import InvalidArgument, LimitExceeded
from pynori.letters import to_lower
from pynori.limits import INDEX_ATTACHMENT_SIZE_BYTES_MAX

# Python's names of the encodings of .NET.
ENCODINGS: Final = {
    "utf8": "utf-8", "default": "utf-8", "ascii": "ascii", "latin1": "latin-1", "unicode": "utf-16-le",
    "bigendianunicode": "utf-16-be", "utf32": "utf-32-le",
}  # fmt: skip


def attachment_text(snapshot: DocumentSnapshot, question: str) -> bytes:
    """Return, as JSON, the string or vector that a map asks for. `question` is its encoded request.

    Raises: PynoriError.
    """
    return answer(snapshot, question, {"attachmentText": _text, "attachmentVector": _vector})


def readable_size_bytes(snapshot: DocumentSnapshot, id: str) -> int:
    """Return the total size of a document's attachments, without those that are too large for a map to read."""
    sizes = (attachment["Size"] for attachment in metadata_of(snapshot, id).get("@attachments") or ())
    return sum(size for size in sizes if size <= INDEX_ATTACHMENT_SIZE_BYTES_MAX)


def _text(snapshot: DocumentSnapshot, hash: str, size_bytes: int, encoding: str) -> str:
    codec = ENCODINGS.get(to_lower(encoding).replace("-", ""))
    if codec is None:
        raise InvalidArgument(f"the encoding must be one of {', '.join(ENCODINGS)}, got '{encoding[:40]}'")
    return _content(snapshot, hash, size_bytes).decode(codec, "replace").removeprefix("\ufeff")


def _vector(snapshot: DocumentSnapshot, hash: str, size_bytes: int) -> dict[str, str]:
    return {"@vector": base64.b64encode(_content(snapshot, hash, size_bytes)).decode()}


def _content(snapshot: DocumentSnapshot, hash: str, size_bytes: int) -> bytes:
    if size_bytes > INDEX_ATTACHMENT_SIZE_BYTES_MAX:
        limit = f"INDEX_ATTACHMENT_SIZE_BYTES_MAX ({INDEX_ATTACHMENT_SIZE_BYTES_MAX})"
        raise LimitExceeded(f"the map reads an attachment of {size_bytes} bytes, more than {limit}")
    return read_content(snapshot, Content(base64.b64decode(hash), size_bytes))
