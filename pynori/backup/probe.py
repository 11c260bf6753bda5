"""Tests whether this node can write backups to a destination."""

from __future__ import annotations

import contextlib
from pathlib import Path

from pynori.backup.destinations import Destination, Folder
from pynori.errors import StorageFailed
from pynori.runtime.system.rand import Rand, guid


def probe(destination: Destination, rand: Rand) -> str:
    """List the destination, write a small file and delete it again. Return a message for the user.

    A local folder that does not exist is not created: its nearest existing parent is tested instead. This blocks, and
    raises StorageFailed if the listing or the write fails.
    """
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
