"""Lets a read of several shards see them all as they were at one instant.

**Invariant:** a read counts only if, after all of its snapshots were taken, each shard confirms that the collections
which it reads have not changed since, and that no batch has a lock to change them. All snapshots were then current at
the instant before the first confirmation, and had all of each batch or none of it.

A read that writes have outdated takes precedence over them (`precedence.py`) and tries again. A query needs that only
while the shards take their snapshots. They *hold* those (`queries/pipeline/held.py`), and the query waits for its index
and runs afterwards. If the index does not reach them, the query fails, unless it has asked for a stale result.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from typing import Final, Protocol, TypeVar

import msgspec

from pynori import limits
from pynori.cluster.model.sharding import Shard
from pynori.documents.guards import etags_in
from pynori.documents.precedence import WHOLE_DATABASE
from pynori.documents.wire import ALLOW_STALE
from pynori.errors import IndexIsStale, Overloaded, PreconditionFailed, RequestTimeout
from pynori.queries.pipeline.held import new_moment_id
from pynori.queries.plan.parsing import parsed
from pynori.queries.request import QueryRequest
from pynori.queries.serializable import collection_of
from pynori.runtime.net.calls import Streamed
from pynori.runtime.system.rand import Rand
from pynori.server.sharding import isolation, precedence
from pynori.sharding.cuts import close_streams
from pynori.sharding.queries.shard_context import follows_references, shards_of_cut
from pynori.sharding.shards import Shards, together
from pynori.sharding.surveys import ANY_ITEM, Survey

T = TypeVar("T")
HOLD_CALL: Final = "hold moment"
_RETRY_S: Final = 0.02
_STALE_ADVICE: Final = (
    "A stale index may show a part of a batch over several shards. To accept that, pass allow_stale=True, "
    f"'AllowStale' or the query parameter {ALLOW_STALE} = true."
)


class ReadCut:
    """One read of some shards. Belongs to one event loop."""

    def __init__(self, shards: Shards, members: Sequence[Shard], collection_keys: Sequence[bytes], rand: Rand) -> None:
        self._shards = shards
        self._members = members
        self._collection_keys = [*collection_keys, ANY_ITEM] if WHOLE_DATABASE in collection_keys else collection_keys
        self._rand = rand

    async def read(
        self, read: Callable[[], Awaitable[T]], discard: Callable[[T], Awaitable[None]], is_outdated: bool = False
    ) -> T:
        """Return the result of a call of `read` whose snapshots are a cut. The other results are given to `discard`.

        `read` takes all its snapshots before it returns. With `is_outdated`, even the first call has precedence.
        """
        if len(self._members) == 1:
            await self.wait_for_batches()
            return await read()
        loop = asyncio.get_running_loop()
        began = loop.time()
        while True:
            lost_s = loop.time() - began
            async with AsyncExitStack() as attempt:
                if is_outdated:
                    await attempt.enter_async_context(
                        precedence.for_read(self._shards, self._rand, self._collection_keys, lost_s)
                    )
                surveys = await self._survey(isolation.SURVEY_CALL if is_outdated else isolation.FIRST_SURVEY_CALL)
                result = await read()
                async with AsyncExitStack() as unconfirmed:
                    unconfirmed.push_async_callback(discard, result)
                    if await self._confirm(surveys):
                        await attempt.aclose()
                        unconfirmed.pop_all()
                        return result
            if lost_s > limits.SHARD_LOCK_WAIT_MS_MAX / 1_000:  # This attempt has had the longest precedence.
                raise Overloaded("writes kept changing the shards before all had taken their snapshots. Try again.")
            is_outdated = True

    async def wait_for_batches(self) -> None:
        """Return when the batches have ended that are changing the collections now, and expiry is settled."""
        await self._survey(isolation.FIRST_SURVEY_CALL)

    async def is_current(self, stamps: Sequence[str]) -> bool:
        """Return whether the snapshots with these stamps, one for each member, are a cut."""
        surveys = [
            Survey(instance_id, dict.fromkeys(self._collection_keys, etag))
            for stamp in stamps
            for instance_id, etag in etags_in(stamp).items()
        ]
        return len(surveys) == len(self._members) and await self._confirm(surveys, isolation.FIRST_CONFIRM_CALL)

    async def _survey(self, call: str) -> list[Survey]:
        surveys = await self._shards.call_each(self._members, call, self._collection_keys)
        return msgspec.convert(surveys, list[Survey])

    async def _confirm(self, surveys: Sequence[Survey], call: str = isolation.CONFIRM_SURVEY_CALL) -> bool:
        confirmations = (
            self._shards.call(shard, call, survey.instance_id, survey.changed_etags, b"")
            for shard, survey in zip(self._members, surveys, strict=True)
        )
        return all(await together(confirmations))

    async def hold(self, queries: Sequence[QueryRequest], is_leased: bool, is_outdated: bool = False) -> HeldCut:
        """Have each member hold its snapshot of a cut, with the indexes of some queries.

        Raises RequestTimeout if an index stays stale, and PreconditionFailed if another attempt may succeed.
        """
        take = partial(self._take_snapshots, msgspec.json.encode(queries), is_leased)
        held = await self.read(take, HeldCut.aclose, is_outdated)
        try:
            await together(anext(lease.items) for lease in held.leases)
        except BaseException:
            await held.aclose()
            raise
        return held

    async def open_held(
        self, queries: Sequence[QueryRequest], open_at: Callable[[str], Awaitable[T]], is_outdated: bool = False
    ) -> tuple[T, HeldCut]:
        """Hold a cut, and return the result of `open_at`, which gets the id of its moments. The caller closes the cut.

        Raises IndexIsStale if the shards do not all get the indexes of the queries in the time that those allow.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + max(map(_wait_s, queries), default=limits.QUERY_WAIT_MS_DEFAULT / 1_000)
        while True:
            try:
                async with AsyncExitStack() as unused:
                    held = await self._hold_indexes(queries, is_outdated)
                    unused.push_async_callback(held.aclose)
                    opened = await open_at(held.id)
                    unused.pop_all()
                return opened, held
            except PreconditionFailed as error:  # An index was replaced, or a shard has no room for a snapshot.
                if loop.time() > deadline:
                    raise IndexIsStale(f"the shards cannot hold a common snapshot: {error.message}") from error
            await asyncio.sleep(_RETRY_S)

    async def _hold_indexes(self, queries: Sequence[QueryRequest], is_outdated: bool) -> HeldCut:
        try:
            return await self.hold(queries, is_leased=True, is_outdated=is_outdated)
        except RequestTimeout as error:
            if not queries:
                raise
            raise IndexIsStale(f"{error.message} {_STALE_ADVICE}") from error

    async def _take_snapshots(self, queries_json: bytes, is_leased: bool) -> HeldCut:
        held = HeldCut(is_leased)

        async def take(shard: Shard) -> None:
            held.leases.append(await self._shards.call(shard, HOLD_CALL, held.id, queries_json))

        try:
            await together(map(take, self._members))
        except BaseException:
            await held.aclose()
            raise
        return held


class HeldCut:
    """The moments that some shards hold under one id."""

    def __init__(self, is_leased: bool) -> None:
        self.id = new_moment_id(is_leased)
        self.leases: list[Streamed] = []  # Each has one item, when the indexes have reached the snapshot.

    async def aclose(self) -> None:
        await close_streams(self.leases)


class OpenedQuery(Protocol):
    """A query of which all shards have taken their snapshots."""

    @property
    def stamps(self) -> Sequence[str]: ...

    @property
    def is_stale(self) -> bool: ...

    @property
    def index_name(self) -> str: ...

    async def keep(self, held: HeldCut) -> None:
        """Take over the moments that the query reads, and close them when it no longer needs them."""

    async def aclose(self) -> None: ...


async def open_at_cut[Opened: OpenedQuery](
    shards: Shards,
    rand: Rand,
    request: QueryRequest,
    members: Sequence[Shard],
    open_query: Callable[[QueryRequest], Awaitable[Opened]],
) -> Opened:
    """Open a query so that it reads a cut. `members` are the shards of its matches. Raises IndexIsStale.

    Only a query that allows it, or that reads a single shard, may be stale.
    """
    if request.moment_id:
        return await open_query(request)
    reads_later = follows_references(request)
    if reads_later:
        members = shards_of_cut(shards.map, [request])
    cut = ReadCut(shards, members, [collection_of(parsed(request))], rand)
    if len(members) == 1 and not reads_later:
        if len(shards.map.shards) > 1:
            await cut.wait_for_batches()
        return await open_query(request)
    loop = asyncio.get_running_loop()
    wait_end = loop.time() + _wait_s(request)
    async with AsyncExitStack() as unused:
        first = await open_query(request)  # It also creates the index, and raises the errors of the query.
        unused.push_async_callback(first.aclose)
        may_be_current = not (first.is_stale or reads_later)
        may_be_stale = request.allows_stale or len(members) == 1
        if (first.is_stale and may_be_stale) or (may_be_current and await cut.is_current(first.stamps)):
            unused.pop_all()
            return first
        if first.is_stale and loop.time() >= wait_end:
            raise IndexIsStale(
                f"the index '{first.index_name}' is still stale after the timeout. Retry, or wait longer. "
                + _STALE_ADVICE
            )
    opened, held = await cut.open_held([request], _at_moment(open_query, request), is_outdated=may_be_current)
    await opened.keep(held)
    return opened


async def scan_at_cut(
    shards: Shards, rand: Rand, request: QueryRequest, scan: Callable[[QueryRequest], Awaitable[None]]
) -> None:
    """Run a query that has no index on a cut. It takes too long to be tried on the present snapshots first."""
    if request.moment_id or len(shards.map.shards) == 1:
        await scan(request)
        return
    cut = ReadCut(shards, shards_of_cut(shards.map, [request]), [collection_of(parsed(request))], rand)
    _, held = await cut.open_held([request], _at_moment(scan, request))
    await held.aclose()


def _at_moment[T](run: Callable[[QueryRequest], Awaitable[T]], request: QueryRequest) -> Callable[[str], Awaitable[T]]:
    return lambda moment_id: run(replace(request, moment_id=moment_id))


def _wait_s(request: QueryRequest) -> float:
    """Return how long a query waits for its index."""
    return min(request.wait_ms or limits.QUERY_WAIT_MS_DEFAULT, limits.INDEX_WAIT_MS_MAX) / 1_000
