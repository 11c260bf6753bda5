"""What PostgreSQL and SQLite share: tables of an id and a JSON body, with indexes on expressions.

msgspec converts between JSON and the program's values, as it does in Pynori. That is much faster than the drivers'
default, the module `json`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import cache
from typing import Any

import msgspec

from bench.headline.store import PAGE_SIZE, Style, Table


def to_json(value: Any) -> str:
    return msgspec.json.encode(value).decode()


@cache
def decoder(kind: type) -> Callable[[Any], Any]:
    return msgspec.json.Decoder(kind).decode


@cache
def indexed(table: Table) -> list[str]:
    """Return the expressions of a table's index."""
    kinds = table.kind.__annotations__
    return [f"(cast(body->>'{name}' as int))" if kinds[name] == "int" else f"(body->>'{name}')" for name in table.index]


def index_statement(table: Table) -> str:
    kind = "unique index" if table.is_unique else "index"
    return f"create {kind} {table.name}_index on {table.name} ({', '.join(indexed(table))})"


class SqlClient(ABC):
    def __init__(self, style: Style) -> None:
        self.style = style

    @abstractmethod
    async def execute(self, statement: str, *parameters: Any) -> int:
        """Run a statement whose placeholders are `$1`, `$2` and so on, and return how many rows it has changed."""

    @abstractmethod
    async def fetch(self, statement: str, *parameters: Any) -> list[Any]:
        """As `execute`, but return the rows."""

    async def values(self, table: Table, statement: str, *parameters: Any) -> list[Any]:
        decode = decoder(table.kind if self.style.is_typed else dict)
        return [decode(body) for (body,) in await self.fetch(statement, *parameters)]

    async def get(self, table: Table, id: str) -> Any:
        return (await self.values(table, f"select body from {table.name} where id = $1", id))[0]

    async def put(self, table: Table, id: str, value: Any) -> None:
        statement = f"insert into {table.name} values ($1, $2) on conflict (id) do update set body = excluded.body"
        await self.execute(statement, id, to_json(value))

    async def delete(self, table: Table, id: str) -> None:
        await self.execute(f"delete from {table.name} where id = $1", id)

    async def scan(self, table: Table, after_id: str, limit: int) -> list[Any]:
        statement = f"select body from {table.name} where id > $1 order by id limit $2"
        return await self.values(table, statement, after_id, limit)

    async def count(self, table: Table) -> int:
        return (await self.fetch(f"select count(*) from {table.name}"))[0][0]

    async def insert(self, table: Table, id: str, value: Any) -> bool:
        statement = f"insert into {table.name} values ($1, $2) on conflict do nothing"
        return await self.execute(statement, id, to_json(value)) == 1

    async def find(self, table: Table, value: Any) -> list[Any]:
        return await self.values(table, f"select body from {table.name} where {indexed(table)[0]} = $1", value)

    async def page(self, table: Table, value: Any) -> list[Any]:
        first, second = indexed(table)
        statement = f"select body from {table.name} where {first} = $1 order by {second} desc limit {PAGE_SIZE}"
        return await self.values(table, statement, value)


def oldest_job(table: Table) -> str:
    state, number = indexed(table)
    return f"select id from {table.name} where {state} = 'new' order by {number} limit 1"
