"""Finds the database's own data from which a new rule in a dump's record would remove something.

Such rules are expiration, the retention of time series, and limits on revisions. A document is the database's *own*
unless it came from this dump. Time series and revisions always are, since they can grow while their document stays the
same.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterator, Mapping
from contextlib import closing
from typing import Any, NamedTuple

from pynori_core.documents import DocumentSnapshot, StreamItem, key_of

from pynori import limits
from pynori.documents.database import Database
from pynori.documents.export.versions import heads_of
from pynori.documents.flagged_revisions import is_in_bin
from pynori.documents.kinds import Flag, Kind
from pynori.documents.series.configuration import ENDLESS
from pynori.documents.time_rules import EXPIRATION, due_ticks
from pynori.parts.assembly import CONFIGURATIONS
from pynori.parts.revisions import AGE, COUNT

Configuration = Mapping[str, Any]


class Removal(NamedTuple):
    """A rule that removes data. `governs` tells whether it applies to a row of `kind`, where None means a document."""

    name: str
    kind: Kind | None
    governs: Callable[[DocumentSnapshot, StreamItem], bool]


def new_removals(field: str, stored: Configuration | None, value: object) -> list[Removal]:
    """Return the rules that remove data in a field of a dump's record, unless the database has its own in their place.

    Raises BadRequest if the value is invalid.
    """
    if field not in CONFIGURATIONS or not isinstance(value, dict):
        return []
    imported = CONFIGURATIONS[field](value)
    if field in ("Revisions", "TimeSeries"):
        return list(_by_collection(field, stored or {}, imported))
    if stored or imported.get("Disabled"):
        return []
    if field == EXPIRATION.record_field:
        return [Removal(field, None, lambda snapshot, row: due_ticks(snapshot, row.id, EXPIRATION) is not None)]
    if field == "RevisionsBin":
        return [Removal(field, Kind.REVISION, is_in_bin)]
    if field == "RevisionsForConflicts" and _limits_revisions(imported):
        return [Removal(field, Kind.REVISION, lambda _, row: bool(row.item_flags & (Flag.CONFLICTED | Flag.RESOLVED)))]
    return []


def _by_collection(field: str, stored: Configuration, imported: Configuration) -> Iterator[Removal]:
    if stored.get("Default"):
        return
    kind, removes = (Kind.REVISION, _limits_revisions) if field == "Revisions" else (Kind.SERIES, _limits_entries)
    stored_keys = set(map(key_of, stored.get("Collections") or ()))
    rules = imported.get("Collections") or {}

    def removal_in(collection: str) -> Removal:
        key = key_of(collection)
        return Removal(f"the rule of '{collection}' in {field}", kind, lambda _, row: key_of(row.collection) == key)

    for collection, rule in rules.items():
        if key_of(collection) not in stored_keys and removes(rule):
            yield removal_in(collection)
    if removes(imported.get("Default")):
        named_keys = stored_keys | set(map(key_of, rules))
        yield Removal(f"the default rule in {field}", kind, lambda _, row: key_of(row.collection) not in named_keys)


def _limits_revisions(rule: Configuration | None) -> bool:
    if not rule or rule["Disabled"]:
        return False
    return rule[COUNT] is not None or rule[AGE] is not None or rule["PurgeOnDelete"]


def _limits_entries(rule: Configuration | None) -> bool:
    if not rule or rule.get("Disabled"):
        return False
    retention = (rule.get("RawPolicy") or {}).get("RetentionTime") or {}
    return 0 < int(retention.get("Value", 0)) < ENDLESS


def own_example(database: Database, removal: Removal, imported_ids: Container[int]) -> str | None:
    """Return the id of a document with own data that a rule governs, or None.

    `imported_ids` has the `id_digest`s of the documents that came from the dump. It reads only this instance,
    so it cannot answer for a sharded database.
    """
    with closing(database.snapshot()) as snapshot:
        for row in _documents_of(database) if removal.kind is None else heads_of(snapshot, removal.kind):
            is_imported = removal.kind is None and id_digest(row.id) in imported_ids
            if not row.deleted and not is_imported and removal.governs(snapshot, row):
                return row.id
    return None


def id_digest(id: str) -> int:
    return hash(key_of(id))


def _documents_of(database: Database) -> Iterator[StreamItem]:
    etag = 0
    while heads := database.heads_since(etag, limits.DUMP_STEP_ITEMS):
        yield from heads
        etag = heads[-1].etag
