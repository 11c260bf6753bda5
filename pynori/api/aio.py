"""A database for asyncio. Each method is that of `Database`, run in a thread, so both forms behave alike."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Coroutine
from functools import partial, wraps
from typing import Any, ParamSpec, Self, TypeVar, overload

from pynori.api.aio_calls import AsyncWatch, Calls
from pynori.api.aio_collection import AsyncBatch, AsyncCollection
from pynori.api.aio_session import AsyncSession
from pynori.api.collection import collection_of
from pynori.api.database import Database
from pynori.api.document import Document
from pynori.api.snapshot import Scan
from pynori.limits import SESSION_REQUESTS_MAX

T = TypeVar("T")
P = ParamSpec("P")


class AsyncDatabase:
    """`pynori.aopen` makes it. It belongs to no event loop. `sync` is the same database for code that may block."""

    def __init__(self, database: Database) -> None:
        self.sync = database
        self.name = database.name
        self.session_hooks = database.session_hooks
        self.studio = database.studio
        self._calls = calls = Calls()
        self.put = _awaited(calls, database.put)
        self.update = _awaited(calls, database.update)
        self.delete = _awaited(calls, database.delete)
        self.query = _awaited(calls, database.query)
        self.get_json = _awaited(calls, database.get_json)
        self.collections = _awaited(calls, database.collections)
        self.put_index = _awaited(calls, database.put_index)
        self.delete_index = _awaited(calls, database.delete_index)
        self.indexes = _awaited(calls, database.indexes)
        self.scan = _iterated(calls, database.scan)

    def __repr__(self) -> str:
        return f"AsyncDatabase({self.sync.backend.location!r})"

    def _repr_html_(self) -> str:
        return self.sync._repr_html_()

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
    def collection(self, kind: str | type[T], name: str | None = None) -> AsyncCollection[Any]:
        return AsyncCollection(collection_of(self.sync.connected, kind, name), self.sync.backend, self._calls)

    async def get(self, id: str) -> Document | None:
        return self.sync.get(id) if self.sync.backend.is_local else await self._calls(self.sync.get, id)

    def watch(
        self, collection: str | None = None, *, since: str | None = None, timeout: float | None = None
    ) -> AsyncWatch[Document]:
        return AsyncWatch(self._calls, lambda: self.sync.watch(collection, since=since, timeout=timeout))

    def batch(self) -> AsyncBatch:
        return AsyncBatch(self.sync.batch(), self._calls)

    def session(self, *, requests_max: int | None = SESSION_REQUESTS_MAX) -> AsyncSession:
        return AsyncSession(self.sync.session(requests_max=requests_max), self._calls)


def _awaited(calls: Calls, method: Callable[P, T]) -> Callable[P, Coroutine[Any, Any, T]]:
    @wraps(method)
    async def awaited(*arguments: P.args, **keywords: P.kwargs) -> T:
        return await calls(method, *arguments, **keywords)

    return awaited


def _iterated(calls: Calls, method: Callable[P, Scan[T]]) -> Callable[P, AsyncIterator[T]]:
    @wraps(method)
    def iterated(*arguments: P.args, **keywords: P.kwargs) -> AsyncIterator[T]:
        return calls.each(partial(method, *arguments, **keywords))

    return iterated
