"""Finds two documents that break a unique rule, in memory that does not grow with their number."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import closing
from hashlib import blake2b

from pynori.documents.unique_rules import UniqueRule, value_under
from pynori.importer.cover import Cover
from pynori.importer.scratch import scratch_database


def find_duplicate(rule: UniqueRule, documents: Iterable[tuple[str, bytes]], cover: Cover) -> tuple[str, str] | None:
    """Return the names of two documents with the same value, or None. Each is given as its name and its JSON."""
    with closing(scratch_database()) as scratch:
        scratch.execute("create table owners (value primary key, name) without rowid")
        for name, json in documents:
            if (value := value_under(rule, json)) is None:
                continue
            key = blake2b(cover.hide(value), digest_size=16).digest()
            added = scratch.execute("insert or ignore into owners values (?, ?)", (key, cover.hide(name.encode())))
            if not added.rowcount:
                (owner,) = scratch.execute("select name from owners where value = ?", (key,)).fetchone()
                return cover.show(owner).decode(), name
    return None
