"""Creates and closes the parts (`part.py`) of an open database.

`Parts` creates those that every database has, whether in a server or embedded. Its owner adds its own: a server adds
replication and backups, for example.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any, TypeVar

from pynori.documents.collection_operations import has_unfinished
from pynori.documents.database import Database
from pynori.documents.time_rules import TIME_RULES
from pynori.parts.catalog import DatabaseCatalog, checked_catalog
from pynori.parts.compression import DatabaseCompression, checked_compression
from pynori.parts.expiration import TimeRules, checked_configuration, rules_of
from pynori.parts.part import Part
from pynori.parts.revisions import REVISION_FIELDS, DatabaseRevisions
from pynori.parts.runner import Host, TaskRunner
from pynori.parts.schemas import DatabaseSchemas, checked_schemas
from pynori.parts.series_policies import SeriesPolicies, checked_series, has_policies

P = TypeVar("P", bound=Part)

# The fields of a database's record that configure these parts, each with a function that validates a value and fills in
# its defaults.
CONFIGURATIONS: Mapping[str, Callable[[Mapping[str, Any]], dict[str, Any]]] = {
    **{rule.record_field: partial(checked_configuration, rule) for rule in TIME_RULES},
    **REVISION_FIELDS,
    "TimeSeries": checked_series,
    "SchemaValidation": checked_schemas,
    "DocumentsCompression": checked_compression,
    "Catalog": checked_catalog,
}


class Parts:
    """The parts of one open database, in the order in which they open. Belongs to its event loop."""

    def __init__(self, database: Database, host: Host) -> None:
        self._owner = database.owner
        self._parts: list[Part] = []
        self.tasks = TaskRunner(host, database.name)
        self.catalog = self.add(DatabaseCatalog(database))
        self.add(DatabaseSchemas(database))
        self.add(DatabaseCompression(database))
        self.revisions = self.add(DatabaseRevisions(database, self.tasks))
        self.time_rules = self.add(TimeRules(database, self.tasks))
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
    """Return whether these parts have work to do even while nobody uses the database, so that it must stay loaded."""
    return bool(rules_of(record)) or has_policies(record) or has_unfinished(record)
