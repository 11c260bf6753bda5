"""Runs the blocking calls of one database for coroutines, in threads that belong to no event loop."""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Future, wait
from itertools import islice
from typing import Any, ParamSpec, Self, TypeVar

from pynori import limits
from pynori.api.watch import Change, Watch
from pynori.runtime.scheduling.threads import Pool

T = TypeVar("T")
P = ParamSpec("P")


class Calls:
    """A call that has begun goes on when its coroutine is cancelled."""

    def __init__(self) -> None:
        self._pool = Pool(limits.ASYNC_THREADS_MAX, "pynori-call")
        self._first: set[Future[Any]] = set()

    async def __call__(self, call: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs) -> T:
        first = self._first.copy()

        def run() -> T:
            if first:
                wait(first)
            return call(*arguments, **keywords)

        return await asyncio.wrap_future(self._pool.submit(contextvars.copy_context().run, run))

    def begin(self, call: Callable[[], T]) -> Future[T]:
        """Begin a call that ends before any later one begins."""
        future = self._pool.submit(call)
        self._first.add(future)
        future.add_done_callback(self._first.discard)
        return future

    async def each(self, begin: Callable[[], Iterator[T]]) -> AsyncIterator[T]:
        """The items of a blocking iterator."""
        items = await self(begin)
        while part := await self(lambda: list(islice(items, limits.SCAN_DOCUMENTS_STEP))):
            for item in part:
                yield item

    def close(self) -> None:
        self._pool.shutdown(wait=False)


class AsyncWatch(AsyncIterator[Change[T]]):
    """As `Watch`. It begins before any later call of its database; `async with` waits until it has."""

    def __init__(self, calls: Calls, begin: Callable[[], Watch[T]]) -> None:
        self._begun = calls.begin(begin)
        self._calls = Calls()  # its waits take no thread from other calls

    async def _watch(self) -> Watch[T]:
        return self._begun.result() if self._begun.done() else await asyncio.shield(asyncio.wrap_future(self._begun))

    @property
    def position(self) -> str:
        return self._begun.result().position

    async def __anext__(self) -> Change[T]:
        watch = await self._watch()
        deadline_ms = watch.deadline_ms()
        # A change is taken on the event loop, so a cancellation loses none.
        while (change := watch.take()) is None:
            if not await self._calls(watch.ask, deadline_ms):
                raise StopAsyncIteration
        return change

    async def close(self) -> None:
        (await self._watch()).close()
        self._calls.close()

    async def __aenter__(self) -> Self:
        await self._watch()
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()
