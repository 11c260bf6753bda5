"""Assembles an open database from parts. A part that is listed in `Parts` is in every server and embedded database.

The owner adds those that only it has: a server replication and backups, for example.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any, TypeVar

from pynori.documents.database import Database
from pynori.documents.time_rules import TIME_RULES
from pynori.parts.expiration import TimeRules, checked_configuration, rules_of
from pynori.parts.part import Part
from pynori.parts.revisions import REVISION_FIELDS, DatabaseRevisions
from pynori.parts.runner import Host, TaskRunner
from pynori.parts.schemas import DatabaseSchemas, checked_schemas
from pynori.parts.series_policies import SeriesPolicies, checked_series, has_policies

P = TypeVar("P", bound=Part)

# The fields of a record that configure these parts. Each function returns the complete value, or raises.
CONFIGURATIONS: Mapping[str, Callable[[Mapping[str, Any]], dict[str, Any]]] = {
    **{rule.record_field: partial(checked_configuration, rule) for rule in TIME_RULES},
    **REVISION_FIELDS,
    "TimeSeries": checked_series,
    "SchemaValidation": checked_schemas,
}


class Parts:
    """The parts of one open database, in the order in which they open. Belongs to its event loop."""

    def __init__(self, database: Database, host: Host) -> None:
        self._owner = database.owner
        self._parts: list[Part] = []
        self.tasks = TaskRunner(host, database.name)
        self.add(DatabaseSchemas(database))
        self.revisions = self.add(DatabaseRevisions(database, self.tasks))
        self.add(TimeRules(database, self.tasks))
        self.add(SeriesPolicies(database, self.tasks))

    def add(self, part: P) -> P:
        self._owner.check()
        self._parts.append(part)
        return part

    def remove(self, part: Part) -> None:
        self._owner.check()
        self._parts.remove(part)

    def __iter__(self) -> Iterator[Part]:
        return iter((*self._parts, self.tasks))

    async def close(self) -> None:
        """End the tasks, which may use any part. Then close the parts, the last one first."""
        for part in reversed(list(self)):
            await part.close()


def has_periodic_work(record: Mapping[str, Any]) -> bool:
    """Whether these parts work for a database that nobody uses, so that it has to stay loaded."""
    return bool(rules_of(record)) or has_policies(record)
