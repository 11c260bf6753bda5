"""Removes from a closed folder what a compaction should not copy."""

from __future__ import annotations

import asyncio
from contextlib import closing
from pathlib import Path

from pynori import limits
from pynori.api.options import Options
from pynori.embed.held import Held
from pynori.embed.store import INDEXES
from pynori.indexes.index import Index
from pynori.indexes.indexes import Indexes
from pynori.runtime.files.bound_folder import BoundFolder
from pynori.security.keys import Key
from pynori.text.filters import lower

_LOOK_S = 0.02  # between two looks at whether an index has failed


def purge_closed(directory: Path, key: Key | None) -> int:
    """Delete the expired documents, bring the indexes up to date, and purge the older tombstones that nobody needs.

    Return how many were purged.
    """
    with closing(BoundFolder(directory)) as folder, closing(Held.open(folder, Options(key=key), create=False)) as held:
        if held.purger.belongs_to_server():
            return 0
        held.purger.stop()  # The purge below does all of the work, and counts it.
        parts = held.parts()
        parts.on_loop(parts.delete_expired)
        if (folder.path / INDEXES).exists():
            indexes = held.loaded_queries().indexes
            filled_collections = set(map(lower, held.collections()))
            parts.on_loop(lambda: _catch_up(indexes, filled_collections))
    # Closing has made the progress of the indexes durable, and only that releases their tombstones.
    with closing(BoundFolder(directory)) as folder, closing(Held.open(folder, Options(key=key), create=False)) as held:
        count_before = held.store.counts()[1]
        held.purger.purge(limits.COMPACT_TOMBSTONES_KEPT)
        return max(0, count_before - held.store.counts()[1])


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
