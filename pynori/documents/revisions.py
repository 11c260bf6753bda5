"""Revisions are the earlier versions that are kept of a document. This module reads them, and builds their commands.

The engine's writer creates and purges revisions by the rules that it is given (`writer/revisions.pyx`). A revision is a
row whose *name* begins with its time, so a document's revisions are sorted by time. A *head* is a revision that was
read without its JSON. EXTENSIONS.md has the formats.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Mapping
from enum import IntEnum
from typing import Any

import msgspec
from pynori_core.documents import CommandResult, DocumentSnapshot, StreamItem, format_ticks, key_of, parse_vector

from pynori import limits
from pynori.documents.kinds import ExtensionCommand, Flag, Kind
from pynori.documents.series.times import Range
from pynori.errors import InvalidArgument, LimitExceeded

NO_LIMIT = 2**64 - 1
NAME_SIZE = 24
members_of = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_RULE = struct.Struct("<QQQ???H")  # RevisionRule of writer/row_writes.pxd


class _Action(IntEnum):
    """The numbers are those of `writer/revision_commands.pyx`."""

    CONFIGURE = 1
    FORCE = 2
    DELETE = 3
    ENFORCE = 4
    PUBLISH = 5


class RevisionRule(msgspec.Struct, frozen=True):
    """Which revisions of a document stay: the newest `keep_count`, and all replaced within `keep_ticks`."""

    keep_count: int = NO_LIMIT
    keep_ticks: int = 0
    removals_max: int = NO_LIMIT  # the most revisions that one write of the document removes
    enabled: bool = True
    purge_on_delete: bool = False


class RevisionRules(msgspec.Struct, frozen=True):
    """The rules of a database. Without arguments, those of one that was never configured."""

    default: RevisionRule | None = None
    collections: Mapping[bytes, RevisionRule] = msgspec.field(default_factory=dict)  # by the key of the name
    conflicts: RevisionRule = RevisionRule(limits.CONFLICT_REVISIONS_KEPT)

    def of(self, collection: str) -> RevisionRule | None:
        return self.collections.get(key_of(collection), self.default)

    def command(self) -> ExtensionCommand:
        """The command after which the writer follows these rules."""
        packed = []
        for key, configured in ((b"", self.conflicts), (b"", self.default), *sorted(self.collections.items())):
            rule = configured or RevisionRule(enabled=False)
            numbers = (rule.keep_count, rule.keep_ticks, rule.removals_max)
            packed.append(
                _RULE.pack(*numbers, configured is not None, rule.enabled, rule.purge_on_delete, len(key)) + key
            )
        return _command(_Action.CONFIGURE, "rules", b"".join(packed))


def force_revision(id: str, keeps_vector: bool = False) -> ExtensionCommand:
    """Return the command that keeps the present version as a revision, whatever the rules say.

    keeps_vector: the document's change vector stays, since a put follows that may expect it.
    """
    return _command(_Action.FORCE, id, bytes([keeps_vector]))


def delete_revisions(id: str, revisions: Iterable[StreamItem]) -> ExtensionCommand:
    return _command(_Action.DELETE, id, b"".join(revision.name for revision in revisions))


def enforce_rules(id: str, forced_too: bool) -> ExtensionCommand:
    """Remove up to REVISIONS_STEP revisions of a document that the rules do not keep."""
    return _command(_Action.ENFORCE, id, struct.pack("<?Q", forced_too, limits.REVISIONS_STEP))


def publish_revision(head: StreamItem) -> ExtensionCommand:
    """Return the command that replicates a revision again, even to instances whose change vectors cover it."""
    return _command(_Action.PUBLISH, head.id, head.name)


def _command(action: _Action, id: str, rest: bytes) -> ExtensionCommand:
    return ExtensionCommand(Kind.REVISION, id, bytes([action]) + rest, grows=action is _Action.FORCE)


def changed_count(result: CommandResult) -> int:
    """How many revisions a command has made or removed."""
    return int.from_bytes(result.payload, "little")


# ---------------------------------------------------------------- reads


def moment_ticks(text: str, what: str) -> int:
    """The ticks of a moment in ISO 8601; without an offset it is in UTC. Raises: InvalidArgument."""
    if not text:
        raise InvalidArgument(f"{what} is missing")
    try:
        return Range.parse(text, None).low_ticks
    except InvalidArgument as error:
        raise InvalidArgument(f"{what}: {error.message}") from None


def ticks_of(revision: StreamItem) -> int:
    return int.from_bytes(revision.name[:8], "big")


def is_deletion(revision: StreamItem) -> bool:
    return bool(revision.item_flags & Flag.DELETE_REVISION)


def history(snapshot: DocumentSnapshot, id: str, start: int = 0, before: int = NO_LIMIT) -> Iterator[StreamItem]:
    """Yield the heads of a document's revisions, newest first, skipping `start` and those later than `before` ticks."""
    first, count = _last_name_until(before), 1
    while heads := snapshot.extensions(
        Kind.REVISION, id, first=first, descending=True, start=start, count=count, bodies=False
    ):
        yield from heads
        if len(heads) < count:
            return
        first, start, count = heads[-1].name, 1, min(4 * count, limits.REVISIONS_STEP)


def _last_name_until(ticks: int) -> bytes:
    """Return the greatest name that a revision of this time can have."""
    return ticks.to_bytes(8, "big").ljust(NAME_SIZE, b"\xff")


def was_deleted(snapshot: DocumentSnapshot, id: str, ticks: int, change_vector: str) -> bool:
    """Return whether the revision with this time and change vector was deleted here.

    A revision's name begins with its time and the sum of its vector's etags, and its deletion keeps that name.
    """
    total = sum(etag for _, etag, _ in parse_vector(change_vector)) & NO_LIMIT
    rows = snapshot.extensions(Kind.REVISION, id, struct.pack(">QQ", ticks, total), deletions=True, bodies=False)
    return any(row.deleted for row in rows)


def json_of(snapshot: DocumentSnapshot, head: StreamItem, metadata_only: bool = False) -> bytes:
    return snapshot.extensions(Kind.REVISION, head.id, head.name, metadata_only=metadata_only)[0].json


def revised_ids(snapshot: DocumentSnapshot, after: str) -> list[str]:
    """The next ids that have revisions, in the order of their keys."""
    return snapshot.extension_owners(Kind.REVISION, after, limits.REVISIONS_STEP)


def included_revisions(
    snapshot: DocumentSnapshot, change_vectors: Iterable[str], ids: Iterable[str], before: int | None,
    size_bytes_max: int | None = None,
) -> dict[str, Any]:  # fmt: skip
    """Return `RevisionIncludes` for a response: revisions by change vector, and those that `ids` had at `before`."""
    included = []
    size_bytes_left = size_bytes_max or limits.INCLUDED_REVISIONS_SIZE_BYTES_MAX
    for head, reason in _included_heads(snapshot, change_vectors, ids, before):
        if head.body_size > size_bytes_left:
            raise LimitExceeded("the included revisions exceed INCLUDED_REVISIONS_SIZE_BYTES_MAX")
        json = json_of(snapshot, head)
        size_bytes_left -= len(json)
        included.append({"Id": head.id, "ChangeVector": head.change_vector, **reason, "Revision": msgspec.Raw(json)})
    return {"RevisionIncludes": included}


def _included_heads(
    snapshot: DocumentSnapshot, change_vectors: Iterable[str], ids: Iterable[str], before: int | None
) -> Iterator[tuple[StreamItem, dict[str, str]]]:
    """Yield the head of each included revision, with the members that tell why it is included."""
    if before is not None:
        first = _last_name_until(before)
        reason = {"Before": format_ticks(before)}
        for id in ids:
            for head in snapshot.extensions(Kind.REVISION, id, first=first, descending=True, count=1, bodies=False):
                yield head, reason
    for vector in dict.fromkeys(change_vectors):
        if (named_head := snapshot.revision(vector, True)) is not None:
            yield named_head, {}
