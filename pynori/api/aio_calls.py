"""The machinery of the asyncio API, which runs the blocking API in threads.

Each asyncio class wraps a blocking object, `sync`, and runs its methods through `Calls`. That is a thread pool which
belongs to the database and not to any event loop. `awaited`, `immediate` and `like` derive an asyncio method, or only
its docstring, from the blocking method.
"""

from __future__ import annotations

import asyncio
import contextvars
import copy
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from concurrent.futures import Future, wait
from contextlib import AbstractContextManager, nullcontext
from functools import partial, wraps
from itertools import islice
from typing import Any, Concatenate, ParamSpec, Self, TypeVar

from pynori import limits
from pynori.api.cancellation import Cancellation
from pynori.api.watch import Change, Watch
from pynori.runtime.scheduling.threads import Pool

T = TypeVar("T")
P = ParamSpec("P")
F = TypeVar("F", bound=Callable[..., Any])
has_precedence = contextvars.ContextVar("has_precedence", default=False)  # within such an attempt of a transaction


def like(blocking: Callable[..., Any]) -> Callable[[F], F]:
    """Return a decorator that gives a method the docstring of its blocking form."""

    def documented(method: F) -> F:
        method.__doc__ = blocking.__doc__
        return method

    return documented


def awaited(
    blocking: Callable[Concatenate[Any, P], T], only_reads: bool = False
) -> Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]:
    """Return a coroutine method that runs a blocking method in a thread. Its class needs the attributes `sync` and
    `_calls`.

    With `only_reads`, cancelling the coroutine also cancels the call (see `Calls.read`).
    """

    @wraps(blocking)
    async def method(self: Any, /, *arguments: P.args, **keywords: P.kwargs) -> T:
        run = self._calls.read if only_reads else self._calls
        result: T = await run(getattr(self.sync, blocking.__name__), *arguments, **keywords)
        return result

    return method


def immediate(blocking: Callable[Concatenate[Any, P], T]) -> Callable[Concatenate[Any, P], T]:
    """Return a plain method that calls a blocking method on `self.sync` directly. Use it for methods that never
    wait.
    """

    @wraps(blocking)
    def method(self: Any, /, *arguments: P.args, **keywords: P.kwargs) -> T:
        result: T = getattr(self.sync, blocking.__name__)(*arguments, **keywords)
        return result

    return method


class Calls:
    """Runs blocking calls in a thread pool: `await calls(function, *arguments)`.

    A call that has begun runs to its end even if its coroutine is cancelled, unless it was made with `read`.
    """

    def __init__(self) -> None:
        self._pool = Pool(limits.ASYNC_THREADS_MAX, "pynori-call")
        # Writes that wait for a transaction may occupy all threads of the first pool.
        self._urgent_pool = Pool(limits.ASYNC_THREADS_MAX, "pynori-call")
        self._first: set[Future[Any]] = set()
        self._turn: AbstractContextManager[object] = nullcontext()

    def in_turn(self, lock: AbstractContextManager[object]) -> Calls:
        """Return a view of the same pool whose calls hold `lock` while they run."""
        calls = copy.copy(self)
        calls._turn = lock
        return calls

    async def __call__(self, call: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs) -> T:
        first = self._first.copy()

        def run() -> T:
            if first:
                wait(first)
            with self._turn:
                return call(*arguments, **keywords)

        pool = self._urgent_pool if has_precedence.get() else self._pool
        return await asyncio.wrap_future(pool.submit(contextvars.copy_context().run, run))

    async def read(self, call: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs) -> T:
        """Run a call that only reads. If the coroutine is cancelled, the call is cancelled too."""
        cancellation = Cancellation()
        try:
            return await self(cancellation.run, partial(call, *arguments, **keywords))
        except asyncio.CancelledError:
            cancellation.cancel()
            raise

    def begin(self, call: Callable[[], T]) -> Future[T]:
        """Start a call now, without awaiting it. All later calls wait until it has ended."""
        future = self._pool.submit(call)
        self._first.add(future)
        future.add_done_callback(self._first.discard)
        return future

    def begin_urgently(self, call: Callable[[], object]) -> None:
        """Start a call for which writes may be waiting, without awaiting it."""
        self._urgent_pool.submit(call)

    async def each(self, begin: Callable[[], Iterator[T]]) -> AsyncIterator[T]:
        """Yield the items of the blocking iterator that `begin` returns. They are fetched in chunks, in a thread."""
        items = await self(begin)
        while part := await self(lambda: list(islice(items, limits.SCAN_DOCUMENTS_STEP))):
            for item in part:
                yield item

    def close(self) -> None:
        self._pool.shutdown(wait=False)
        self._urgent_pool.shutdown(wait=False)


class AsyncWatch(AsyncIterator[Change[T]]):
    """The asyncio form of `Watch`: use `async for`. It sees every write made after its creation."""

    def __init__(self, calls: Calls, begin: Callable[[], Watch[T]]) -> None:
        self._begun = calls.begin(begin)
        self._calls = Calls()  # A pool of its own, so that its long waits take no thread from other calls.

    def __repr__(self) -> str:
        return f"Async{self._begun.result()!r}" if self._begun.done() else "AsyncWatch(starting)"

    async def _watch(self) -> Watch[T]:
        return self._begun.result() if self._begun.done() else await asyncio.shield(asyncio.wrap_future(self._begun))

    @property
    def position(self) -> str:
        """A string that resumes the feed after the last change returned."""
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
        """End the iteration."""
        (await self._watch()).close()
        self._calls.close()

    async def __aenter__(self) -> Self:
        await self._watch()
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()
