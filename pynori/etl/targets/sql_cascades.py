"""Tells whether a deletion has to wait, because it would cascade to rows of the task that may be out of date.

Such a row may belong to a document that has been moved to another parent already, by a change that has yet to arrive.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cached_property, partial
from itertools import product

from pynori.etl.targets.base import Unsent
from pynori.etl.targets.sql_tables import KeptRows, TargetTable


class Cascades:
    """Belongs to one transaction. Its arguments are called when they are first needed.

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
        """Return whether the rows of these documents must stay. kept: those of a single document that stay anyway."""
        if not any(script.early_ids or script.failed_ids or script.held_ids for script in self._unsent):
            return False
        following = [reference for reference in table.references if reference.follows_deletion]
        is_referred_to = partial(table.dialect.is_referred_to, table.relation, kept=kept)
        for reference, (name, child) in product(following, self._tables.items() if following else ()):
            if child.layout.name != reference.table:
                continue
            # Scripts of other tables are not waited for, since they may be waiting for this one.
            reached = _with_descendants(name, self._tables)
            scripts_below = [script for script in self._unsent if script.tables & reached]
            early = [id for id in ids if any(id in script.early_ids for script in scripts_below)]
            if early and (reference.hidden_oid or is_referred_to(early, reference)):
                return True
            scripts = [script for script in self._unsent if name in script.tables]
            failed_ids = [id for script in scripts for id in script.failed_ids]
            # Where tables refer to each other in a circle, two held deletions could wait for each other.
            if not any(self._tables[descendant].is_parent_of([table]) for descendant in reached):
                failed_ids += [id for script in scripts for id in script.held_ids]
            if failed_ids and (reference.hidden_oid or is_referred_to(ids, reference, (child.relation, failed_ids))):
                return True
        return False


def _with_descendants(name: str, tables: dict[str, TargetTable]) -> set[str]:
    """Return the name of a table, and those of the tables that refer to it, directly or through each other."""
    names = [name]
    for parent in names:
        names += [child for child in tables if child not in names and tables[parent].is_parent_of([tables[child]])]
    return set(names)
