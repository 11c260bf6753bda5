"""SQLite through `sqlite3`, with a write-ahead log that is synced at each commit, and a cache that holds all data."""

from __future__ import annotations

import re
import sqlite3
from contextlib import AsyncExitStack, ExitStack, closing
from functools import cache
from pathlib import Path
from typing import Any

from bench.headline.sql import SqlClient, index_statement, oldest_job, to_json
from bench.headline.store import Change, Client, Fields, Style, Table, fields_of


class Sqlite:
    version = f"SQLite {sqlite3.sqlite_version}"
    server_pid = None
    has_asyncio = False
    has_vectors = False

    def __init__(self, stack: ExitStack, path: Path) -> None:
        self._connection = stack.enter_context(closing(sqlite3.connect(path, isolation_level=None)))
        for pragma in ("journal_mode = wal", "synchronous = full", "cache_size = -1000000"):
            self._connection.execute(f"pragma {pragma}")

    def create(self, table: Table, documents: dict[str, Fields]) -> None:
        execute = self._connection.execute
        execute("begin")
        execute(f"create table {table.name} (id {'integer' if table.generates_ids else 'text'} primary key, body text)")
        for id, fields in documents.items():
            execute(f"insert into {table.name} values (?, ?)", (id, to_json(fields)))
        if table.index:
            execute(index_statement(table))
        execute(f"analyze {table.name}")
        execute("commit")

    async def connect(self, stack: AsyncExitStack, style: Style, caller_count: int) -> list[Client]:
        return [SqliteClient(self._connection.cursor(), style)]


@cache
def _with_question_marks(statement: str) -> str:
    return re.sub(r"\$\d+", "?", statement)


class SqliteClient(SqlClient):
    def __init__(self, cursor: sqlite3.Cursor, style: Style) -> None:
        super().__init__(style)
        self._cursor = cursor

    async def execute(self, statement: str, *parameters: Any) -> int:
        return self._cursor.execute(_with_question_marks(statement), parameters).rowcount

    async def fetch(self, statement: str, *parameters: Any) -> list[Any]:
        return self._cursor.execute(_with_question_marks(statement), parameters).fetchall()

    async def set_field(self, table: Table, id: str, name: str, value: Any) -> None:
        await self.execute(f"update {table.name} set body = json_set(body, '$.{name}', $1) where id = $2", value, id)

    async def load(self, table: Table, values: list[Any]) -> None:
        rows = ((None if table.generates_ids else fields_of(value)["key"], to_json(value)) for value in values)
        self._cursor.execute("begin")
        self._cursor.executemany(f"insert into {table.name} values (?, ?)", rows)
        self._cursor.execute("commit")

    async def claim(self, table: Table) -> Any:
        running = "json_set(body, '$.state', 'running')"
        statement = f"update {table.name} set body = {running} where id = ({oldest_job(table)}) returning body"
        return (await self.values(table, statement))[0]

    async def transact(self, reads: dict[Table, list[str]], change: Change) -> Any:
        self._cursor.execute("begin immediate")
        documents = [[await self.get(table, id) for id in ids] for table, ids in reads.items()]
        new_table, new_id, new_value = change(*documents)
        for (table, ids), values in zip(reads.items(), documents, strict=True):
            rows = zip(map(to_json, values), ids, strict=True)
            self._cursor.executemany(f"update {table.name} set body = ? where id = ?", rows)
        await self.insert(new_table, new_id, new_value)
        self._cursor.execute("commit")
        return new_value
