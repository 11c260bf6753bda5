"""Reads the record of an embedded database when it is opened, and imports little for a folder that has none."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final, NamedTuple

from pynori.documents.catalog import FIELD, Catalog, CatalogChange
from pynori.errors import Corrupt, StorageFailed
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import CONFIGURATION, RULES_FILE
from pynori.security.keys import Key
from pynori.upgrade.embed import EmbeddedFolder, with_old_rules

_OPERATIONS: Final = "CollectionOperations"


class FolderRecord(NamedTuple):
    fields: dict[str, Any]
    catalog: Catalog
    has_all_rules: bool = True  # Otherwise some may be in a damaged file, and the writer keeps its stored ones.

    @property
    def needs_parts(self) -> bool:
        """Whether the record asks for more than the writer does by itself."""
        return bool(self.fields.keys() - {FIELD, _OPERATIONS})

    @property
    def unfinished_ids(self) -> list[str]:
        """The ids of the renames and drops that were interrupted."""
        if _OPERATIONS not in self.fields:
            return []
        from pynori.documents.collection_operations import operations_in

        return [operation.order.id for operation in operations_in(self.fields) if not operation.has_ended]

    def save_change(self, change: CatalogChange, directory: Path | None, key: Key | None) -> FolderRecord:
        """Durably change the catalog in a way that concerns neither the writer nor a part, and return the result."""
        catalog = self.catalog.after(change)
        fields = {**self.fields, FIELD: catalog.to_json()}
        if directory is not None:
            from pynori.embed.configuration import require_own_configuration, save_configuration

            require_own_configuration(directory)
            save_configuration(directory, fields, key)
        return FolderRecord(fields, catalog)


def read_record(directory: Path | None, database_id: str, key: Key | None) -> FolderRecord:
    """Return the record of a folder, or an empty one for a database in memory. Raises Corrupt or StorageFailed."""
    fields: dict[str, Any] = {}
    if directory is None:
        return FolderRecord(fields, Catalog())
    if any(filesystem.exists(directory / name) for name in (CONFIGURATION, RULES_FILE)):
        from pynori.embed.configuration import read_configuration

        fields = read_configuration(directory, key)
    has_all_rules = True
    try:
        fields = with_old_rules(fields, EmbeddedFolder(directory, key), database_id)
    except Corrupt, StorageFailed:  # Queries report it.
        has_all_rules = FIELD in fields
    return FolderRecord(fields, Catalog.of(fields.get(FIELD)), has_all_rules)
