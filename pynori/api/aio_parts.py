"""The asyncio forms of `Selection`, `Attachments`, `Counters` and `TimeSeries`.

Each wraps the blocking object, `sync`, and runs its methods through `aio_calls.py`. `awaited` derives such a
method from the blocking one, and `like` copies only its docstring.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping, Sequence
from typing import Any, NoReturn, TypeVar

from pynori import limits
from pynori.api.aio_calls import Calls, awaited, like
from pynori.api.document import Document
from pynori.api.extensions import Attachments, Counters, TimeSeries
from pynori.api.iteration import AsyncIteration
from pynori.api.querying.fields import Condition, Field
from pynori.api.querying.selection import Match, Selection
from pynori.api.results import Results

T = TypeVar("T")


async def _counted[T](calls: Calls, query: Callable[..., Results[T]], *fields: Field) -> Results[T]:
    """Run a query, and compute its `total` now if that is likely to be used, since an attribute cannot be awaited."""
    results = await calls.query(query, *fields)
    if results.count_ahead is not None:
        # A session tracks the objects by now, so the query must not begin again if the count does.
        await calls.query(results.count_ahead)
    return results


class _Async[T]:
    def __init__(self, blocking: T, calls: Calls) -> None:
        self.sync = blocking
        self._calls = calls

    def __repr__(self) -> str:
        return f"Async{self.sync!r}"


class AsyncSelection(_Async[Selection[T]]):
    """The asyncio form of `Selection`. Iterate over it with `async for`."""

    count = awaited(Selection.count, "query")
    sum = awaited(Selection.sum, "query")
    avg = awaited(Selection.avg, "query")
    min = awaited(Selection.min, "query")
    max = awaited(Selection.max, "query")
    group_by = awaited(Selection.group_by, "query")
    distinct = awaited(Selection.distinct, "query")
    explain = awaited(Selection.explain)
    update = awaited(Selection.update, "write")
    delete = awaited(Selection.delete, "write")

    def __bool__(self) -> NoReturn:
        raise TypeError("an async selection has no truth value. Use `await selection.count()`.")

    def __aiter__(self) -> AsyncIterator[T]:
        return self._calls.each(self.sync.__iter__, first_kind="query")

    @like(Selection.where)
    def where(self, *conditions: Condition | str, **parameters: Any) -> AsyncSelection[T]:
        return AsyncSelection(self.sync.where(*conditions, **parameters), self._calls)

    @like(Selection.order_by)
    def order_by(self, *fields: Field) -> AsyncSelection[T]:
        return AsyncSelection(self.sync.order_by(*fields), self._calls)

    @like(Selection.limit)
    def limit(self, count: int) -> AsyncSelection[T]:
        return AsyncSelection(self.sync.limit(count), self._calls)

    @like(Selection.offset)
    def offset(self, count: int) -> AsyncSelection[T]:
        return AsyncSelection(self.sync.offset(count), self._calls)

    @like(Selection.skip_invalid)
    def skip_invalid(self) -> AsyncSelection[T]:
        return AsyncSelection(self.sync.skip_invalid(), self._calls)

    @like(Selection.include)
    def include(self, *fields: Field, of: type[Any] | None = None) -> AsyncSelection[T]:
        return AsyncSelection(self.sync.include(*fields, of=of), self._calls.for_class(of))

    @like(Selection.claim)
    async def claim(self, values: Mapping[Any, Any] | None = None, /, **fields: Any) -> T | None:
        return await self._calls.write(self.sync.claim, values, **fields)

    @like(Selection.all)
    async def all(self) -> Results[T]:
        return await _counted(self._calls, self.sync.all)

    @like(Selection.select)
    async def select(self, *fields: Field) -> Results[Document]:
        return await _counted(self._calls, self.sync.select, *fields)

    @like(Selection.first)
    async def first(self) -> T | None:
        return await self._calls.query(self.sync.first)

    @like(Selection.one)
    async def one(self) -> T:
        return await self._calls.query(self.sync.one)

    @like(Selection.nearest)
    async def nearest(self, to: Any, k: int = 10, *, field: Field | None = None) -> list[Match[T]]:
        return await self._calls.read(self.sync.nearest, to, k, field=field)

    @like(Selection.search)
    async def search(
        self,
        text: str,
        k: int = 10,
        *,
        field: Field | Sequence[Field],
        language: str | None = None,
        vector_field: Field | None = None,
        vector: Any = None,
        vector_weight: float = 0.5,
    ) -> list[Match[T]]:
        return await self._calls(
            self.sync.search,
            text,
            k,
            field=field,
            language=language,
            vector_field=vector_field,
            vector=vector,
            vector_weight=vector_weight,
        )


class AsyncAttachments(_Async[Attachments]):
    """The asyncio form of `Attachments`."""

    all = awaited(Attachments.all, "read")
    put = awaited(Attachments.put, "write", in_thread=True)
    delete = awaited(Attachments.delete, "write")

    def stream(self, name: str) -> AsyncIterator[bytes]:
        """Iterate over the content of an attachment in pieces, with `async for`."""
        return AsyncIteration(self._fetch_pieces(name))

    async def _fetch_pieces(self, name: str) -> AsyncGenerator[bytes]:
        with await self._calls(self.sync.open, name) as file:
            while piece := await self._calls(file.read, limits.ATTACHMENT_READ_SIZE_BYTES):
                yield piece


class AsyncCounters(_Async[Counters]):
    """The asyncio form of `Counters`."""

    all = awaited(Counters.all, "read")
    increment = awaited(Counters.increment, "write")
    delete = awaited(Counters.delete, "write")


class AsyncTimeSeries(_Async[TimeSeries]):
    """The asyncio form of `TimeSeries`."""

    append = awaited(TimeSeries.append, "write", in_thread=True)
    get = awaited(TimeSeries.get, "read")
    delete = awaited(TimeSeries.delete, "write")
