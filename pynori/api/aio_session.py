"""The asyncio form of `Session`.

It wraps the blocking session, `sync`, and runs its methods through `aio_calls.py`. Several tasks may share one
session, so a lock lets only one of their calls run at a time. The decorator `like` copies the docstring of the blocking
method.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Generator, Iterable, Mapping
from decimal import Decimal
from functools import partial
from typing import Any, Self, TypeVar, overload

from pynori.api.aio_calls import Calls, immediate, like, may_block
from pynori.api.aio_collection import AsyncCollection
from pynori.api.aio_parts import AsyncSelection
from pynori.api.collection import Collection
from pynori.api.document import Document
from pynori.api.keys import Key
from pynori.api.querying.conditions import Condition
from pynori.api.results import Results
from pynori.api.session import Lazy, Paths, Session

T = TypeVar("T")
Typed = type[T] | AsyncCollection[T]


class AsyncLazy(Awaitable[T]):
    """The asyncio form of `Lazy`. Await it to get the result."""

    def __init__(self, value: Callable[[], Awaitable[T]]) -> None:
        self._value = value

    def __await__(self) -> Generator[Any, None, T]:
        return self._value().__await__()


class AsyncSession:
    """The asyncio form of `Session`: `async with db.session() as session`. Hooks are ordinary functions."""

    def __init__(self, session: Session, calls: Calls) -> None:
        self.sync = session
        self.hooks = session.hooks
        self._calls = calls.for_session(session)

    changes = immediate(Session.changes)
    id_of = immediate(Session.id_of)
    metadata = immediate(Session.metadata)

    def __repr__(self) -> str:
        return f"Async{self.sync!r}"

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *exception: object) -> None:
        if kind is None:
            await self.save()

    @property
    def requests(self) -> int:
        """The number of requests made so far."""
        return self.sync.requests

    def _use(self, kind: Any) -> Any:
        """Prepare the calls for a collection, its class or its name, and return that in its blocking form."""
        blocking = kind.sync if isinstance(kind, AsyncCollection) else kind
        if not isinstance(blocking, str | None):
            self._calls = self._calls.for_class(blocking.model.kind if isinstance(blocking, Collection) else blocking)
        return blocking

    def _lazy(self, lazy: Lazy[T]) -> AsyncLazy[T]:
        # Its request also serves other lazy reads, so it must not stop with this task.
        return AsyncLazy(lambda: self._calls.run(lambda: lazy.value, "shared read"))

    @overload
    async def get(self, kind: str, id: Key, *, include: Paths = ()) -> Document | None: ...
    @overload
    async def get(self, kind: Typed[T], id: Key, *, include: Paths = ()) -> T | None: ...
    @like(Session.get)
    async def get(self, kind: Any, id: Key, *, include: Paths = ()) -> Any:
        return await self._calls.query(partial(self.sync.get, self._use(kind), id, include=include))

    @overload
    async def get_many(self, kind: str, ids: Iterable[Key], *, include: Paths = ()) -> list[Document | None]: ...
    @overload
    async def get_many(self, kind: Typed[T], ids: Iterable[Key], *, include: Paths = ()) -> list[T | None]: ...
    @like(Session.get_many)
    async def get_many(self, kind: Any, ids: Iterable[Key], *, include: Paths = ()) -> Any:
        return await self._calls.run(
            partial(self.sync.get_many, self._use(kind), ids, include=include), "query", may_block(ids)
        )

    @overload
    async def query(self, kind: str, condition: Condition | str = "", /, **parameters: Any) -> Results[Document]: ...
    @overload
    async def query(self, kind: Typed[T], condition: Condition | str = "", /, **parameters: Any) -> Results[T]: ...
    @like(Session.query)
    async def query(self, kind: Any, condition: Condition | str = "", /, **parameters: Any) -> Any:
        return await self._calls.query(partial(self.sync.query, self._use(kind), condition, **parameters))

    @overload
    def where(self, kind: str, /, *conditions: Condition | str, **parameters: Any) -> AsyncSelection[Document]: ...
    @overload
    def where(self, kind: Typed[T], /, *conditions: Condition | str, **parameters: Any) -> AsyncSelection[T]: ...
    @like(Session.where)
    def where(self, kind: Any, /, *conditions: Condition | str, **parameters: Any) -> AsyncSelection[Any]:
        return AsyncSelection(self.sync.where(self._use(kind), *conditions, **parameters), self._calls)

    @overload
    def lazy_get(self, kind: str, id: Key, *, include: Paths = ()) -> AsyncLazy[Document | None]: ...
    @overload
    def lazy_get(self, kind: Typed[T], id: Key, *, include: Paths = ()) -> AsyncLazy[T | None]: ...
    @like(Session.lazy_get)
    def lazy_get(self, kind: Any, id: Key, *, include: Paths = ()) -> AsyncLazy[Any]:
        return self._lazy(self.sync.lazy_get(self._use(kind), id, include=include))

    @overload
    def lazy_query(
        self, kind: str, condition: Condition | str = "", /, **parameters: Any
    ) -> AsyncLazy[Results[Document]]: ...
    @overload
    def lazy_query(
        self, kind: Typed[T], condition: Condition | str = "", /, **parameters: Any
    ) -> AsyncLazy[Results[T]]: ...
    @like(Session.lazy_query)
    def lazy_query(self, kind: Any, condition: Condition | str = "", /, **parameters: Any) -> AsyncLazy[Any]:
        return self._lazy(self.sync.lazy_query(self._use(kind), condition, **parameters))

    @like(Session.lazy_count)
    def lazy_count(
        self, kind: str | Typed[Any], condition: Condition | str = "", /, **parameters: Any
    ) -> AsyncLazy[int]:
        return self._lazy(self.sync.lazy_count(self._use(kind), condition, **parameters))

    @like(Session.put)
    async def put(self, value: Any, *, id: Key | None = None, collection: str | Typed[Any] | None = None) -> str:
        self._use(type(value))
        return await self._calls.write(partial(self.sync.put, value, id=id, collection=self._use(collection)))

    @like(Session.update)
    async def update(
        self, kind: str | Typed[Any], id: Key, values: Mapping[Any, Any] | None = None, /, **fields: Any
    ) -> None:
        await self._calls.write(partial(self.sync.update, self._use(kind), id, values, **fields))

    @like(Session.increment)
    async def increment(self, kind: str | Typed[Any], id: Key, /, **amounts: int | float | Decimal) -> None:
        await self._calls.write(partial(self.sync.increment, self._use(kind), id, **amounts))

    @like(Session.refresh)
    async def refresh(self, value: T) -> T:
        return await self._calls.read(lambda: self.sync.refresh(value))

    @like(Session.delete)
    async def delete(self, what: object, *, collection: str | Typed[Any] | None = None) -> None:
        await self._calls.write(partial(self.sync.delete, what, collection=self._use(collection)))

    @like(Session.save)
    async def save(self) -> None:
        await self._calls.write(self.sync.save)
