"""Collections and batches for asyncio. Each method is that of `Collection` or `Batch`."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from typing import Any, Generic, Self, TypeVar

from pynori.api.aio_calls import AsyncWatch, Calls, immediate, like
from pynori.api.backend import Backend
from pynori.api.batch import Batch
from pynori.api.collection import Collection, Table
from pynori.api.models import Key
from pynori.api.records import Written
from pynori.api.results import Results

T = TypeVar("T")


class AsyncBatch:
    """The asyncio form of `Batch`: `async with db.batch() as batch`. `put` and `delete` are not awaited."""

    def __init__(self, batch: Batch, calls: Calls) -> None:
        self.sync = batch
        self._calls = calls

    put = immediate(Batch.put)
    delete = immediate(Batch.delete)

    def __len__(self) -> int:
        return len(self.sync)

    @property
    def results(self) -> list[Written]:
        """The write result of each command, after the commit."""
        return self.sync.results

    @like(Batch.commit)
    async def commit(self) -> list[Written]:
        return await self._calls(self.sync.commit)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *exception: object) -> None:
        if kind is None:
            await self.commit()


class AsyncCollection(Generic[T]):
    """The asyncio form of `Collection`. Iterate over it with `async for`.

    A function passed to `update` is an ordinary function, and runs in a thread.

    Attributes:
        sync: The same collection with blocking methods.
    """

    def __init__(self, collection: Collection[T], backend: Backend, calls: Calls) -> None:
        self.sync = collection
        self.name = collection.name
        self._backend = backend
        self._calls = calls

    def __repr__(self) -> str:
        return f"Async{self.sync!r}"

    @like(Collection.get)
    async def get(self, id: Key) -> T | None:
        return self.sync.get(id) if self._backend.is_local else await self._calls(self.sync.get, id)

    @like(Collection.get_many)
    async def get_many(self, ids: Iterable[Key]) -> list[T | None]:
        return await self._calls(self.sync.get_many, ids)

    def __aiter__(self) -> AsyncIterator[T]:
        return self._calls.each(self.sync.__iter__)

    @like(Collection.query)
    async def query(self, condition: str = "", /, **parameters: Any) -> Results[T]:
        return await self._calls(self.sync.query, condition, **parameters)

    @like(Collection.count)
    async def count(self, condition: str = "", /, **parameters: Any) -> int:
        return await self._calls(self.sync.count, condition, **parameters)

    @like(Collection.watch)
    def watch(self, *, since: str | None = None, timeout: float | None = None) -> AsyncWatch[T]:
        return AsyncWatch(self._calls, lambda: self.sync.watch(since=since, timeout=timeout))

    @like(Collection.put)
    async def put(
        self, value: T | Mapping[str, Any], *, id: Key | None = None, expected_change_vector: str | None = None,
        batch: AsyncBatch | None = None,
    ) -> str:  # fmt: skip
        into = None if batch is None else batch.sync
        return await self._calls(self.sync.put, value, id=id, expected_change_vector=expected_change_vector, batch=into)

    @like(Collection.put_many)
    async def put_many(self, values: Iterable[T | Mapping[str, Any]] | Table, *, id: str | None = None) -> list[str]:
        return await self._calls(self.sync.put_many, values, id=id)

    @like(Collection.update)
    async def update(self, id: Key, change: Callable[[T], object] | None = None, /, **fields: Any) -> T:
        return await self._calls(self.sync.update, id, change, **fields)

    @like(Collection.delete)
    async def delete(
        self, id: Key, *, expected_change_vector: str | None = None, batch: AsyncBatch | None = None
    ) -> bool:
        into = None if batch is None else batch.sync
        return await self._calls(self.sync.delete, id, expected_change_vector=expected_change_vector, batch=into)
