"""Names of attachments and counters. As with ids, a name keeps its spelling and is found in any case."""

from __future__ import annotations

from pynori_core.documents import DocumentSnapshot, StreamItem, key_of

from pynori.documents.kinds import Kind
from pynori.errors import InvalidArgument, LimitExceeded
from pynori.limits import NAME_SIZE_BYTES_MAX


def checked_name(name: str, what: str, id: str) -> bytes:
    """The UTF-8 of the name of `what` under a document. Raises: InvalidArgument, LimitExceeded."""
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
    """The live row of a name; None also for what can be no name."""
    if not 0 < len(name.encode()) <= NAME_SIZE_BYTES_MAX:
        return None
    item = snapshot.extension(kind, id, key_of(name))
    return None if item is None or item.deleted else item
