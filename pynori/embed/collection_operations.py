"""Runs the renames and drops of an embedded database (`pynori/parts/collections/`)."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from typing import Any

from pynori.cluster.commands.subscriptions import RECORD_FIELD
from pynori.documents.database import Database
from pynori.embed.parts import EmbeddedParts
from pynori.errors import OperationFailed
from pynori.indexes.indexes import Indexes
from pynori.parts.collections.dependants import Dependant, subscription_dependants
from pynori.parts.collections.part import CollectionOperations
from pynori.parts.collections.site import Change, Site


class FolderSite(Site):
    """A database in a folder or in memory."""

    def __init__(self, embedded: EmbeddedParts, indexes: Indexes) -> None:
        self.indexes = indexes
        self._embedded = embedded

    def record(self) -> Mapping[str, Any]:
        return self._embedded.record

    async def change_record(self, change: Change) -> None:
        await self._embedded.replace_fields(change(self._embedded.record))

    async def skip_numbers(self, database: Database, tag: str, last: int) -> bool:
        await asyncio.to_thread(self._embedded.skip_numbers, tag, last)
        return True

    def dependants(self) -> Iterable[Dependant]:
        return subscription_dependants(self._embedded.record.get(RECORD_FIELD, ()))

    def check_renames(self) -> None:
        if self._embedded.belongs_to_server:
            raise OperationFailed("this folder belongs to a server, which stores its settings. Rename it there.")


def part_of(embedded: EmbeddedParts, indexes: Indexes) -> CollectionOperations:
    """Return the part, which the first call starts. Call it on the event loop."""
    for part in embedded.parts:
        if isinstance(part, CollectionOperations):
            return part
    site = FolderSite(embedded, indexes)
    started = embedded.parts.add(CollectionOperations(embedded.database, embedded.parts.tasks, site))
    started.follow(embedded.record)
    return started
