"""Describes what a patch that was only tried would do to documents and to their extensions."""

from __future__ import annotations

from collections import defaultdict
from contextlib import closing
from typing import Any

import msgspec
from pynori_core.base import ConflictError, ForeignId
from pynori_core.documents import DocumentSnapshot

from pynori.documents.attachments import find_attachment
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
    is_in_conflict: bool = False  # the write discards all its versions
    before: msgspec.Raw | None = None
    after: msgspec.Raw | None = None


def document_changes(database: Database, result: PatchResult) -> list[DocumentChange]:
    """Return the documents that the patch writes or deletes, beginning with the patched one. Call this in a thread.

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

    with closing(database.wide_snapshot()) as snapshot:
        for position, change in enumerate(changes.values()):
            stored = snapshot.get(change.id)
            change.is_in_conflict = stored is None and _is_in_conflict(snapshot, change.id)
            change.exists_before = stored is not None or change.is_in_conflict
            if position >= DESCRIBED_DOCUMENTS_MAX:
                change.after = None
            elif stored is not None:
                change.before = msgspec.Raw(stored.json)
    return list(changes.values())


def _is_in_conflict(snapshot: DocumentSnapshot, id: str) -> bool:
    try:
        snapshot.head(id, conflict_raises=True)
    except ConflictError:
        return True
    return False


class _Attachments:
    """Follows which attachments exist, while the writes of a script are replayed on a snapshot."""

    def __init__(self, snapshot: DocumentSnapshot) -> None:
        self._snapshot = snapshot
        self._deleted_documents: set[bytes] = set()
        self._changes: defaultdict[bytes, dict[bytes, bool]] = defaultdict(dict)  # by the keys of the id and the name

    def exists(self, id: str, name: str) -> bool:
        if (is_stored := self._changes[key(id)].get(key(name))) is not None:
            return is_stored
        if key(id) in self._deleted_documents:
            return False
        try:
            return find_attachment(self._snapshot, id, name) is not None
        except ForeignId:  # the metadata of another shard's document lists its attachments
            stored = self._snapshot.get(id)
        listed = [] if stored is None else msgspec.json.decode(stored.json)["@metadata"].get("@attachments", [])
        return any(key(attachment["Name"]) == key(name) for attachment in listed)

    def change(self, id: str, name: str, exists: bool) -> None:
        self._changes[key(id)][key(name)] = exists

    def delete_document(self, id: str) -> None:
        self._deleted_documents.add(key(id))
        self._changes[key(id)].clear()


def extension_changes(database: Database, result: PatchResult) -> list[dict[str, Any]]:
    """Return what the script does to attachments, counters and time series, in the order of its calls.

    The deletions of documents are among them, unless there is nothing else. Call this in a thread.
    """
    if all(write.kind in ("put", "del") for write in result.writes):
        return []
    changes = []
    with closing(database.wide_snapshot()) as snapshot:
        attachments = _Attachments(snapshot)
        for write in result.writes:
            if write.kind == "put":
                continue
            action = write.kind
            if action == "del":
                attachments.delete_document(write.id)
                changes.append({"Action": action, "DocumentId": write.id, "Name": "", "Arguments": []})
                continue
            name, *arguments = msgspec.json.decode(write.body)
            if action == "deleteAttachment":
                attachments.change(write.id, name, exists=False)
            elif action == "copyAttachment" and attachments.exists(*arguments):
                attachments.change(write.id, name, exists=True)
            elif action == "copyAttachment":
                action = "copyMissingAttachment"  # the patch skips it without an error
            changes.append({"Action": action, "DocumentId": write.id, "Name": name, "Arguments": arguments})
    return changes
