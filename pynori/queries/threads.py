"""Runs queries on the event loop, or in threads if they are known to be slow.

The shape of a query has the mean time of its runs. A query that turns out to be long on the loop starts again in a
thread. Each database gets a *share* of a few threads, so a long query delays only other long queries of the same
database.

A thread produces a long response a few pieces at a time, and the event loop sends them. A query ends when the task that
waits for it is cancelled.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cached_property, partial
from typing import Protocol, TypeVar

from pynori_core.base import EngineError
from pynori_core.plans import CacheEntry, Workers

from pynori.errors import IndexDiscarded, OperationCanceled, from_engine
from pynori.js.scripts import ScriptWouldBlock
from pynori.limits import (
    QUERY_LOOP_MS_MAX,
    QUERY_PIECES_SIZE_BYTES,
    QUERY_THREADS_MAX,
    QUERY_TIME_MS_DEFAULT,
)
from pynori.runtime.scheduling.jobs import Job
from pynori.runtime.scheduling.query_threads import QueryShares
from pynori.runtime.system.resources import processors

Result = TypeVar("Result")


class TooLongForTheLoop(Exception):
    """A query has used up its time on the event loop."""


class WouldBlock(TooLongForTheLoop):
    """A query has to wait for something, which says nothing about the time of its shape."""


def leave_the_loop() -> None:
    """If the event loop runs this query, make it begin again in a thread."""
    if asyncio._get_running_loop() is not None:
        raise WouldBlock


class TimedQuery(Protocol):
    """A request whose CPU time, divided by `time_divisor`, counts towards the mean of its shape."""

    @property
    def shape(self) -> CacheEntry: ...
    @property
    def job(self) -> Job: ...
    @property
    def time_divisor(self) -> int: ...
    @property
    def needs_thread(self) -> bool: ...


def again_after_discard[Result](call: Callable[[], Result]) -> Result:
    """Make a call that opens and runs a query. If that finds its automatic index damaged, repeat it, and so scan."""
    try:
        return call()
    except IndexDiscarded:
        return call()


def timed[Result](query: TimedQuery, call: Callable[[], Result]) -> Result:
    """Run the call for a query in this thread, and count its time."""
    began_ms = query.shape.start_timing()
    result = again_after_discard(call)
    query.shape.end_timing(began_ms, query.time_divisor)
    return result


class QueryThreads:
    """The threads for the queries of a server."""

    def __init__(self, time_ms: int = QUERY_TIME_MS_DEFAULT) -> None:
        """`time_ms` limits the CPU time of one call in a thread."""
        self._time_ms = time_ms
        self._executor = ThreadPoolExecutor(QUERY_THREADS_MAX, thread_name_prefix="pynori-query")
        self.shares = QueryShares()
        self._waiting: Counter[CacheEntry] = Counter()  # How many queries of each shape wait for a share.

    @cached_property
    def workers(self) -> Workers | None:
        """The engine's threads for short queries whose stages are all native.

        None with one processor, or without a free file descriptor.
        """
        loop = self._loop = asyncio.get_running_loop()
        try:
            workers = Workers(processors(), loop.create_future) if processors() > 1 else None
        except OSError:
            return None
        if workers is not None:
            loop.add_reader(workers.descriptor, workers.finish)
        return workers

    async def run(self, call: Callable[[], Result], job: Job | None = None) -> Result:
        """Run a blocking call in a thread, as a step of a job. Errors of the engine become ours."""
        job = job or Job()
        return await self._in_thread(call, job, await self._take_share(job))

    async def _take_share(self, job: Job) -> Callable[[], None]:
        try:
            return await self.shares.take(job.owner)
        except asyncio.CancelledError:
            _abandon(job)
            raise

    async def _in_thread(self, call: Callable[[], Result], job: Job, give_back: Callable[[], None]) -> Result:
        """Run a call in a thread, and call `give_back` to release its share when it ends.

        The thread completes the caller's future with a single callback. Each further one, as `run_in_executor` needs,
        would wait for another pass of a busy loop.
        """
        loop = asyncio.get_running_loop()
        waiter: asyncio.Future[Result] = loop.create_future()
        has_ended = False

        def end(complete_waiter: Callable[[], None]) -> None:
            nonlocal has_ended
            has_ended = True
            give_back()
            if waiter.cancelled():
                _abandon(job)
            else:
                complete_waiter()

        def step() -> None:
            try:
                complete_waiter = partial(
                    waiter.set_result, job.step(call, self._time_ms, self._timeout_error, of_cpu=True)
                )
            except BaseException as error:
                complete_waiter = partial(waiter.set_exception, error)
            loop.call_soon_threadsafe(end, complete_waiter)

        self._executor.submit(step)
        try:
            return await waiter
        except asyncio.CancelledError:
            job.cancel(OperationCanceled("the query was cancelled because its client disconnected"))
            if has_ended:
                _abandon(job)
            raise
        except EngineError as error:
            raise from_engine(error) from error

    def _timeout_error(self) -> Exception:
        # Do not report a timeout, after which clients would send the same query to the next node.
        return OperationCanceled(
            f"the query took longer than Databases.QueryTimeoutInSec ({self._time_ms / 1_000:g} s). "
            "Narrow the query, or raise the setting."
        )

    def run_on_loop(self, query: TimedQuery, call: Callable[[], Result]) -> Result:
        """Run the call for a query on the event loop. Raise TooLongForTheLoop if it has to begin again in a thread."""
        shape = query.shape
        self.shares.note(query.job.owner)
        began_ms = shape.start_timing()
        try:
            result = query.job.step(partial(again_after_discard, call), QUERY_LOOP_MS_MAX, TooLongForTheLoop)
        except EngineError as error:
            raise from_engine(error) from error
        except WouldBlock:
            raise
        except TooLongForTheLoop, ScriptWouldBlock:
            shape.note_timeout(QUERY_LOOP_MS_MAX)
            raise TooLongForTheLoop from None
        shape.end_timing(began_ms, query.time_divisor)
        return result

    async def answer(self, query: TimedQuery, call: Callable[[], Result], needs_thread: bool = False) -> Result:
        """Run the call for a query: in a thread if it needs one or its shape is slow, or else on the event loop."""
        shape = query.shape
        job = query.job
        timed_call = partial(timed, query, call)
        if needs_thread or query.needs_thread:
            self.shares.note(job.owner)
            return await self.run(timed_call, job)
        give_back = None
        if shape.is_slow or shape in self._waiting:
            self.shares.note(job.owner)
            give_back = await self._wait_for_share(shape, job)
            if shape.is_slow:  # the verdict may have changed during the wait
                return await self._in_thread(timed_call, job, give_back)
        try:
            with suppress(TooLongForTheLoop):
                return self.run_on_loop(query, call)
        finally:
            if give_back is not None:
                give_back()
        return await self.run(timed_call, job)

    async def _wait_for_share(self, shape: CacheEntry, job: Job) -> Callable[[], None]:
        """Wait for a share of the threads, and return the function that releases it.

        Later queries of this shape queue behind this one. If they overtook it on the loop, they would starve it.
        """
        self._waiting[shape] += 1
        try:
            return await self._take_share(job)
        finally:
            self._waiting[shape] -= 1
            if not self._waiting[shape]:
                del self._waiting[shape]

    def close(self) -> None:
        self._executor.shutdown(wait=False)
        workers, self.workers = vars(self).get("workers"), None
        if workers is not None:
            self._loop.remove_reader(workers.descriptor)
            workers.close()


def _abandon(job: Job) -> None:
    """Release the snapshots of a step whose caller has gone."""
    if job.close is not None:
        job.close()


async def threaded(
    threads: QueryThreads, pieces: Iterator[bytes], close: Callable[[], None], job: Job | None = None
) -> AsyncIterator[bytes]:
    """Yield pieces that a thread produces, in bounded amounts. It produces the next while the event loop sends one."""
    next_piece = asyncio.ensure_future(threads.run(lambda: gather(pieces), job))
    try:
        while True:
            joined, ended = await next_piece
            if not ended:
                next_piece = asyncio.ensure_future(threads.run(lambda: gather(pieces), job))
                await asyncio.sleep(0)  # Let that task start before this piece is sent.
            if joined:
                yield joined
            if ended:
                return
    finally:
        if not next_piece.cancel() and not next_piece.cancelled():
            next_piece.exception()  # Retrieve any error, so that asyncio does not log it. Nobody is waiting for it.
        close()


def gather(pieces: Iterator[bytes]) -> tuple[bytes, bool]:
    """The next pieces, up to about QUERY_PIECES_SIZE_BYTES, and whether they were the last."""
    gathered: list[bytes] = []
    size = 0
    for piece in pieces:
        gathered.append(piece)
        size += len(piece)
        if size >= QUERY_PIECES_SIZE_BYTES:
            return b"".join(gathered), False
    return b"".join(gathered), True
