"""What a snapshot of shards holds."""

import contextlib
from pathlib import Path

from pynori.backup.destinations import Folder
from pynori.server.kv.snapshot_files import Reader
from pynori.shards.exports import items_of


def contents_of(path: Path) -> dict[bytes, tuple[bytes, int]]:
    """The value and the index of its version, by key."""
    with contextlib.closing(Reader(Folder(path.parent), path.name)) as reader:
        reader.begin(())
        return {key: (value, index) for _, part in reader.parts() for key, value, _, index, _ in items_of(part)}
