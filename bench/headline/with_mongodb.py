"""MongoDB through PyMongo. It is a replica set of one, which transactions need. Each write waits for the journal."""

from __future__ import annotations

from contextlib import AsyncExitStack, ExitStack
from pathlib import Path
from typing import Any

import msgspec
import pymongo
from harness import free_port, require_mongodb_release, spawned, wait_for

from bench.headline.store import PAGE_SIZE, Change, Client, Fields, Style, Table, fields_of

OPTIONS = {"w": 1, "journal": True, "directConnection": True, "retryWrites": False}


class MongoDb:
    has_asyncio = True
    has_vectors = False

    def __init__(self, stack: ExitStack, folder: Path, program: str) -> None:
        folder.mkdir()
        port = free_port()
        command = [program, "--replSet=bench", f"--port={port}", f"--dbpath={folder}", "--nounixsocket"]
        server = stack.enter_context(spawned([*command, "--setParameter=diagnosticDataCollectionEnabled=false"]))
        stack.callback(server.kill)
        self.server_pid = server.pid
        self._host = f"127.0.0.1:{port}"
        with pymongo.MongoClient(self._host, **OPTIONS) as member:
            self.version = f"MongoDB {require_mongodb_release(member)}, PyMongo {pymongo.version}"
            member.admin.command("replSetInitiate", {"_id": "bench", "members": [{"_id": 0, "host": self._host}]})
            wait_for("a primary", lambda: member.admin.command("hello")["isWritablePrimary"])
        self._client = stack.enter_context(pymongo.MongoClient(self._host, **OPTIONS))
        self._tables: list[Table] = []

    def create(self, table: Table, documents: dict[str, Fields]) -> None:
        self._tables.append(table)
        collection = self._client.bench.create_collection(table.name)
        if table.index:
            collection.create_index(list(table.index), unique=table.is_unique)
        if documents:
            collection.insert_many({"_id": id, **fields} for id, fields in documents.items())

    async def connect(self, stack: AsyncExitStack, style: Style, caller_count: int) -> list[Client]:
        client = self._client
        if style.is_async:
            client = await stack.enter_async_context(pymongo.AsyncMongoClient(self._host, **OPTIONS))
        return [MongoClient(client, style, self._tables)] * caller_count


class MongoClient:
    def __init__(self, client: Any, style: Style, tables: list[Table]) -> None:
        self._client = client
        self._style = style
        self._result = style.result
        self._collections = {table: client.bench[table.name] for table in tables}
        self._new_dict = msgspec.to_builtins if style.is_typed else dict

    def _document(self, id: str, value: Any) -> Fields:
        document = self._new_dict(value)
        document["_id"] = id
        return document

    def _value(self, table: Table, document: Fields) -> Any:
        del document["_id"]  # A projection would cost the server more.
        return self._style.value(table, document)

    async def _find(self, table: Table, condition: Fields, **options: Any) -> list[Any]:
        documents = await self._result(self._collections[table].find(condition, **options).to_list())
        return [self._value(table, document) for document in documents]

    async def get(self, table: Table, id: str) -> Any:
        return self._value(table, await self._result(self._collections[table].find_one({"_id": id})))

    async def put(self, table: Table, id: str, value: Any) -> None:
        await self._result(self._collections[table].replace_one({"_id": id}, self._new_dict(value), upsert=True))

    async def set_field(self, table: Table, id: str, name: str, value: Any) -> None:
        await self._result(self._collections[table].update_one({"_id": id}, {"$set": {name: value}}))

    async def delete(self, table: Table, id: str) -> None:
        await self._result(self._collections[table].delete_one({"_id": id}))

    async def scan(self, table: Table, after_id: str, limit: int) -> list[Any]:
        return await self._find(table, {"_id": {"$gt": after_id}}, sort=[("_id", 1)], limit=limit)

    async def count(self, table: Table) -> int:
        return await self._result(self._collections[table].count_documents({}))

    async def insert(self, table: Table, id: str, value: Any) -> bool:
        try:
            await self._result(self._collections[table].insert_one(self._document(id, value)))
        except pymongo.errors.DuplicateKeyError:
            return False
        return True

    async def load(self, table: Table, values: list[Any]) -> None:
        if table.generates_ids:
            documents = list(map(self._new_dict, values))
        else:
            documents = [self._document(fields_of(value)["key"], value) for value in values]
        await self._result(self._collections[table].insert_many(documents, ordered=False))

    async def find(self, table: Table, value: Any) -> list[Any]:
        return await self._find(table, {table.index[0]: value})

    async def page(self, table: Table, value: Any) -> list[Any]:
        return await self._find(table, {table.index[0]: value}, sort=[(table.index[1], -1)], limit=PAGE_SIZE)

    async def claim(self, table: Table) -> Any:
        job = self._collections[table].find_one_and_update(
            {"state": "new"},
            {"$set": {"state": "running"}},
            sort=[("number", 1)],
            return_document=pymongo.ReturnDocument.AFTER,
        )
        return self._value(table, await self._result(job))

    async def transact(self, reads: dict[Table, list[str]], change: Change) -> Any:
        async def run(session: Any) -> Any:
            documents = [
                await self._find(table, {"_id": {"$in": ids}}, sort=[("_id", 1)], session=session)
                for table, ids in reads.items()
            ]
            new_table, new_id, new_value = change(*documents)
            for (table, ids), values in zip(reads.items(), documents, strict=True):
                pairs = zip(ids, values, strict=True)
                writes = [pymongo.ReplaceOne({"_id": id}, self._new_dict(value)) for id, value in pairs]
                await self._result(self._collections[table].bulk_write(writes, session=session))
            new_document = self._document(new_id, new_value)
            await self._result(self._collections[new_table].insert_one(new_document, session=session))
            return new_value

        if self._style.is_async:
            async with self._client.start_session() as session:
                return await session.with_transaction(run)
        with self._client.start_session() as session, session.start_transaction():  # A lone caller has no conflicts.
            return await run(session)
