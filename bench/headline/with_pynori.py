"""Pynori with its default settings, on a server or in a folder. The first queries create its indexes."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path
from typing import Any

from harness import Served

import pynori
from bench.headline.store import NEIGHBOUR_COUNT, PAGE_SIZE, Change, Client, Fields, Style, Table, fields_of
from pynori.errors import AlreadyExists


class Pynori:
    version = f"Pynori {pynori.__version__}"
    server_pid: int | None = None
    has_asyncio = True
    has_vectors = True

    def __init__(self, stack: ExitStack, folder: Path, is_served: bool) -> None:
        if is_served:
            server = stack.enter_context(Served(f"--data-dir={folder}"))
            self.server_pid = server.process.pid
            opening = pynori.aopen(f"{server.url}/bench", topology_cache=False)
        else:
            opening = pynori.aopen(folder)
        # A folder that was opened a second time would be reached through a socket, so both styles share one opening.
        self._async_db = asyncio.run(opening)
        self._db = stack.enter_context(self._async_db.sync)
        self._tables: list[Table] = []

    def create(self, table: Table, documents: dict[str, Fields]) -> None:
        self._tables.append(table)
        collection = self._db.collection(table.kind, table.name, unique=table.index if table.is_unique else ())
        with self._db.batch() as batch:
            for id, fields in documents.items():
                collection.put(table.kind(**fields), id=id, batch=batch)

    async def connect(self, stack: AsyncExitStack, style: Style, caller_count: int) -> list[Client]:
        db = self._async_db if style.is_async else self._db
        return [PynoriClient(db, style, self._tables)] * caller_count


class PynoriClient:
    def __init__(self, db: Any, style: Style, tables: list[Table]) -> None:
        self._db = db
        self._style = style
        self._result = style.result
        self._collections = {
            table: db.collection(table.kind, table.name) if style.is_typed else db.collection(table.name)
            for table in tables
        }

    async def get(self, table: Table, id: str) -> Any:
        return await self._result(self._collections[table].get(id))

    async def put(self, table: Table, id: str, value: Any) -> None:
        await self._result(self._collections[table].put(value, id=id))

    async def set_field(self, table: Table, id: str, name: str, value: Any) -> None:
        await self._result(self._collections[table].update(id, {name: value}))

    async def delete(self, table: Table, id: str) -> None:
        await self._result(self._collections[table].delete(id))

    async def scan(self, table: Table, after_id: str, limit: int) -> list[Any]:
        scan = self._db.scan(prefix=f"{table.name}/", start_after=after_id, limit=limit)
        documents = [document async for document in scan] if self._style.is_async else list(scan)
        return [self._style.value(table, document) for document in documents] if self._style.is_typed else documents

    async def count(self, table: Table) -> int:
        return await self._result(self._collections[table].count())

    async def insert(self, table: Table, id: str, value: Any) -> bool:
        try:
            await self._result(self._collections[table].insert(value, id=id))
        except AlreadyExists:
            return False
        return True

    async def load(self, table: Table, values: list[Any]) -> None:
        await self._result(self._collections[table].put_many(values, id=None if table.generates_ids else "key"))

    def _where(self, table: Table, value: Any) -> Any:
        collection = self._collections[table]
        return collection.where(collection.fields[table.index[0]] == value)

    async def find(self, table: Table, value: Any) -> list[Any]:
        return list(await self._result(self._where(table, value).all()))

    async def page(self, table: Table, value: Any) -> list[Any]:
        descending = -self._collections[table].fields[table.index[1]]
        return list(await self._result(self._where(table, value).order_by(descending).limit(PAGE_SIZE).all()))

    async def claim(self, table: Table) -> Any:
        waiting = self._where(table, "new").order_by(self._collections[table].fields.number)
        return await self._result(waiting.claim(state="running"))

    async def transact(self, reads: dict[Table, list[str]], change: Change) -> Any:
        collections = self._collections

        def run(session: Any) -> Any:
            table, id, value = change(*[session.get_many(collections[table], ids) for table, ids in reads.items()])
            session.put(value, id=id, collection=collections[table])
            return value

        async def run_async(session: Any) -> Any:
            documents = [await session.get_many(collections[table], ids) for table, ids in reads.items()]
            table, id, value = change(*documents)
            await session.put(value, id=id, collection=collections[table])
            return value

        return await self._result(self._db.transaction(run_async if self._style.is_async else run))

    async def nearest(self, table: Table, vector: Any, group: int | None) -> list[int]:
        photos = self._collections[table]
        among = photos if group is None else self._where(table, group)
        matches = await self._result(among.nearest(vector, NEIGHBOUR_COUNT, field=photos.fields.embedding))
        return [fields_of(match.value)["number"] for match in matches]
