"""Lists and loads the documents of a migration. A *key* is an id in lower case.

A collection cannot be read in the order of its ids, so its keys are sorted first. A temporary SQLite database does
that in bounded memory. It creates an unlinked file only when its cache is full.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import closing
from itertools import chain, count, islice
from typing import Final

from pynori.api.connected import Connected
from pynori.api.names import folded
from pynori.api.records import Stored

Entry = tuple[str, int]  # a key, and the size of its document
_CHUNK_ENTRIES: Final = 400  # Old versions of SQLite allow 999 parameters.


def open_scratch(database: Connected) -> sqlite3.Connection:
    """Open a temporary database. That for an encrypted folder stays in memory."""
    return sqlite3.connect("" if database.options.key is None else ":memory:", check_same_thread=False)


class Source:
    """The stored documents. `skips_conflicts` leaves those in conflict out of a listing; loading one raises."""

    def __init__(self, database: Connected, skips_conflicts: bool = False) -> None:
        self.database = database
        self._skips_conflicts = skips_conflicts

    def list_entries(self, collection: str) -> Generator[Entry]:
        """Yield an entry for each document of a collection, in any order."""
        with self.database.backend.scan(None, collection, "", 0, None, False) as scan:
            yield from scan.of(lambda stored: (folded(stored.id), len(stored.json)))
        if not self._skips_conflicts:
            yield from self._list_conflicts(collection)

    def _list_conflicts(self, collection: str) -> Iterator[Entry]:
        operations = self.database.backend.operations
        for skip in count(0, _CHUNK_ENTRIES):
            ids = operations.conflicted_ids(skip, _CHUNK_ENTRIES)
            for id in ids:
                if any(folded(name) == folded(collection) for *_, name in operations.conflict_versions(id)):
                    yield folded(id), 0
            if len(ids) < _CHUNK_ENTRIES:
                return

    def load(self, keys: Sequence[str]) -> dict[str, Stored | None]:
        """Return the latest version for each key, or None if the document is missing."""
        backend = self.database.backend
        versions: dict[str, Stored | None]
        if backend.is_local or not keys:
            versions = dict(zip(keys, map(self.database.read, keys), strict=True))
        else:
            versions = dict.fromkeys(keys)
            versions.update(backend.load(keys))
        return versions

    def generate_id(self, prefix: str) -> str:
        return self.database.backend.new_id(prefix)


class Backlog:
    """The keys that a migration has yet to do, in ascending order. `count` is their number."""

    def __init__(self, source: Source) -> None:
        self.count = 0
        self._source = source
        self._scratch = open_scratch(source.database)
        self._scratch.execute("create table entries (key text primary key, size integer) without rowid")
        self._rest: Iterator[Entry] = iter(())
        self._front: list[Entry] = []

    def fill(self, collection: str, after: str, keep_alive: Callable[[], None]) -> None:
        """List the keys of a collection that follow `after`, and call `keep_alive` frequently meanwhile."""
        with closing(self._source.list_entries(collection)) as entries:
            while chunk := list(islice(entries, _CHUNK_ENTRIES)):
                rows = ",".join(["(?,?)"] * len(chunk))
                self._scratch.execute(f"replace into entries values {rows}", list(chain.from_iterable(chunk)))
                keep_alive()
        (self.count,) = self._scratch.execute("select count(*) from entries where key > ?", [after]).fetchone()
        self._rest = self._scratch.execute("select key, size from entries where key > ? order by key", [after])

    def peek(self, count_max: int, size_bytes_max: int) -> list[str]:
        """Return the next keys, up to the one whose document reaches the size."""
        self._front += islice(self._rest, max(0, count_max - len(self._front)))
        keys = []
        total_bytes = 0
        for key, size_bytes in self._front[:count_max]:
            keys.append(key)
            total_bytes += size_bytes
            if total_bytes >= size_bytes_max:
                break
        return keys

    def advance(self, done_count: int) -> None:
        del self._front[:done_count]
        self.count -= done_count

    def close(self) -> None:
        self._scratch.close()
