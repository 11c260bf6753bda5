"""Reads the backups of earlier releases. `backup/FORMAT.md` lists the versions.

All versions have one layout, and a field that a version lacks has its default. The engine upgrades the tables that a
restore has filled. What remains is here.
"""

from __future__ import annotations

from typing import Any

from pynori.backup.files import Summary


def continues_without_group(first: Summary, earlier: Summary, has_seen_earlier: bool) -> bool:
    """Return whether two backups are of one lineage, if one of them is from before 0.5.0 and names no group.

    The instances of one database take turns, and such files do not say that they belong together.
    """
    return has_seen_earlier or first.database_id == earlier.database_id


def without_malformed_schemas(record: dict[str, Any]) -> dict[str, Any]:
    """Return a database's record without a `SchemaValidation` that is no object. Releases up to 0.2.0 stored any."""
    return record if isinstance(record.get("SchemaValidation"), dict) else {**record, "SchemaValidation": None}
