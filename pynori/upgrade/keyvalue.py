"""The steps that run when a node opens the files of its key-value shards. `keyvalue/FORMAT.md` lists the formats.

The record `identity` begins with the format. Each format so far has only added kinds of entries and records, so the
files need nothing but the new number, which makes earlier releases refuse them.
"""

from __future__ import annotations

from typing import Final

import msgspec

from pynori.keyvalue.types import Disk
from pynori.upgrade.steps import Step, Work

FORMAT: Final = 3
IDENTITY: Final = (0, b"identity")  # the store and the key of [format, raft id, shard count]


def read_format(disk: Disk) -> int:
    """Return the format of the files. Those that have no identity yet are new."""
    stored = disk.get(*IDENTITY)
    return FORMAT if stored is None else int(msgspec.msgpack.decode(stored)[0])


def _find_old_format(disk: Disk) -> Work | None:
    format = read_format(disk)
    return Work(f"raise the key-value shards from format {format} to {FORMAT}") if format < FORMAT else None


def _raise_format(disk: Disk) -> None:
    """Write the number without a sync. The log keeps its order, so it is durable before any later write is."""
    stored = disk.get(*IDENTITY)
    assert stored is not None
    _, *owner = msgspec.msgpack.decode(stored)
    disk.batch.put(*IDENTITY, msgspec.msgpack.encode([FORMAT, *owner]))
    disk.write()


SHARD_STEPS: Final[tuple[Step[Disk], ...]] = (Step("key-value", _find_old_format, _raise_format),)
