"""Runs the searches for unused id numbers (`numbers.py`) in a database that may be sharded.

In a sharded database, an id may be on any shard. The search then runs in a thread, against an object that looks like
one database but asks all shards. A long range takes many lookups, so each shard searches it among its own ids.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, Protocol

from pynori.documents.numbers import NO_DOCUMENTS, DividedDocuments, NumberedDocuments, exists
from pynori.documents.other_shards import BlockingReads, Holds
from pynori.limits import GIL_STEP_ITEMS
from pynori.runtime.scheduling import gil

_SENT_NUMBER_MAX = 2**64 - 1  # of MessagePack. A user can write a higher one into a HiLo document.


class SearchedDatabase(NumberedDocuments, Protocol):
    """A database that may be a shard."""

    def blocking_reads(self) -> BlockingReads | None: ...


class _Loaded(NamedTuple):
    found: int


class _AllShards(DividedDocuments):
    """The ids of all shards of a database, for a search in a thread."""

    conflict_count = 0  # A shard with conflicts reports every prefix as present, so nothing is missed.

    def __init__(self, reads: BlockingReads) -> None:
        self._reads = reads

    def head(self, id: str) -> Any:
        return self._reads.fetch([id], has_json=False)[0]

    def load(self, ids: Sequence[str], *, metadata_only: bool) -> _Loaded:
        return _Loaded(sum(document is not None for document in self._reads.fetch(ids, has_json=False)))

    def list_by_prefix(self, prefix: str, *, matches: str, start: int, page_size: int, metadata_only: bool) -> bytes:
        return b"" if self._reads.has_prefix(prefix) else NO_DOCUMENTS  # A false match only costs more lookups.

    def last_taken_in_each(self, prefix: str, suffix: str, low: int, high: int) -> list[int | None] | None:
        if high > _SENT_NUMBER_MAX:
            return None
        return self._reads.wait_for(self._reads.neighbours.last_taken_in_each(prefix, suffix, low, high))


class OneShard:
    """The ids of one shard, for a search in which those of the others count as free."""

    def __init__(self, database: NumberedDocuments, holds: Holds) -> None:
        self._database = database
        self._holds = holds
        self.conflict_count = database.conflict_count
        self.list_by_prefix = database.list_by_prefix

    def head(self, id: str) -> Any:
        return self._database.head(id) if self._holds(id) else None

    def load(self, ids: Sequence[str], *, metadata_only: bool) -> Any:
        own_ids = list(filter(self._holds, ids))
        return self._database.load(own_ids, metadata_only=metadata_only) if own_ids else _Loaded(0)


async def search[Result](database: SearchedDatabase, work: Callable[[NumberedDocuments], Result]) -> Result:
    """Run a search among the ids of a database. In a sharded one it covers all shards, and runs in a thread."""
    reads = database.blocking_reads()
    return work(database) if reads is None else await asyncio.to_thread(work, _AllShards(reads))


async def existing(database: SearchedDatabase, ids: Sequence[str]) -> list[bool]:
    """Return for each id whether it has a document, or versions in conflict, on any shard."""
    if (reads := database.blocking_reads()) is not None:
        return [document is not None for document in await reads.neighbours.fetch(ids, has_json=False)]
    return await gil.run(len(ids) > GIL_STEP_ITEMS, lambda: [exists(database, id) for id in ids])
