"""Describes what a patch that was only tried would do to documents and to their extensions."""

from __future__ import annotations

from contextlib import closing
from typing import Any

import msgspec

from pynori.documents.database import Database
from pynori.documents.patch import NOT_MODIFIED, PatchResult
from pynori.documents.view import key

DESCRIBED_DOCUMENTS_MAX = 20  # of which the JSON is returned; the others are only named


class DocumentChange(msgspec.Struct, rename="pascal"):
    """The net effect of all writes to one id."""

    id: str
    exists_before: bool = False
    exists_after: bool = False
    is_deleted: bool = False  # at any step, which also deletes its attachments, counters and time series
    before: msgspec.Raw | None = None
    after: msgspec.Raw | None = None


def document_changes(database: Database, result: PatchResult) -> list[DocumentChange]:
    """Return the documents that the patch writes or deletes, beginning with the patched one. Any thread may call this.

    The order of the writes is that of `write_patched`, in which the patched document is stored last.
    """
    own = DocumentChange(result.id, exists_after=True)
    changes = {key(result.id): own}
    for write in result.writes:
        if write.kind in ("put", "del"):
            change = changes.setdefault(key(write.id), DocumentChange(write.id))
            change.is_deleted |= write.kind == "del"
            change.exists_after = write.kind == "put"
            change.after = write.body if change.exists_after else None
    if result.document is not None and result.status != NOT_MODIFIED and not own.is_deleted:
        own.after = msgspec.Raw(result.document)
    if own.after is None and not own.is_deleted:
        del changes[key(result.id)]

    with closing(database.snapshot()) as snapshot:
        for position, change in enumerate(changes.values()):
            stored = snapshot.get(change.id)
            change.exists_before = stored is not None
            if position >= DESCRIBED_DOCUMENTS_MAX:
                change.after = None
            elif stored is not None:
                change.before = msgspec.Raw(stored.json)
    return list(changes.values())


def extension_changes(result: PatchResult) -> list[dict[str, Any]]:
    """Return what the script does to attachments, counters and time series, in the order of its calls."""
    changes = []
    for write in result.writes:
        if write.kind not in ("put", "del"):
            name, *arguments = msgspec.json.decode(write.body, type=list[msgspec.Raw])
            changes.append({"Action": write.kind, "DocumentId": write.id, "Name": name, "Arguments": arguments})
    return changes
