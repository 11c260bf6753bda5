"""Removes from a closed folder what a compaction should not copy."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from pynori import limits
from pynori.api.options import Options
from pynori.embed.folder_files import INDEXES
from pynori.embed.held import Held
from pynori.indexes.index import Index
from pynori.indexes.indexes import Indexes
from pynori.runtime.files import filesystem
from pynori.runtime.files.bound_folder import BoundFolder
from pynori.security.keys import Key
from pynori.text.filters import lower

_LOOK_S = 0.02  # between two looks at whether an index has failed


@contextmanager
def _hold(directory: Path, key: Key | None) -> Iterator[Held]:
    with closing(BoundFolder(directory)) as folder, closing(Held.open(folder, Options(key=key), create=False)) as held:
        yield held


def prepare_purge(directory: Path, key: Key | None) -> int:
    """Delete the expired documents and bring the indexes up to date. Return the last etag to purge, or 0 for none."""
    with _hold(directory, key) as held:
        held.purger.stop()  # Only the copy is purged.
        parts = held.parts()
        parts.on_loop(parts.delete_expired)
        if filesystem.exists(directory / INDEXES):
            indexes = held.loaded_queries().indexes
            filled_collections = set(map(lower, held.collections()))
            parts.on_loop(lambda: _catch_up(indexes, filled_collections))
    # Closing has made the progress of the indexes durable, and only that releases their tombstones.
    with _hold(directory, key) as held:
        held.purger.stop()
        kept_count = limits.COMPACT_TOMBSTONES_KEPT
        return held.purger.find_horizon(kept_count) if held.store.counts()[1] > kept_count else 0


def purge_copy(directory: Path, key: Key | None, etag: int) -> int:
    """Purge the tombstones up to an etag from a copy of a folder's store, and return how many they were."""
    with _hold(directory, key) as held:
        count_before = held.store.counts()[1]
        held.purger.purge_through(etag)
        return count_before - held.store.counts()[1]


async def _catch_up(indexes: Indexes, filled_collections: set[str]) -> None:
    """Wait for the indexes that can run. Those of empty collections start again, which gives their space back."""
    for index in indexes.all():
        if not await _wait_for(index):
            continue
        if index.progress.map_attempts and not index.concerns(filled_collections) and indexes.get(index.name) is index:
            await indexes.reset(index.name)
            await _wait_for(indexes.find(index.name))


async def _wait_for(index: Index) -> bool:
    """Return True once an index is up to date, or False if it cannot go on, as without its embedding model."""
    while index.may_run and index.batch_failure is None and not index.is_closed and not index.is_deleted:
        if not index.is_stale():
            return True
        await asyncio.gather(index.wait_non_stale(timeout_s=_LOOK_S), asyncio.sleep(_LOOK_S))
    return False
