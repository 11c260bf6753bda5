"""Validates and looks up the names of attachments and counters. Like ids, they are case-insensitive but keep their
case.
"""

from __future__ import annotations

from pynori_core.documents import DocumentSnapshot, StreamItem, key_of

from pynori.documents.kinds import Kind
from pynori.errors import InvalidArgument, LimitExceeded
from pynori.limits import NAME_SIZE_BYTES_MAX


def checked_name(name: str, what: str, id: str) -> bytes:
    """Validate a name and return it as UTF-8. Raises: InvalidArgument, LimitExceeded.

    `what` (such as "a counter") and the document's `id` are only for the error message.
    """
    spelt = name.encode()
    if not spelt.strip():
        raise InvalidArgument(f"{what} of document '{id}' has no name")
    if len(spelt) > NAME_SIZE_BYTES_MAX:
        raise LimitExceeded(
            f"the name '{name[:40]}...' of {what} of document '{id}' exceeds "
            f"NAME_SIZE_BYTES_MAX ({NAME_SIZE_BYTES_MAX})"
        )
    return spelt


def find_named(snapshot: DocumentSnapshot, kind: Kind, id: str, name: str) -> StreamItem | None:
    """Return the row of a document's attachment or counter, or None if it is missing or the name is invalid."""
    if not 0 < len(name.encode()) <= NAME_SIZE_BYTES_MAX:
        return None
    item = snapshot.extension(kind, id, key_of(name))
    return None if item is None or item.deleted else item
