"""Decides whether the documents of a root table still match the source, or have to be loaded again.

They become *stale* when rows change without a message in the stream, which `fingerprints.py` detects. The usual remedy
is a reload. `Sparing` describes the tasks that only get a warning instead.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

import msgspec

from pynori.cdc.fingerprints import Observation
from pynori.cdc.mapping import MappedTable
from pynori.cdc.state import CollectionState, State
from pynori.cdc.stored import find_addition, find_occupied
from pynori.cdc.writer import Writer
from pynori.errors import OperationFailed
from pynori.js_syntax.facts import facts_of
from pynori.runtime.reporting import log
from pynori.sql.postgresql import Session
from pynori.upgrade.cdc import why_stale_without_fingerprints

Observations = Mapping[MappedTable, Observation]
SHARED = "another CDC sink fills the collection too"


@dataclass(frozen=True, slots=True)
class Sparing:
    """Keeps a migration from causing a reload that would remove what the source cannot give back.

    The task goes on instead, and warns until it is reset or the warning is discarded.
    """

    skips_initial_load: bool  # so there may be documents without a row
    discards: int  # how often a user has discarded the task's failures

    def applies_to(self, root: MappedTable) -> bool:
        """Return whether a reload of a root table could lose data.

        A skipped initial load allows documents without a row. With a patch of an embedded table, a load removes the
        properties that are not mapped.
        """
        return self.skips_initial_load or root.has_embedded_scripts

    def note(self, writer: Writer, root: MappedTable, reason: str) -> None:
        """Log and store the warning that a collection may be stale. It holds until `discards` changes."""
        log.warn("cdc", f"the collection '{root.collection}' may be stale: {reason}", db=writer.database.name)
        writer.state.collections[root.collection].staleness = self.discards, reason

    def is_noted(self, state: State, root: MappedTable) -> bool:
        """Return whether a root table's collection has a warning that no user has discarded."""
        staleness = state.collections[root.collection].staleness
        return staleness is not msgspec.UNSET and staleness[0] == self.discards

    def warnings(self, state: State) -> tuple[str, ...]:
        """Return a warning for each collection that may be stale."""
        return tuple(
            f"the collection '{name}' may be stale ({collection.staleness[1]})"
            for name, collection in state.collections.items()
            if collection.staleness is not msgspec.UNSET and collection.staleness[0] == self.discards
        )


def why_stale(session: Session, writer: Writer, root: MappedTable, observations: Observations) -> str:
    """Return why a root table that the state knows has to be loaded again, or "" if it need not."""
    fingerprints = writer.state.collections[root.collection].fingerprints
    for index, table in enumerate(root.walk()):
        if fingerprints is msgspec.UNSET:
            reason = why_stale_without_fingerprints(writer, table)
        else:
            reason = observations[table].why_changed(session, fingerprints[index])
        if reason:
            return f"table '{table.source.title}': {reason}"
    return ""


def check_reload(writer: Writer, state: State, root: MappedTable) -> None:
    """Raise OperationFailed if a reload would start documents over that have properties of the application."""
    if not root.has_embedded_scripts or root.collection not in state.collections:
        return
    scripts = (script for table in root.walk() for script in (table.definition.patch, table.definition.on_delete.patch))
    assigned = facts_of(*scripts).assigned_properties
    tracked = state.collections[root.collection].other_columns_of
    names = {
        table: {*table.mapped_names(), *assigned, *(column.name for column in tracked(table.path))}
        for table in root.walk()
    }
    if addition := find_addition(writer.holdings, root, names):
        id, name = addition
        raise OperationFailed(
            f"the collection '{root.collection}' has to be loaded again. Since an embedded table has a 'Patch', that "
            f"removes the properties that are not mapped, such as '{name}' in '{id}'. Reset the task to allow it."
        )


def take_fingerprints(writer: Writer, root: MappedTable, observations: Observations) -> bool:
    """Put into the state the fingerprints that later observations are compared with. Return whether they changed.

    The tracked columns are added to those that the documents may hold. Raises: OperationFailed.
    """
    collection = writer.state.collections[root.collection]
    if collection.fingerprints is not msgspec.UNSET:
        track_listed_columns(collection, root)
    for table in root.walk():
        _check_new_columns(writer, table)
    other_columns = {
        table.path: list(dict.fromkeys(columns))
        for table in root.walk()
        if (columns := [*collection.other_columns_of(table.path), *table.tracked_columns()])
    }
    collection.other_columns = other_columns or msgspec.UNSET
    before = collection.fingerprints
    collection.fingerprints = [observations[table].fingerprint() for table in root.walk()]
    return collection.fingerprints != before


def track_listed_columns(collection: CollectionState, root: MappedTable) -> None:
    """If a loaded root table has just got `OtherColumns`, track what it lists, so that the rest is checked as new."""
    if not collection.other_columns_of(root.path):
        listed = [column for column in root.tracked_columns() if column not in root.other_columns]
        if listed:
            collection.other_columns = {**(collection.other_columns or {}), root.path: listed}


def _check_new_columns(writer: Writer, table: MappedTable) -> None:
    """Raise OperationFailed if a column that `OtherColumns` maps for the first time would overwrite another's value."""
    known = writer.state.collections[table.collection].other_columns_of(table.path)
    written = {(column.name, column.type == "Attachment") for column in known}
    new = [column for column in table.other_columns if (column.name, column.type == "Attachment") not in written]
    if known and new and (occupied := find_occupied(writer.holdings, table, new)):
        id, column = occupied
        raise OperationFailed(
            f"the new column '{column.column}' of '{table.source.title}' would overwrite '{column.name}' in documents "
            f"such as '{id}'. Add the column to the table's 'Columns': with another 'Name' to keep both, or with this "
            "one to overwrite."
        )


def forget_former_columns(writer: Writer, table: MappedTable) -> None:
    """Note that a load has removed a table's former columns from the documents, unless it has left some unwritten."""
    collection = writer.state.collections[table.collection]
    unwritten = {failure.collection for failure in writer.failures.values()}
    unwritten.update(name for name, _ in [*writer.postponed, *writer.state.refreshing])
    if table.collection not in unwritten and collection.other_columns and table.path in collection.other_columns:
        collection.other_columns[table.path] = table.tracked_columns()


def invalidate(writer: Writer, root: MappedTable, reason: str) -> None:
    """Note in the state that a root table has to be loaded again."""
    log.info("cdc", f"the collection '{root.collection}' is loaded again: {reason}", db=writer.database.name)
    writer.state.collections[root.collection].digest = ""
