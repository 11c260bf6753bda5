"""Tries a destination as a backup would use it, and leaves nothing there."""

from __future__ import annotations

import contextlib
from pathlib import Path

from pynori.backup.destinations import Destination, Folder
from pynori.errors import StorageFailed
from pynori.runtime.system.rand import Rand, guid


def probe(destination: Destination, rand: Rand) -> str:
    """List it, write a small file and delete that. Returns what to tell people. Blocks. Raises: StorageFailed."""
    tried, note = destination, ""
    if isinstance(destination, Folder) and (existing := _nearest_existing(destination.path)) != destination.path:
        tried, note = Folder(existing), " The folder will be created."
    else:
        destination.list()
    name = f"pynori-test-{guid(rand)}"
    with tried.write(name) as file:
        file.write(b"A test of this destination. It can be deleted.\n")
    try:
        tried.delete(name)
    except StorageFailed as error:  # a bucket may forbid that on purpose
        note = f" Old files cannot be deleted there: {error.message}"
    return f"This node can write to {destination}.{note}"


def _nearest_existing(path: Path) -> Path:
    for each in (path, *path.parents):
        with contextlib.suppress(OSError):
            each.lstat()
            return each
    return path
