"""Gives an instance a new id, by replacing its files with a copy in which every item keeps its etag.

The copy is made beside the folder and then takes its place, so a crash leaves either the old files or the new ones.
`old_copies.py` decides when this is needed, and `replication/PROTOCOL.md`, "Old copies", says how the instance is fed
afterwards.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from pathlib import Path

from pynori_core.base import EngineError

from pynori import limits
from pynori.documents.database import Database, DatabaseOptions
from pynori.errors import DiskFull
from pynori.indexes.folders import IndexFolders
from pynori.replication import forks
from pynori.replication.lineage import fill_from
from pynori.runtime.files import filesystem
from pynori.runtime.files.replacement import replace_files
from pynori.runtime.system.host import disk_usage
from pynori.runtime.system.rand import Rand
from pynori.runtime.time.clock import Clock


async def reopen_with_new_id(
    old: Database,
    shared_etag: int,
    is_fed: bool,
    indexes: Path | None,
    clock: Clock,
    rand: Rand,
    check_running: Callable[[], None],
) -> Database:
    """Close an instance that is not served, and return its copy with a new id.

    Up to `shared_etag`, the receivers know the old id's history as these files have it. `indexes` is the folder of the
    instance's indexes. `check_running` raises to stop the copy. An instance of a strong database is not fed by links,
    and its copy is exact.
    """
    path = old.directory
    assert path is not None
    copy = path.with_name(f".renewing-{path.name}")
    await asyncio.to_thread(shutil.rmtree, copy, ignore_errors=True)
    await asyncio.to_thread(require_space_for_copy, old.name, path)
    try:
        fill = partial(fill_from, old, shared_etag, is_fed, check_running)
        new = await Database.create(copy, old.name, old.options, clock=clock, rand=rand, fill=fill)
        try:
            if is_fed:  # The receivers have other writes under the later etags, and would take these for known.
                await forks.publish_again(new, old.id, shared_etag, from_etag=shared_etag)
        finally:
            await new.close()
        await old.close()
        await asyncio.to_thread(replace_files, path, copy)
    finally:
        await asyncio.to_thread(shutil.rmtree, copy, ignore_errors=True)
    await asyncio.to_thread(_hand_over_indexes, indexes, old.id, new.id, old.options)
    return await Database.open(path, old.name, old.options, clock=clock)


def require_space_for_copy(name: str, path: Path) -> None:
    """Raise DiskFull unless the data file fits once more. The copy would fill the disk for all databases. Blocks."""
    needed = sum(file.stat().st_size for file in filesystem.glob(path, "data.pynori")) + limits.DISK_RESERVE_BYTES
    free = disk_usage(path.parent).free
    if free < needed:
        raise DiskFull(
            f"database '{name}' may be an old copy and needs a new id, which takes {needed:,} bytes of disk space, but "
            f"{free:,} are free. It opens when there is space. Starting other nodes that have it may also help."
        )


def _hand_over_indexes(directory: Path | None, old_id: str, new_id: str, options: DatabaseOptions) -> None:
    """Give the indexes to the new id. They stay valid, since the etags are the same. If one fails, it is rebuilt."""
    folders = IndexFolders(directory, new_id, options.key)
    for path in folders.entries():
        with suppress(EngineError, OSError):
            store, owner = folders.open(path)
            with closing(store):
                if owner.database_id == old_id:
                    folders.adopt(store, owner)
