"""What a database has beside its documents: the record, index definitions, identities and compare-exchange values."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from pynori.errors import InvalidArgument
from pynori.indexes.indexes import Indexes


@dataclass(frozen=True, slots=True)
class Catalog:
    """For an export. record: in the form of a dump. values: keys with their JSON, read in the export's thread."""

    indexes: Mapping[str, Any]
    automatic_indexes: Mapping[str, Any]
    record: Mapping[str, Any] | None = None
    identities: Mapping[str, int] = field(default_factory=dict)
    values: Iterable[tuple[str, bytes]] = ()
    subscriptions: Iterable[Mapping[str, Any]] = ()  # their entries


class CatalogTarget:
    """For an import, on the event loop. This one is of a folder, which has only indexes; a server has the rest too."""

    def __init__(self, indexes: Indexes) -> None:
        self.indexes = indexes

    async def put_record_part(self, name: str, value: Any) -> None:
        """name: a field of the record."""
        raise InvalidArgument("only a server has this part of the database record")

    async def put_subscription(self, state: Mapping[str, Any]) -> None:
        """state: RavenDB's SubscriptionState."""
        raise InvalidArgument("this target has no subscriptions")

    async def put_identity(self, name: str, last: int) -> None:
        raise InvalidArgument("a folder has no identities")

    async def put_value(self, key: str, json: str | None) -> None:
        """json: None deletes the value."""
        if json is not None:
            raise InvalidArgument("a folder has no compare-exchange values")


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
