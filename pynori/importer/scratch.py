"""Temporary SQLite tables, for what an import has to remember about each row."""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence

import msgspec

from pynori.importer.cover import Cover
from pynori.text.filters import lower


def scratch_database() -> sqlite3.Connection:
    """Open an SQLite database in an unnamed temporary file, for data that grows with the size of the import."""
    connection = sqlite3.connect("")
    connection.executescript("pragma journal_mode = off; pragma temp_store = file")
    return connection


class IdSet:
    """A case-insensitive set of ids."""

    def __init__(self, cover: Cover) -> None:
        self._cover = cover
        self._scratch = scratch_database()
        self._scratch.execute("create table ids (id primary key) without rowid")
        self._is_empty = True

    def close(self) -> None:
        self._scratch.close()

    def add(self, ids: Sequence[str]) -> list[bool]:
        """Add ids. Return for each whether it was there already, or comes earlier in the list."""
        keys = self._keys(ids)
        listed = msgspec.json.encode(keys).decode()
        taken = self._taken(listed)
        self._scratch.execute("insert or ignore into ids select value from json_each(?)", [listed])
        self._is_empty = self._is_empty and not ids
        is_repeated = []
        for key in keys:
            is_repeated.append(key in taken)
            taken.add(key)
        return is_repeated

    def others(self, ids: list[str]) -> list[str]:
        """Return those of some ids that are not in the set."""
        if self._is_empty:
            return ids
        keys = self._keys(ids)
        taken = self._taken(msgspec.json.encode(keys).decode())
        return [id for id, key in zip(ids, keys, strict=True) if key not in taken]

    def _taken(self, listed: str) -> set[str]:
        return {key for (key,) in self._scratch.execute("select value from json_each(?) where value in ids", [listed])}

    def _keys(self, ids: Sequence[str]) -> list[str]:
        keys = list(map(lower, ids))
        return [self._cover.hide(key.encode()).decode() for key in keys] if self._cover.is_encrypted else keys
