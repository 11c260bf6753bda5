"""What a rename or a drop needs of the host of its database, which is a server or an embedding program."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any

from pynori.documents.database import Database
from pynori.documents.numbers import ID_PREFIX
from pynori.indexes.indexes import Indexes
from pynori.parts.collections.dependants import Dependant

# Returns the fields of a record to replace. It may be called several times, and must not change the record.
Change = Callable[[Mapping[str, Any]], Mapping[str, Any]]
ShardCall = Callable[..., Awaitable[Any]]  # takes the name of a method of `Contents`, and its arguments


class Site(ABC):
    """One open instance of a database. Belongs to its event loop."""

    indexes: Indexes

    @abstractmethod
    def record(self) -> Mapping[str, Any]:
        """Return the database's record, which the caller must not change."""

    @abstractmethod
    async def change_record(self, change: Change) -> None:
        """Change the record atomically and durably. If `change` raises, nothing is changed."""

    async def publish_record(self) -> None:  # noqa: B027
        """Have the other instances that share this one's order of writes follow the present record."""

    def runs_operations(self) -> bool:
        """Return whether this group of instances is the one that runs the operations of the whole database."""
        return True

    def shard_calls(self) -> list[ShardCall]:
        """Return a way to call each shard, or nothing if the database is not sharded."""
        return []

    async def skip_numbers(self, database: Database, tag: str, last: int) -> bool:
        """Durably give up the numbers of a tag up to `last`. Return False if another shard gives them out.

        This reserves a range after them. It is never given back, so no client can give back an earlier one either.
        """
        if database.neighbours is not None and not database.neighbours.holds(ID_PREFIX + tag):
            return False
        await database.next_hilo(tag, 0, None, "/", last)
        return True

    @abstractmethod
    def dependants(self) -> Iterable[Dependant]:
        """Return the subscriptions and the tasks."""

    @abstractmethod
    def check_renames(self) -> None:
        """Raise the reason why no rename can begin in this database, if there is one."""
