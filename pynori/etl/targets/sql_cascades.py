"""Decides whether deleting a row has to wait, because it would cascade to child rows that may be out of date.

Suppose an order is moved to another customer, and the old customer is then deleted. If the deletion reached the target
before the order's change, ON DELETE CASCADE would remove the order. So the deletion is *held* until the scripts that
load the child tables have caught up.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cached_property, partial
from itertools import product

from pynori.etl.script import Entry
from pynori.etl.targets.base import Unsent
from pynori.etl.targets.sql_tables import KeptRows, TargetTable


class UnsentChanges:
    """What the scripts of a task have not sent, while the transactions of one batch are committed.

    Most batches delete no row, so nothing is collected until a deletion asks.
    """

    def __init__(self, read_unsent: Callable[[], list[Unsent]], entries: Sequence[Entry]) -> None:
        self._read_unsent = read_unsent
        self._entries = entries
        self._committed: list[list[str]] = []  # the ids of each transaction since the last question

    @cached_property
    def _before_batch(self) -> list[Unsent]:
        return self._read_unsent()

    @cached_property
    def _unwritten_ids(self) -> set[str]:
        """The ids of this script's failed documents, and of the entries that are not committed yet."""
        this_script = self._before_batch[0]
        return {*this_script.failed_ids, *(change.id for change, _ in self._entries)}

    def note_commit(self, ids: list[str]) -> None:
        self._committed.append(ids)

    def after(self, ids: list[str]) -> list[Unsent]:
        """Return what each script has not sent once the documents with these ids are written too.

        The first item is for this script, whose `failed_ids` then include the entries that are not committed yet.
        """
        if not self._before_batch:
            return []
        while self._committed:
            self._unwritten_ids.difference_update(self._committed.pop())
        this_script, *others = self._before_batch
        return [this_script._replace(failed_ids=tuple(self._unwritten_ids.difference(ids))), *others]


class Cascades:
    """Decides, for one transaction, which deletions must wait. Its arguments are called when first needed.

    unsent: returns what each script of the task has not sent.
    task_tables: returns the tables of the task, by the names that its scripts use, in lower case.
    """

    def __init__(self, unsent: Callable[[], list[Unsent]], task_tables: Callable[[], dict[str, TargetTable]]) -> None:
        self._read_unsent = unsent
        self._read_tables = task_tables

    @cached_property
    def _unsent(self) -> list[Unsent]:
        return self._read_unsent()

    @cached_property
    def _tables(self) -> dict[str, TargetTable]:
        return self._read_tables()

    def must_wait(self, table: TargetTable, ids: Sequence[str], kept: KeptRows | None) -> bool:
        """Return whether the rows of these documents in a table cannot be deleted yet.

        They must wait if the deletion would cascade to a child table that may be out of date. That is so if a script
        which loads that table, or one below it, has not caught up with the deletion, or if the child rows belong to
        documents that have failed or are held. Child rows that the user cannot see are assumed to exist.

        kept: for a single document, the rows that are not being deleted.
        """
        if not any(script.early_ids or script.failed_ids or script.held_ids for script in self._unsent):
            return False
        cascading_keys = [reference for reference in table.references if reference.follows_deletion]
        if not cascading_keys:
            return False
        is_referred_to = partial(table.dialect.is_referred_to, table.relation, kept=kept)
        for reference, (name, child) in product(cascading_keys, self._tables.items()):
            if child.layout.name != reference.table:
                continue
            # Scripts of other tables are not waited for, since they may be waiting for this one.
            affected_tables = _with_descendants(name, self._tables)
            scripts_below = [script for script in self._unsent if script.tables & affected_tables]
            early_ids = [id for id in ids if any(id in script.early_ids for script in scripts_below)]
            if early_ids and (reference.hidden_oid or is_referred_to(early_ids, reference)):
                return True
            child_scripts = [script for script in self._unsent if name in script.tables]
            failed_ids = [id for script in child_scripts for id in script.failed_ids]
            # Where tables refer to each other in a circle, two held deletions could wait for each other.
            if not any(self._tables[descendant].is_parent_of([table]) for descendant in affected_tables):
                failed_ids += [id for script in child_scripts for id in script.held_ids]
            if failed_ids and (reference.hidden_oid or is_referred_to(ids, reference, (child.relation, failed_ids))):
                return True
        return False


def _with_descendants(name: str, tables: dict[str, TargetTable]) -> set[str]:
    """Return the name of a table, and those of the tables that refer to it, directly or through each other."""
    names = [name]
    for parent in names:  # The list grows while it is read, which makes this a breadth-first search.
        names += [child for child in tables if child not in names and tables[parent].is_parent_of([tables[child]])]
    return set(names)
