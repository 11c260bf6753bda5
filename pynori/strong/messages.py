"""The commands, queries and stored values of a sequence of commits. All are MessagePack, as FORMAT.md describes.

Each command and query names an *epoch*, which identifies one sequence. A Raft group holds the sequence of its latest
epoch, and may thus serve another database when one has been deleted.
"""

from __future__ import annotations

from typing import Final

import msgspec

REJECTED: Final = b"\1"  # the outcome of a command that has changed nothing


class Entry(msgspec.Struct, array_like=True, gc=False):
    """One commit of a sequence. A large one continues after `body` in parts, which are stored under `upload_id`.

    A member writes it only when it has the database's record of `record_index`, or a later one.
    """

    id: int  # random, because a log that is restored from old disks gives its numbers out again
    parent_id: int  # of the commit on which it was executed; 0 for the first one
    author: str  # the id of the instance that has executed it
    body: bytes
    upload_id: bytes = b""
    part_count: int = 0
    record_index: int = 0


class Pending(msgspec.Struct, array_like=True):
    """A commit that becomes the next one if its condition holds. `id` rises with each such commit of a sequence."""

    id: int
    condition: bytes


class Head(msgspec.Struct, array_like=True):
    """What a sequence has beside its commits. Those up to `trimmed` are gone."""

    epoch: int
    last_number: int = 0
    trimmed: int = 0
    size_bytes: int = 0  # an estimate, of the commits that are kept
    positions: dict[str, int] = {}  # by node tag, the last commit that each instance has reported as stored
    is_ended: bool = False
    last_id: int = 0


class Page(msgspec.Struct, array_like=True):
    """The state of a sequence at some time during a read, and its first commits after the reader's position."""

    last_number: int
    last_id: int
    trimmed: int
    is_ended: bool
    pending: Pending | None
    entries: list[Entry]


class _Message(msgspec.Struct, array_like=True):
    epoch: int


class Append(_Message, tag=1):
    """Add a commit if its parent is the last one. With a condition, it is pending until `Resolve`."""

    entry: Entry
    condition: bytes = b""


class AddPart(_Message, tag=2):
    position: int
    upload_id: bytes
    part_number: int
    data: bytes


class Resolve(_Message, tag=3):
    pending_id: int
    holds: bool


class ClaimTurn(_Message, tag=4):
    """Ask the members that have lost less often to hold back their offers for a while. Nothing is stored."""

    author: str
    loss_count: int
    patience_ms: int


class Report(_Message, tag=5):
    """Note the position of an instance, and trim what at least `copies_min` of the `instances` have.

    One without a tag only trims.
    """

    tag: str
    position: int
    instances: list[str]
    copies_min: int
    backlog_bytes_max: int  # Below this size, the commits are kept until all instances have them.


class End(_Message, tag=6):
    """Refuse all later commits. With `drops`, also delete the earlier ones."""

    drops: bool


class ReadAfter(_Message, tag=7):
    position: int


class ReadPart(_Message, tag=8):
    number: int
    upload_id: bytes
    part_number: int


Command = Append | AddPart | Resolve | ClaimTurn | Report | End
Query = ReadAfter | ReadPart
encode: Final = msgspec.msgpack.Encoder().encode
