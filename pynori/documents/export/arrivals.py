"""Decides whether what a file brings may join a collection, by the migrations that each side has been through.

**Invariant:** an import never leaves documents with different histories in one collection, nor a record of a migration
beside documents for which it is not true. Dumps and JSON lines both describe their content as an `Arrival` for each
collection, unless they say nothing of migrations.
"""

from __future__ import annotations

import msgspec

from pynori.documents.catalog import PastMigrations


class Arrival(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    """What an import would bring to one collection."""

    migrations: PastMigrations = PastMigrations()  # that the file's documents have been through
    recorded: tuple[str, ...] = ()  # those of them whose records the import stores too
    writes: bool = False  # whether it would add or change a document
    known_count: int = 0  # of the stored documents that it would replace, or that are equal to the file's

    def against_records(self, records: PastMigrations) -> list[str]:
        """Return the migrations whose stored records would stay, and would be untrue for the new documents."""
        if not self.writes:
            return []
        return [name for name in records.names if name not in self.recorded and self._differs(name, records)]

    def against_documents(self, own: PastMigrations) -> list[str]:
        """Return the migrations that set the arrival apart from stored documents which the file does not have."""
        if not self.writes:
            return [name for name in self.recorded if _progress(self.migrations, name) != _progress(own, name)]
        return [name for name in self.migrations.merged(own).names if self._differs(name, own)]

    def _differs(self, name: str, own: PastMigrations) -> bool:
        """A migration that is half done on both sides may have reached different documents."""
        return name in own.half_done or _progress(self.migrations, name) != _progress(own, name)

    def describe_obstacle(self, collection: str, name: str, own: PastMigrations, lone_record_id: str) -> str:
        """Return the message that refuses the import because of a migration, with the choices.

        `lone_record_id` is the id of its record if only that is in the way, and "" if stored documents are.
        """
        choices = []
        if name in self.migrations.half_done:
            choices.append("Finish it in the source, and export again.")
        elif name not in self.migrations.names:
            choices.append("Run it in the source or in a new database that has the file, and export from there.")
        if lone_record_id:
            choices.append(f"To run it here after the import, first call db.delete({lone_record_id!r}).")
        elif name not in own.names or name in own.half_done:
            choices.append("Run it here before the import, or import into a new database.")
        return (
            f"the migration '{name}' of '{collection}' {_progress(self.migrations, name)} in the source of the file, "
            f"and {_progress(own, name)} in this database, so it would skip documents or change them twice. "
            f"Nothing was stored. {' '.join(choices)} Where no document needs it, record it as done instead, as the "
            "manual shows under 'Imported collections'."
        )


def _progress(migrations: PastMigrations, name: str) -> str:
    if name in migrations.half_done:
        return "is half done"
    return "has finished" if name in migrations.names else "has not run"
