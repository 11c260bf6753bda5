"""PostgreSQL with JSONB and pgvector, through psycopg 3.

Each caller keeps a connection and a cursor. Statements are prepared, and commit by themselves. A transaction locks its
rows in a fixed order, so it never has to be repeated, and writes them all with one statement.
"""

from __future__ import annotations

import struct
from contextlib import AsyncExitStack, ExitStack
from typing import Any

import numpy
import psycopg
from psycopg.adapt import Dumper
from psycopg.types.string import TextLoader

from bench.headline.sql import SqlClient, decoder, index_statement, indexed, oldest_job, to_json
from bench.headline.store import DIMENSIONS, NEIGHBOUR_COUNT, Change, Client, Fields, Style, Table, fields_of
from tests.sql.servers import PostgreSql

SETTINGS = {
    "fsync": "on",
    "wal_level": "replica",
    "shared_buffers": "1GB",
    "maintenance_work_mem": "512MB",
    "max_wal_size": "4GB",
    "min_wal_size": "1GB",
    "random_page_cost": 1.1,
    "jit": "off",
    "hnsw.iterative_scan": "strict_order",
}


class VectorDumper(Dumper):
    """Sends an array in the binary format of pgvector."""

    format = psycopg.pq.Format.BINARY

    def dump(self, vector: Any) -> bytes:
        return struct.pack(">HH", len(vector), 0) + vector.astype(">f4").tobytes()


class Postgres:
    has_asyncio = True

    def __init__(self, stack: ExitStack, ef_search: int) -> None:
        if psycopg.pq.__impl__ == "python":
            raise SystemExit("psycopg must have its C extension. Install psycopg[binary].")
        server = PostgreSql(**SETTINGS, **{"hnsw.ef_search": ef_search})
        stack.callback(server.remove)
        server.stop()  # A server for tests has small WAL segments, so restore the default.
        server.prepare([server.command[0].with_name("pg_resetwal"), "--wal-segsize=16", server.folder / "data"])
        server.start()
        self.server_pid = server.process.pid
        self.url = server.new_database().url
        self._admin = stack.enter_context(psycopg.connect(self.url, autocommit=True)).cursor()
        execute = self._admin.execute
        self.version = f"PostgreSQL {execute('show server_version').fetchone()[0]}, psycopg {psycopg.__version__}"
        pgvector = execute("select default_version from pg_available_extensions where name = 'vector'").fetchone()
        self.has_vectors = pgvector is not None
        if pgvector is not None:
            execute("create extension vector")
            self.version += f", pgvector {pgvector[0]} with ef_search {ef_search}"

    def create(self, table: Table, documents: dict[str, Fields]) -> None:
        execute = self._admin.execute
        id_type = "bigserial" if table.generates_ids else "text"
        more = f", embedding vector({DIMENSIONS})" if table.has_vectors else ""
        execute(f"create table {table.name} (id {id_type} primary key, body jsonb{more}) with (fillfactor = 90)")
        with self._admin.copy(f"copy {table.name} from stdin") as copy:
            for id, fields in documents.items():
                body = dict(fields)
                vectors = [to_json(body.pop("embedding").tolist())] if table.has_vectors else []
                copy.write_row((id, to_json(body), *vectors))
        if table.index:
            execute(index_statement(table))
        if table.has_vectors:
            execute(f"create index on {table.name} using hnsw (embedding vector_cosine_ops)")
        execute(f"vacuum analyze {table.name}")

    async def connect(self, stack: AsyncExitStack, style: Style, caller_count: int) -> list[Client]:
        driver = psycopg.AsyncConnection if style.is_async else psycopg.Connection
        cursor_class = psycopg.AsyncRawCursor if style.is_async else psycopg.RawCursor
        clients: list[Client] = []
        for _ in range(caller_count):
            connection = await style.result(driver.connect(self.url, autocommit=True, prepare_threshold=0))
            (stack.push_async_callback if style.is_async else stack.callback)(connection.close)
            connection.adapters.register_loader("jsonb", TextLoader)
            connection.adapters.register_dumper(numpy.ndarray, VectorDumper)
            clients.append(PostgresClient(cursor_class(connection), style))
        return clients


class PostgresClient(SqlClient):
    def __init__(self, cursor: Any, style: Style) -> None:
        super().__init__(style)
        self._cursor = cursor
        self._result = style.result
        # psycopg keeps a cursor's adapters only while it gets the very same string object, as it does for a literal.
        self._literals: dict[str, str] = {}

    async def execute(self, statement: str, *parameters: Any) -> int:
        await self._result(self._cursor.execute(self._literals.setdefault(statement, statement), parameters))
        return self._cursor.rowcount

    async def fetch(self, statement: str, *parameters: Any) -> list[Any]:
        await self.execute(statement, *parameters)
        return await self._result(self._cursor.fetchall())

    async def set_field(self, table: Table, id: str, name: str, value: Any) -> None:
        await self.execute(f"update {table.name} set body = body || $1 where id = $2", to_json({name: value}), id)

    async def load(self, table: Table, values: list[Any]) -> None:
        if table.generates_ids:
            copying = self._cursor.copy(f"copy {table.name} (body) from stdin")
            rows = ((to_json(value),) for value in values)
        else:
            copying = self._cursor.copy(f"copy {table.name} from stdin")
            rows = ((fields_of(value)["key"], to_json(value)) for value in values)
        if self.style.is_async:
            async with copying as copy:
                for row in rows:
                    await copy.write_row(row)
        else:
            with copying as copy:
                for row in rows:
                    copy.write_row(row)

    async def claim(self, table: Table) -> Any:
        oldest = f"{oldest_job(table)} for update skip locked"
        statement = f"update {table.name} set body = body || $1 where id = ({oldest}) returning body"
        return (await self.values(table, statement, '{"state": "running"}'))[0]

    async def transact(self, reads: dict[Table, list[str]], change: Change) -> Any:
        await self.execute("begin")
        documents = []
        for table, ids in reads.items():
            places = ", ".join(f"${number + 1}" for number in range(len(ids)))
            statement = f"select body from {table.name} where id in ({places}) order by id for update"
            documents.append(await self.values(table, statement, *ids))
        new_table, new_id, new_value = change(*documents)
        parameters = [new_id, to_json(new_value)]
        updates = []
        for (table, ids), values in zip(reads.items(), documents, strict=True):
            for id, value in zip(ids, values, strict=True):
                parameters += [to_json(value), id]
                last = len(parameters)
                updates.append(f"update{last} as (update {table.name} set body = ${last - 1} where id = ${last})")
        await self.execute(f"with {', '.join(updates)} insert into {new_table.name} values ($1, $2)", *parameters)
        await self.execute("commit")
        return new_value

    async def nearest(self, table: Table, vector: Any, group: int | None) -> list[int]:
        where = "" if group is None else f"where {indexed(table)[0]} = $2"
        statement = f"select body from {table.name} {where} order by embedding <=> $1 limit {NEIGHBOUR_COUNT}"
        rows = await self.fetch(statement, vector, *([] if group is None else [group]))
        return [decoder(dict)(body)["number"] for (body,) in rows]
