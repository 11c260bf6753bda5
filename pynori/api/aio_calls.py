"""The machinery of the asyncio API, which runs the code of the blocking API.

Each asyncio class wraps a blocking object, `sync`, and runs its methods through `Calls`. Reads and writes of a server
run on the event loop, as fibers. Short queries of an embedded database run there too (`inline.py`). Other calls run in
threads: the rest of an embedded database, administration, and whatever calls a function, an iterator or a validator of
the program. `awaited`, `immediate` and `like` derive an asyncio method, or only its docstring, from the blocking one.
"""

from __future__ import annotations

import asyncio
import contextvars
import copy
import threading
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Iterator
from concurrent.futures import Future
from contextlib import suppress
from functools import partial, wraps
from typing import Any, Concatenate, Literal, ParamSpec, Self, TypeVar

from pynori import limits
from pynori.api.aio_order import Outcome, RunningCall, SessionLock, running_future, wait_for_calls
from pynori.api.cancellation import Cancellation
from pynori.api.connected import Connected
from pynori.api.hooks import Hooks
from pynori.api.inline import NeedsThread, run_inline
from pynori.api.iteration import AsyncIteration
from pynori.api.long_writes import LongWrite, current_long_write
from pynori.api.mapping.class_code import runs_own_code
from pynori.api.session import Session
from pynori.api.snapshot import Scan
from pynori.api.watch import Change, Watch
from pynori.api.write_order import STILL_RUNS, Leftovers, Preparation, WriteOrder, admitted_by, has_precedence
from pynori.errors import Overloaded
from pynori.runtime.scheduling.fibers import Fiber
from pynori.runtime.scheduling.shielding import shield
from pynori.runtime.scheduling.threads import Pool, submit_alone
from pynori.runtime.system.host import has_socket_sets

T = TypeVar("T")
P = ParamSpec("P")
F = TypeVar("F", bound=Callable[..., Any])
_NO_HOOKS = Hooks()
# A query is a read that can begin again, and that uses only `Backend.scan`, `Backend.ask` and its variants.
# A fed write is a long one that waits for the event loop. It holds no thread of a pool, which its source may need.
Kind = Literal["query", "read", "shared read", "write", "long write", "fed write", "other"]
_STOPPABLE = ("query", "read")
_LONG_WRITES = ("long write", "fed write")
_WRITES = ("write", *_LONG_WRITES)


def like(blocking: Callable[..., Any]) -> Callable[[F], F]:
    """Return a decorator that gives a method the docstring of its blocking form."""

    def documented(method: F) -> F:
        method.__doc__ = blocking.__doc__
        return method

    return documented


def awaited[**P, T](
    blocking: Callable[Concatenate[Any, P], T], kind: Kind = "other", in_thread: bool = False
) -> Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]:
    """Return a coroutine method that passes a blocking one to `Calls.run`. Its class needs `sync` and `_calls`."""

    @wraps(blocking)
    async def method(self: Any, /, *arguments: P.args, **keywords: P.kwargs) -> T:
        call = partial(getattr(self.sync, blocking.__name__), *arguments, **keywords)
        has_code = any(map(_has_code, (*arguments, *keywords.values())))
        result: T = await self._calls.run(call, kind, in_thread or has_code)
        return result

    return method


def _has_code(argument: object) -> bool:
    return callable(argument) or runs_own_code(type(argument))


def may_block(values: object) -> bool:
    """Return whether iterating may run code of the program, as with a generator or a query set of Django."""
    return type(values) not in (list, tuple, set, range)


def immediate[**P, T](blocking: Callable[Concatenate[Any, P], T]) -> Callable[Concatenate[Any, P], T]:
    """Return a plain method that calls a blocking method on `self.sync` directly. Use it for methods that never
    wait.
    """

    @wraps(blocking)
    def method(self: Any, /, *arguments: P.args, **keywords: P.kwargs) -> T:
        result: T = getattr(self.sync, blocking.__name__)(*arguments, **keywords)
        return result

    return method


class _FiberSlots(threading.local):
    """Bounds the fibers, and thus the connections, of each event loop."""

    loop: asyncio.AbstractEventLoop | None = None

    def of(self, loop: asyncio.AbstractEventLoop) -> asyncio.Semaphore:
        if self.loop is not loop:
            self.loop = loop
            self._ordinary = asyncio.Semaphore(limits.ASYNC_THREADS_MAX)
            self._urgent = asyncio.Semaphore(limits.ASYNC_THREADS_MAX)
        return self._urgent if has_precedence.get() else self._ordinary


async def admit(order: WriteOrder) -> None:
    """Wait for cancelled writes before a write takes a thread or a fiber, which they may need. Raises Overloaded."""
    try:
        async with asyncio.timeout(order.timeout_ms / 1_000):
            await wait_for_calls(order)
    except TimeoutError:
        raise Overloaded(STILL_RUNS) from None


class Calls:
    """Runs the blocking calls of one database for any event loop. Without a database, it uses only threads."""

    def __init__(self, database: Connected | None = None) -> None:
        is_remote = database is not None and database.backend.is_remote
        self._embedded = None if is_remote else database  # None if no query may run inline
        self._run_inline: Callable[[Callable[[], Any]], Any] = run_inline
        self._uses_fibers = is_remote and has_socket_sets()
        self._pool = Pool(limits.ASYNC_THREADS_MAX, "pynori-call")
        # Writes that wait for a transaction may occupy all threads of the first pool.
        self._urgent_pool = Pool(limits.ASYNC_THREADS_MAX, "pynori-call")
        self._fiber_pool = Pool(2 * limits.ASYNC_THREADS_MAX, "pynori-call")  # a thread for each fiber of a loop
        self._fiber_slots = _FiberSlots()
        self._begun = Leftovers()
        self._database = database
        self._session_lock: SessionLock | None = None
        self._hooks = _NO_HOOKS

    def for_session(self, session: Session) -> Calls:
        """Return a view whose calls run one at a time, and in threads whenever there are hooks."""
        calls = copy.copy(self)
        calls._session_lock = SessionLock()
        calls._hooks = session.hooks
        calls._run_inline = session._run_inline
        return calls

    def for_class(self, kind: Any) -> Calls:
        """Return the calls for objects of a class, which use threads if it has code of its own.

        A session then keeps to threads, since any later call of it may handle those objects.
        """
        if not (self._uses_fibers or self._embedded) or not runs_own_code(kind):
            return self
        calls = copy.copy(self) if self._session_lock is None else self
        calls._uses_fibers = False
        calls._embedded = None
        return calls

    def __call__(self, call: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs) -> Coroutine[Any, Any, T]:
        return self.run(partial(call, *arguments, **keywords), "other")

    def query(self, call: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs) -> Coroutine[Any, Any, T]:
        return self.run(partial(call, *arguments, **keywords), "query")

    def read(self, call: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs) -> Coroutine[Any, Any, T]:
        return self.run(partial(call, *arguments, **keywords), "read")

    def write(self, call: Callable[P, T], /, *arguments: P.args, **keywords: P.kwargs) -> Coroutine[Any, Any, T]:
        return self.run(partial(call, *arguments, **keywords), "write")

    async def run(self, call: Callable[[], T], kind: Kind, in_thread: bool = False) -> T:
        """Run a call. If its task is cancelled, a read or a long write stops, and other calls run to their end.

        A write first waits for cancelled writes. A call of the kind "other" always runs in a thread.
        """
        if (lock := self._session_lock) is None:
            return await self._run_after([], call, kind, in_thread)
        await lock.acquire()
        try:
            if lock.leftovers.pending:
                await wait_for_calls(lock.leftovers)
            return await self._run_after([lock.leftovers], call, kind, in_thread or self._hooks != _NO_HOOKS)
        finally:
            lock.release()

    async def _run_after(self, leftovers: list[Leftovers], call: Callable[[], T], kind: Kind, in_thread: bool) -> T:
        """Wait for what must precede a call, and run it. If it is cancelled, it joins `leftovers`."""
        if self._begun.pending:
            await wait_for_calls(self._begun)
        order = None
        if self._database is not None and (kind in _WRITES or self._session_lock is not None):
            order = self._database.backend.write_order
        if kind == "query" and not in_thread and self._embedded is not None and self._embedded.backend.reads_inline:
            await asyncio.sleep(0)  # A task that only queries would otherwise keep the loop to itself.
            if order is None or not order.pending:
                with suppress(NeedsThread):
                    result: T = self._run_inline(call)
                    return result
        outcome: Outcome[T] = Outcome()
        outcome.admitted_by = admitted_by.get()
        if order is not None:
            if order.pending:
                await admit(order)
            if kind in _WRITES:
                leftovers.append(order)
            outcome.admitted_by = (*outcome.admitted_by, order)
        outcome.leftovers = leftovers
        if self._uses_fibers and kind != "other" and not in_thread:
            await self._run_as_fiber(call, kind, outcome)
        else:
            await self._run_in_thread(call, kind, outcome)
        return outcome.take()

    async def _run_as_fiber(self, call: Callable[[], T], kind: Kind, outcome: Outcome[T]) -> None:
        loop = outcome.get_loop()
        slots = self._fiber_slots.of(loop)

        def run() -> None:
            outcome.run(call)
            slots.release()
            outcome.end()

        await slots.acquire()
        try:
            fiber = Fiber(loop, self._fiber_pool, run)
        except OSError:  # The process has no descriptor left.
            slots.release()
            raise
        fiber.resume()
        try:
            # A task whose calls need no request would otherwise keep the loop to itself.
            await (asyncio.sleep(0) if outcome.done() else outcome)
        except asyncio.CancelledError:
            if kind in _STOPPABLE:
                fiber.interrupt()
            outcome.delay_shutdown()
            raise

    async def _run_in_thread(self, call: Callable[[], T], kind: Kind, outcome: Outcome[T]) -> None:
        loop = outcome.get_loop()
        cancellation = Cancellation()
        outcome.long_write = LongWrite() if kind in _LONG_WRITES else None
        outcome.preparation = Preparation() if kind in _WRITES else None

        def run() -> None:
            current_long_write.set(outcome.long_write)
            outcome.run(partial(cancellation.run, call) if kind in _STOPPABLE else call)
            with suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(outcome.end)

        pool = self._urgent_pool if has_precedence.get() else self._pool
        in_context = partial(contextvars.copy_context().run, run)
        outcome.in_thread = submit_alone(in_context) if kind == "fed write" else pool.submit(in_context)
        try:
            await outcome
        except asyncio.CancelledError as error:
            cancellation.cancel()
            if outcome.long_write is not None and outcome.long_write.describe_progress is not None:
                error.add_note(outcome.long_write.describe_progress())
            raise

    def begin(self, call: Callable[[], T]) -> Future[T]:
        """Start a call now, without awaiting it. All later calls wait until it has ended."""
        ended = running_future()
        RunningCall(ended, None).join(self._begun)
        future = self._pool.submit(call)
        future.add_done_callback(lambda _: ended.set_result(None))
        return future

    def begin_urgently(self, call: Callable[[], object]) -> None:
        """Start a call for which writes may be waiting, without awaiting it."""
        self._urgent_pool.submit(call)

    def each(
        self, begin: Callable[[], Iterator[T]], in_thread: bool = False, first_kind: Kind = "read"
    ) -> AsyncIterator[T]:
        """Iterate over the items of the blocking iterator that `begin` returns. A `Scan` is read in steps."""
        return AsyncIteration(self._fetch_items(begin, in_thread, first_kind))

    async def _fetch_items(
        self, begin: Callable[[], Iterator[T]], in_thread: bool, first_kind: Kind
    ) -> AsyncGenerator[T]:
        def read_first() -> tuple[Iterator[T], list[T], bool]:
            items = begin()
            return (items, *items._take_step()) if isinstance(items, Scan) else (items, list(items), False)

        items, step, has_more = await self.run(read_first, first_kind, in_thread)
        while True:
            for item in step:
                yield item
            if not has_more:
                return
            assert isinstance(items, Scan)
            step, has_more = await self.run(items._take_step, "read", in_thread)

    def close(self) -> None:
        self._pool.shutdown(wait=False)
        self._urgent_pool.shutdown(wait=False)
        self._fiber_pool.shutdown(wait=False)


class AsyncWatch(AsyncIterator[Change[T]]):
    """The asyncio form of `Watch`: use `async for`. It sees every write made after its creation."""

    def __init__(self, calls: Calls, begin: Callable[[], Watch[T]]) -> None:
        self._begun = calls.begin(begin)
        self._calls = Calls()  # A pool of its own, so that its long waits take no thread from other calls.

    def __repr__(self) -> str:
        return f"Async{self._begun.result()!r}" if self._begun.done() else "AsyncWatch(starting)"

    async def _watch(self) -> Watch[T]:
        return self._begun.result() if self._begun.done() else await shield(asyncio.wrap_future(self._begun))

    @property
    def position(self) -> str:
        """A string that resumes the feed after the last change returned."""
        return self._begun.result().position

    async def __anext__(self) -> Change[T]:
        watch = await self._watch()
        deadline_ms = watch.begin_call()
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
