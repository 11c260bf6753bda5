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
from pynori.cdc.state import State
from pynori.cdc.writer import Writer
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
        return self.skips_initial_load or any(table.definition.patch for table in root.walk() if table is not root)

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


def take_fingerprints(writer: Writer, root: MappedTable, observations: Observations) -> bool:
    """Put into the state the fingerprints that later observations are compared with. Return whether they changed.

    The columns that `OtherColumns` maps are added to those that the documents may hold.
    """
    collection = writer.state.collections[root.collection]
    other_columns = {
        table.path: list(dict.fromkeys([*collection.other_columns_of(table.path), *table.other_columns]))
        for table in root.walk()
        if table.definition.other_columns != "Ignore"
    }
    collection.other_columns = other_columns or msgspec.UNSET
    before = collection.fingerprints
    collection.fingerprints = [observations[table].fingerprint() for table in root.walk()]
    return collection.fingerprints != before


def forget_former_columns(writer: Writer, table: MappedTable) -> None:
    """Note that a load has removed a table's former columns from the documents, unless it has left some unwritten."""
    collection = writer.state.collections[table.collection]
    unwritten = {failure.collection for failure in writer.failures.values()}
    unwritten.update(name for name, _ in [*writer.postponed, *writer.state.refreshing])
    if table.collection not in unwritten and collection.other_columns and table.path in collection.other_columns:
        collection.other_columns[table.path] = table.other_columns


def invalidate(writer: Writer, root: MappedTable, reason: str) -> None:
    """Note in the state that a root table has to be loaded again."""
    log.info("cdc", f"the collection '{root.collection}' is loaded again: {reason}", db=writer.database.name)
    writer.state.collections[root.collection].digest = ""
