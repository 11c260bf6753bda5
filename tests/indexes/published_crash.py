"""A folder with indexes of several kinds, and a program that is killed while their batches are not durable."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable
from typing import Any

import pynori
from pynori import limits
from pynori.indexes import worker
from pynori.indexes.index import Index
from tests.queries.moments import define_indexes
from tests.waiting import wait_until

SOURCES = ("Items", "index CSharp", "index Script", "index Sums")  # what follows `from`
HOUR_MS = 3_600_000


def postpone_workers(set_attribute: Callable[[Any, str, Any], None] = setattr) -> None:
    """After its first batch, a worker runs only those for which somebody waits, and makes none of them durable."""
    set_attribute(limits, "INDEX_BATCH_INTERVAL_MS", HOUR_MS)
    set_attribute(worker, "SYNC_INTERVAL_MS", HOUR_MS)


def find_red(db: pynori.Database, source: str) -> pynori.Results[Any]:
    return db.query(f"from {source} where color = 'red'")


def has_worker_begun(index: Index) -> bool:
    """Return whether the worker has done its first step, which it does without a pause."""
    return index.indexer.announced_count > 0


def index_of(db: pynori.Database, source: str) -> Index:
    """Return the index that serves a source, when it is up to date and its worker has begun."""
    index = db.backend.loaded_queries().indexes.find(find_red(db, source).index)
    wait_until(lambda: has_worker_begun(index))
    return index


def fill(db: pynori.Database, *sources: str) -> None:
    """Put eight red items, and build the indexes of some sources."""
    with db.batch() as batch:
        for number in range(8):
            batch.put(f"items/{number}", {"color": "red", "size": 1}, collection="Items")
    for source in sources:
        if source.startswith("index "):
            define_indexes(db, source.removeprefix("index "))
        find_red(db, source)


def crash(folder: str) -> None:
    """Change a filled folder that has one old tombstone, purge the tombstones that no index holds, and die."""
    postpone_workers()
    db = pynori.open(folder, scan_first=False)

    def catch_up() -> list[Index]:
        return [index_of(db, source) for source in SOURCES]

    db.put("items/new", {"color": "red", "size": 1}, collection="Items")
    catch_up()  # a worker's first batch may be durable
    db.delete("items/1")
    db.delete("items/2")
    catch_up()
    db.put("items/1", {"color": "red", "size": 1}, collection="Items")
    db.delete("items/3")
    db.put("items/3", {"color": "red", "size": 1}, collection="Spares")
    db.put("items/4", {"color": "blue", "size": 1}, collection="Items")
    indexes = catch_up()
    assert all(index.durable_progress is not None for index in indexes)

    async def purge() -> int:
        for index in indexes:
            db.backend.loaded_queries().indexes.resume(index)  # renews its hold on tombstones
        return await db.backend.parts().database.tombstones.purge()

    assert db.backend.parts().on_loop(purge) > 0
    os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    crash(sys.argv[1])
