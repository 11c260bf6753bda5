"""Imports the revisions, the conflicts and the tombstones of a dump.

Revisions and versions in conflict keep their change vectors. They are therefore written as *items*, the form in which
replication brings them, instead of as ordinary puts. A tombstone becomes an ordinary deletion of the document,
revision, attachment or counter that it names, if the database has that.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Sequence
from functools import partial

from pynori_core.documents import DocumentSnapshot, StreamItem

from pynori import limits
from pynori.documents.attachments import Attachment, delete_attachment
from pynori.documents.contents import Content
from pynori.documents.counters import CounterAction, counter_command
from pynori.documents.database import Batch
from pynori.documents.export.frames import add_items
from pynori.documents.export.lookups import snapshot_with
from pynori.documents.export.versions import conflict_item, revision_item, with_metadata
from pynori.documents.kinds import ExtensionCommand, Flag, Kind
from pynori.documents.names import find_named
from pynori.documents.revision_upkeep import IMPORTED_AT
from pynori.documents.revisions import delete_revisions, history, is_deletion, moment_ticks
from pynori.dumps.elements import RENAMED_TO, ConflictVersion, Metadata, Tombstone, decoded, metadata_of
from pynori.dumps.import_contents import ContentImport
from pynori.dumps.selection import Selection
from pynori.dumps.writes import Write, Writes
from pynori.errors import InvalidArgument
from pynori.importer.contents import content_digest
from pynori.runtime.time.clock import wire_time
from pynori.text.filters import lower

_SEPARATOR = "\x1e"  # between the parts of a tombstone's key
_ODD_DATABASE_ID = re.compile(r"(?<=-)[A-Za-z0-9+/]{21}(?![AQgw])[A-Za-z0-9+/]")


def _vector_of(text: str) -> str:
    """Convert a dump's change vector to the form that this database accepts.

    A sharded database writes two vectors joined by `|`, of which the second is the version. RavenDB takes any 22
    characters as a database id, so ids are rewritten as canonical base64.
    """
    return _ODD_DATABASE_ID.sub(
        lambda id: base64.b64encode(base64.b64decode(id[0] + "=="))[:22].decode(), text.rpartition("|")[2]
    )


def version_digest(metadata: Metadata, json: bytes) -> int:
    """Return a number that a document of the dump shares with the revision of its current version."""
    return hash((lower(metadata.id), metadata.last_modified, content_digest(json)))


def _write_of(kind: str, what: str, item: bytes, contents: Sequence[Content] = ()) -> Write:
    return Write(kind, what, partial(add_items, items=[item]), items=[item], contents=contents)


class VersionImport:
    """Stores the revisions, conflicts and tombstones of one dump.

    Call `flush_revisions` at the end of the revisions' section, and `flush_conflicts` at the end of the import.
    """

    def __init__(self, writes: Writes, contents: ContentImport) -> None:
        self._writes = writes
        self._contents = contents
        self._selection = Selection(writes.database, writes.options, writes.result.clock)
        self._began_at = wire_time(writes.result.clock.now())
        self._revisions: list[tuple[str, bytes]] = []  # ids and items of the next frame
        self._revisions_bytes = 0
        self._begun: set[str] = set()  # ids in conflict of which one version is stored
        self._rivals: list[Write] = []  # the other versions of those ids, which wait for `flush_conflicts`
        self._conflicts_bytes = 0

    def _takes(self, kind: str, text: bytes, collection: str | None) -> bool:
        """Count an item as read, and return whether the options include its collection."""
        self._writes.result.count(kind, 1, len(text))
        is_taken = collection is None or self._writes.options.has_collection(collection)
        self._writes.result.skip(kind, not is_taken)
        return is_taken

    def add_revision(self, json: bytes) -> None:
        metadata = metadata_of(json)
        if self._writes.postpone_with("RevisionDocuments", metadata.id, self.add_revision, json):
            return
        if not self._takes("RevisionDocuments", json, metadata.collection_renamed_to or metadata.collection_name):
            return
        is_skipped = lower(metadata.id) in self._writes.skipped_by_script
        if is_skipped or (transformed := self._selection.transform_version(metadata.id, json)) is None:
            self._writes.result.skip("RevisionDocuments")
            return
        json = transformed
        if self._is_redated(metadata, json):
            return
        if metadata.collection_renamed_to:
            json = with_metadata(json, {RENAMED_TO: None})
        if self._writes.joins_history(metadata.collection_renamed_to or metadata.collection_name):
            json = with_metadata(json, {IMPORTED_AT: self._began_at})
        self._writes.require_accepted(metadata.id)
        attachments = self._contents.attachments("RevisionDocuments", metadata)
        if metadata.attachments:
            json = with_metadata(json, {"@attachments": attachments or None})
        ticks = metadata.ticks
        vector = _vector_of(metadata.change_vector or "")
        item = revision_item(
            json, metadata.id, vector, ticks, metadata.collection_name, metadata.flags or "", bool(attachments)
        )
        if attachments:  # only the shard of this revision needs its contents
            self.flush_revisions()
            contents = [attachment.content for attachment in attachments]
            self._writes.add(_write_of("RevisionDocuments", f"a revision of '{metadata.id}'", item, contents))
            return
        self._revisions.append((metadata.id, item))
        self._revisions_bytes += len(item)
        if self._revisions_bytes >= limits.CHUNK_SIZE_BYTES:
            self.flush_revisions()

    def _is_redated(self, metadata: Metadata, json: bytes) -> bool:
        """Return whether the document's write has made this revision already. A second one could push out another."""
        if not self._writes.redated or metadata.attachments or lower(metadata.id) in self._writes.refused:
            return False
        if any(map(metadata.has_flag, ("ForceCreated", "Conflicted", "Resolved", "DeleteRevision"))):
            return False
        return version_digest(metadata, json) in self._writes.redated

    def flush_revisions(self) -> None:
        revisions, self._revisions, self._revisions_bytes = self._revisions, [], 0

        def one_by_one() -> list[Write]:
            return [_write_of("RevisionDocuments", f"a revision of '{id}'", item) for id, item in revisions]

        if revisions:
            items = [item for _, item in revisions]
            self._writes.add(
                Write("RevisionDocuments", "revisions", partial(add_items, items=items), one_by_one, items=items)
            )

    def add_conflict(self, text: bytes) -> None:
        """Store or queue one version of a document in conflict.

        A document in conflict accepts no counters or time series. So only its first version is stored now, and the
        others wait until those have been imported.
        """
        version = decoded(text, ConflictVersion)
        collection = version.collection or "@empty"
        if not self._takes("Conflicts", text, collection):
            return
        json = None if bytes(version.doc) == b"null" else bytes(version.doc)
        if json is not None and (json := self._selection.transform_version(version.id, json)) is None:
            self._writes.result.skip("Conflicts")
            return
        for attachment in (json and metadata_of(json).attachments) or ():
            what = f"attachment '{attachment.name}' of '{version.id}'"
            self._writes.result.leave_out("Conflicts", what, "a dump lacks the attachments of documents in conflict")
        ticks = moment_ticks(version.last_modified, "'LastModified'")
        with snapshot_with(self._writes.database, version.id) as snapshot:
            vector = _vector_of(version.change_vector)
            archived = json is not None and "Archived" in str(version.flags)
            item = conflict_item(snapshot, json, version.id, vector, ticks, collection, archived)
        write = _write_of("Conflicts", f"a version of '{version.id}'", item)
        if json is None or lower(version.id) in self._begun:
            self._rivals.append(write)
        else:
            self._begun.add(lower(version.id))
            self._writes.add(write)
        self._conflicts_bytes += len(text)
        if self._conflicts_bytes >= limits.DUMP_WAITING_SIZE_BYTES_MAX:
            self.flush_conflicts()

    def flush_conflicts(self) -> None:
        """Write the versions that `add_conflict` has held back, which puts their documents in conflict."""
        rivals, self._rivals, self._begun, self._conflicts_bytes = self._rivals, [], set(), 0
        for write in rivals:
            self._writes.add(write)

    def add_tombstone(self, text: bytes, id_prefix: str = "") -> None:
        tombstone = decoded(text, Tombstone)
        id = id_prefix + tombstone.key.partition(_SEPARATOR)[0]
        if self._writes.postpone_with("Tombstones", id, partial(self._add_late_tombstone, id_prefix), text):
            return
        if not self._takes("Tombstones", text, tombstone.collection):
            return
        if len(tombstone.key.partition(_SEPARATOR)[0].encode()) > limits.ID_SIZE_BYTES_MAX:
            return  # nothing here has such an id
        if tombstone.type == "Document":
            with snapshot_with(self._writes.database, id_prefix + tombstone.key) as snapshot:
                add = self._deletion(snapshot, id_prefix + tombstone.key, tombstone)
        else:
            owner = None if tombstone.type == "Revision" else tombstone.key.partition(_SEPARATOR)[0]
            with snapshot_with(self._writes.database, owner) as snapshot:
                command = self._removal(snapshot, tombstone)
            add = None if command is None else command.add
        if add is not None:
            self._writes.add(Write("Tombstones", f"the deletion of '{tombstone.key}'", add))

    def _add_late_tombstone(self, id_prefix: str, text: bytes) -> None:
        """Add a tombstone that was postponed, after the revisions that were postponed with it."""
        self.flush_revisions()
        self._writes.settle()
        self.add_tombstone(text, id_prefix)

    def _deletion(self, snapshot: DocumentSnapshot, id: str, tombstone: Tombstone) -> Callable[[Batch], None] | None:
        """Return a function that adds the deletion of a tombstone's document to a batch, or None if none is needed.

        If the document's latest revision already records a deletion, this one creates no further revision.
        """
        present = snapshot.newest(id)
        if present is None or lower(tombstone.collection or present.collection) != lower(present.collection):
            return None
        if not self._writes.options.has_collection(present.collection):
            return None
        last = next(history(snapshot, id), None)
        ticks = moment_ticks(tombstone.last_modified, "'LastModified'") if tombstone.last_modified else 0
        if self._writes.joins_history(present.collection):
            ticks = 0
        expected = None if self._writes.guard is None else self._writes.guard.expected_version(id)

        def delete(batch: Batch) -> None:
            if expected is not None:
                batch.check(id, expected)
            batch.flags = Flag.INTERIM if last is not None and is_deletion(last) else 0
            batch.ticks = ticks
            batch.delete(id)

        return delete

    def _removal(self, snapshot: DocumentSnapshot, tombstone: Tombstone) -> ExtensionCommand | None:
        """Return the command that deletes the revision, attachment or counter of a tombstone, or None if none is
        needed.
        """
        id, *rest = parts = tombstone.key.split(_SEPARATOR)
        if tombstone.type == "Revision":
            revision = snapshot.revision(_vector_of(parts[-1]), True)
            return None if revision is None or revision.deleted else self._revision_removal(revision)
        if tombstone.type not in ("Attachment", "Counter") or not rest:
            raise InvalidArgument(f"unsupported tombstone type '{tombstone.type}'")
        owner = snapshot.head(id)
        if owner is None or not self._writes.options.has_collection(owner.collection):
            return None
        self._writes.require_accepted(id)
        if self._writes.guard is not None:
            self._writes.guard.expected_version(id)  # It raises if the document is another client's.
        if tombstone.type == "Counter":
            return counter_command(id, [(CounterAction.DELETE, rest[0], 0)])
        # A replaced attachment leaves a tombstone too, so delete only one with the tombstone's hash and content type.
        # The key of a document's attachment is id, "d", name, hash, type.
        row = find_named(snapshot, Kind.ATTACHMENT, id, rest[1]) if rest[0] == "d" and len(rest) == 4 else None
        attachment = None if row is None else Attachment.of(row.body, row.change_vector)
        if attachment is None or [attachment.content.hash, lower(attachment.content_type)] != rest[2:]:
            return None
        return delete_attachment(id, attachment.name)

    def _revision_removal(self, revision: StreamItem) -> ExtensionCommand:
        if not self._writes.options.is_admin:
            raise InvalidArgument("only a database admin may delete revisions")
        return delete_revisions(revision.id, [revision])
