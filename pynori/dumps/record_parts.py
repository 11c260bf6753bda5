"""The fields of a dump's record: which of them say something, and how the options name them."""

from __future__ import annotations

from typing import Any

# They describe the database that was exported, not its content.
BOOKKEEPING = ("DatabaseName", "Encrypted", "UnusedDatabaseIds", "IndexesHistory", "SupportedFeatures")
# Before `Analyzers` and `Sorters` that Pynori has exported. RavenDB would try to compile them as C#.
OWN_PREFIX = "Pynori"
_OPTIONS = {
    "RevisionsForConflicts": "Revisions", "RevisionsBin": "Revisions", "GenAis": "GenAiEtls",
    "Integrations": "PostgreSQLIntegration",
}  # fmt: skip


def option_of(field: str) -> str:
    """Its name in `OperateOnDatabaseRecordTypes`."""
    return _OPTIONS.get(field, field.removeprefix(OWN_PREFIX))


def is_set(field: str, value: Any) -> bool:
    """Whether it says more than the record of a new database."""
    if field == "DocumentsCompression" and isinstance(value, dict):
        return bool(value.get("Collections") or value.get("CompressAllCollections"))
    return bool(value) and value != "Unlock"
