"""What the benchmark asks of a product.

Each client is written once, as coroutines, for both its blocking and its asyncio driver. With the blocking one, they
never suspend. That adds less than a microsecond to a call, equally for all products.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol

import msgspec

Fields = dict[str, Any]
PAGE_SIZE = 20
NEIGHBOUR_COUNT = 10
DIMENSIONS = 128


@dataclass(frozen=True, eq=False)
class Table:
    name: str
    kind: type
    index: tuple[str, ...] = ()  # the fields of one compound index
    is_unique: bool = False  # of that index
    generates_ids: bool = False
    has_vectors: bool = False  # in the field `embedding`

    def id(self, number: int) -> str:
        return f"{self.name}/{number:09}"


# Changes the documents that a transaction has read, and returns a new one with its table and id.
Change = Callable[..., tuple[Table, str, Any]]


class Style(NamedTuple):
    """How a program uses its database."""

    is_async: bool
    is_typed: bool

    def __str__(self) -> str:
        return f"{'asyncio' if self.is_async else 'blocking'}-{'classes' if self.is_typed else 'dicts'}"

    def value(self, table: Table, fields: Fields) -> Any:
        """Return a document in the form in which the program holds it."""
        return msgspec.convert(fields, table.kind) if self.is_typed else fields

    def result(self, returned: Any) -> Awaitable[Any]:
        """Make what a driver's method has returned awaitable."""
        return returned if self.is_async else _ready(returned)


async def _ready(value: Any) -> Any:
    return value


def fields_of(value: Any) -> Fields:
    """Return the fields of a dict or a dataclass. Changing them changes the value."""
    return value if isinstance(value, dict) else vars(value)


class Client(Protocol):
    """What one caller uses. Each write is durable when it returns."""

    async def get(self, table: Table, id: str) -> Any: ...
    async def put(self, table: Table, id: str, value: Any) -> None: ...
    async def set_field(self, table: Table, id: str, name: str, value: Any) -> None: ...
    async def delete(self, table: Table, id: str) -> None: ...
    async def scan(self, table: Table, after_id: str, limit: int) -> list[Any]: ...
    async def count(self, table: Table) -> int: ...

    async def insert(self, table: Table, id: str, value: Any) -> bool:
        """Create a document. Return False if another one has its unique value."""

    async def load(self, table: Table, values: list[Any]) -> None:
        """Store many new documents. Unless the table generates ids, those are in the field `key`."""

    async def find(self, table: Table, value: Any) -> list[Any]:
        """Return the documents with a value in the indexed field."""

    async def page(self, table: Table, value: Any) -> list[Any]:
        """Of the documents with a value in the first indexed field, return those that are highest in the second."""

    async def claim(self, table: Table) -> Any:
        """Change the `state` of the new job with the lowest `number` to running, and return that job."""

    async def transact(self, reads: dict[Table, list[str]], change: Change) -> Any:
        """Atomically pass a list of documents for each table to `change`, and store them and its new document.

        The ids are sorted. Return the new document.
        """


class VectorClient(Client, Protocol):
    async def nearest(self, table: Table, vector: Any, group: int | None) -> list[int]:
        """Read the documents that are nearest by cosine, within a `group` if one is given. Return their `number`."""


class Store(Protocol):
    """A running product."""

    version: str
    server_pid: int | None
    has_asyncio: bool
    has_vectors: bool  # Its clients are `VectorClient`s.

    def create(self, table: Table, documents: dict[str, Fields]) -> None: ...
    async def connect(self, stack: AsyncExitStack, style: Style, caller_count: int) -> list[Client]: ...
