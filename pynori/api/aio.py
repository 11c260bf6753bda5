"""A database for asyncio. Each method is that of `Database`, run in a thread, so both forms behave alike."""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import partial
from typing import Any, Self, TypeVar, overload

from pynori.api.aio_calls import AsyncWatch, Calls, awaited, immediate, like
from pynori.api.aio_collection import AsyncBatch, AsyncCollection
from pynori.api.aio_session import AsyncSession
from pynori.api.collection import collection_of
from pynori.api.database import Database
from pynori.api.document import Document
from pynori.limits import SESSION_REQUESTS_MAX

T = TypeVar("T")


class AsyncDatabase:
    """The asyncio form of `Database`, as returned by `pynori.aopen`. It is not bound to an event loop.

    Calls that can block run in a thread pool, so a cancelled write may still be stored.

    Attributes:
        sync: The same database with blocking methods.
    """

    def __init__(self, database: Database) -> None:
        self.sync = database
        self.name = database.name
        self.session_hooks = database.session_hooks
        self._calls = Calls()

    put = awaited(Database.put)
    update = awaited(Database.update)
    delete = awaited(Database.delete)
    query = awaited(Database.query)
    get_json = awaited(Database.get_json)
    collections = awaited(Database.collections)
    put_index = awaited(Database.put_index)
    delete_index = awaited(Database.delete_index)
    indexes = awaited(Database.indexes)
    studio = immediate(Database.studio)

    def __repr__(self) -> str:
        return f"AsyncDatabase({self.sync.backend.location!r})"

    def _repr_html_(self) -> str:
        return self.sync._repr_html_()

    @like(Database.close)
    async def close(self) -> None:
        await self._calls(self.sync.close)
        self._calls.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()

    @overload
    def collection(self, kind: str) -> AsyncCollection[Document]: ...
    @overload
    def collection(self, kind: type[T], name: str | None = None) -> AsyncCollection[T]: ...
    @like(Database.collection)
    def collection(self, kind: str | type[T], name: str | None = None) -> AsyncCollection[Any]:
        return AsyncCollection(collection_of(self.sync.connected, kind, name), self.sync.backend, self._calls)

    @like(Database.get)
    async def get(self, id: str) -> Document | None:
        return self.sync.get(id) if self.sync.backend.is_local else await self._calls(self.sync.get, id)

    @like(Database.watch)
    def watch(
        self, collection: str | None = None, *, since: str | None = None, timeout: float | None = None
    ) -> AsyncWatch[Document]:
        return AsyncWatch(self._calls, lambda: self.sync.watch(collection, since=since, timeout=timeout))

    @like(Database.batch)
    def batch(self) -> AsyncBatch:
        return AsyncBatch(self.sync.batch(), self._calls)

    @like(Database.session)
    def session(self, *, requests_max: int | None = SESSION_REQUESTS_MAX) -> AsyncSession:
        return AsyncSession(self.sync.session(requests_max=requests_max), self._calls)

    @like(Database.scan)
    def scan(
        self, *, prefix: str | None = None, collection: str | None = None, start_after: str = "", skip: int = 0,
        limit: int | None = None, newest_first: bool = False,
    ) -> AsyncIterator[Document]:  # fmt: skip
        order = partial(self.sync.scan, prefix=prefix, collection=collection, newest_first=newest_first)
        return self._calls.each(partial(order, start_after=start_after, skip=skip, limit=limit))
