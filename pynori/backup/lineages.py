"""Tells apart the backups of different databases that have the same name and share a destination.

A *lineage* is a database together with the databases that have replaced it, as a restore does. One database has
replaced another if it has seen the writes of that one, and the other has made no backup since. Change vectors show the
first, because they keep the ids of all instances that have ever written. A database without writes has no change
vector, so a restore records it by name.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from hashlib import sha256

from pynori.backup.files import Summary
from pynori.upgrade.backup import continues_without_group

EMPTY_ANCESTOR_POSITION = "empty ancestor/"  # Followed by the `identity_of` a backup without a change vector.


@dataclass(frozen=True, slots=True)
class _Database:
    """The backups of one database, oldest first. Those that name no group are collected by instance instead."""

    summaries: list[Summary]

    def follows(self, earlier: _Database) -> bool:
        """Return whether this is the same database as one whose backups began earlier, or has replaced it."""
        first, earlier_last = self.summaries[0], earlier.summaries[-1]
        if first.database != earlier_last.database:
            return False
        own_writers = _writers_of(self.summaries[-1])
        earlier_writers = next(filter(None, map(_writers_of, earlier.summaries)), set())
        has_seen = bool(earlier_writers) and earlier_writers <= own_writers
        has_seen = has_seen or identity_of(earlier_last) in self.summaries[-1].empty_ancestors
        if first.group and earlier_last.group:
            return has_seen and earlier_last.made_at <= first.made_at
        return continues_without_group(first, earlier_last, has_seen)


def identity_of(summary: Summary) -> str:
    """Return the id that the backups of one database share."""
    return summary.group or summary.database_id


def _writers_of(summary: Summary) -> set[str]:
    """Return the ids of the instances in a backup's change vector."""
    return {entry.partition("-")[2].strip() for entry in summary.change_vector.split(",") if entry}


def name_lineages(summaries: Iterable[Summary]) -> dict[str, str]:
    """Return the name of each backup's lineage, by the id of the backup."""
    by_database: defaultdict[tuple[str, str], list[Summary]] = defaultdict(list)
    for summary in sorted(summaries, key=lambda summary: summary.made_at):
        by_database[summary.database, identity_of(summary)].append(summary)
    latest: dict[str, _Database] = {}  # of each lineage
    names: dict[str, str] = {}
    for (_, id), own_summaries in by_database.items():
        database = _Database(own_summaries)
        followed = (name for name, earlier in reversed(latest.items()) if database.follows(earlier))
        name = next(followed, sha256(id.encode()).hexdigest()[:8])
        latest[name] = database
        names |= {summary.id: name for summary in own_summaries}
    return names
