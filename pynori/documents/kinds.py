"""The kinds of extensions and the flags of rows, with the numbers that TABLES.md gives them.

An *extension* is a row that is stored beside a document's JSON, such as an attachment or a counter. A *note* is an
internal row of the same form, which belongs to no document and stays on its node. Only the *agreed notes* of a strong
shard are the same on all members.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import IntEnum, IntFlag

from pynori_core.documents import Batch, DocumentSnapshot

from pynori.limits import LISTED_DOCUMENTS_MAX


class Kind(IntEnum):
    """The kinds of extension rows. The names are those of `StreamItem.kind`."""

    REVISION = 4
    ATTACHMENT = 5
    CONTENT = 6
    COUNTER = 7
    SERIES = 8
    SEGMENT = 9
    NOTE = 10


class Flag(IntFlag):
    """Those bits of `StreamItem.item_flags` and `Batch.flags` that Python looks at."""

    FROM_CLUSTER = 1  # The version takes precedence over concurrent ones.
    RESOLVED = 2
    FROM_INDEX = 4
    HAS_REVISIONS = 8
    HAS_ATTACHMENTS = 16
    HAS_COUNTERS = 32
    HAS_SERIES = 64
    ARCHIVED = 128
    EXPIRED = 128  # On a deletion, the same bit means that the document expired.
    REVERTED = 256
    REVISION = 512
    DELETE_REVISION = 1024
    CONFLICTED = 2048
    FORCED = 4096
    FROM_OLD = 8192
    INTERIM = 16384  # of a command: the version that it writes gets no revision
    CREATION = 32768


@dataclass(slots=True)
class ExtensionCommand:
    """A command that changes a document's extensions. It holds the arguments of `Batch.extend`."""

    kind: Kind
    id: str
    payload: bytes
    refuses_first: bool = False
    grows: bool = True
    # The names of the counters or time series to which it adds. None: it may also remove a name, or is of another kind.
    adds_to: Sequence[str] | None = None

    def add(self, batch: Batch) -> None:
        batch.extend(self.kind, self.id, self.payload, refuses_first=self.refuses_first, grows=self.grows)


BUCKETS_NOTE = ("sharding/buckets", b"own")  # the id and the name of the note with the buckets of a shard, as JSON


def note_command(id: str, name: bytes, body: bytes) -> ExtensionCommand:
    """Return the command that writes a note, or erases it if the body is empty.

    It is accepted even on a full disk, because expiration needs notes in order to free space.
    """
    return ExtensionCommand(Kind.NOTE, id, len(name).to_bytes(2, "little") + name + body, grows=False)


def owners_of(snapshot: DocumentSnapshot, kind: Kind) -> Iterator[str]:
    """The ids that have rows of a kind, in the order of their keys."""
    ids = [""]
    while ids := snapshot.extension_owners(kind, ids[-1], LISTED_DOCUMENTS_MAX):
        yield from ids


def noted_count(snapshot: DocumentSnapshot, id: str, name: bytes = b"") -> int:
    """Return the count that the writer keeps in a note, or 0 if the note does not exist."""
    note = snapshot.extension(Kind.NOTE, id, name)
    return 0 if note is None else int.from_bytes(note.body, "little")
