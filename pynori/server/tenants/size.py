"""Measures the room that a database takes with its journals and indexes.

Files never shrink, yet deleting has to make room. So free pages do not count, and journals count with at most a
quarter of the limit: an empty database keeps those of its busiest moment.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping
from pathlib import Path

from pynori_core.base import EngineError

from pynori.documents.database import Database
from pynori.indexes.index import Index

JOURNAL_SHARE = 4
PAGE_SIZE_BYTES = 8192  # ext/FORMAT.md


def used_bytes(database: Database, indexes: Iterable[Index], limit_bytes: int) -> int:
    """Blocks. Raises: EngineError when the database is closed."""
    pages_bytes, folders = _pages_bytes(database.store.environment()), [str(database.directory)]
    for index in indexes:
        if (store := index.store) is not None:
            with contextlib.suppress(EngineError):  # it is being replaced or deleted
                pages_bytes += _pages_bytes(store.statistics())
                folders.append(store.directory)
    if database.directory is None:
        return pages_bytes
    return pages_bytes + min(sum(map(_journal_bytes, folders)), limit_bytes // JOURNAL_SHARE)


def _pages_bytes(statistics: Mapping[str, int]) -> int:
    return (statistics["file_pages"] - statistics["free_pages"]) * PAGE_SIZE_BYTES


def _journal_bytes(folder: str) -> int:
    size_bytes = 0
    for file in Path(folder).glob("journal.*"):
        with contextlib.suppress(FileNotFoundError):  # it has been recycled
            size_bytes += file.stat().st_size
    return size_bytes
