"""Reads the matches of a query from the shards, and merges them by their sort keys.

Each shard runs its *part* of the query (`pynori/queries/sharding/part.py`), and a `Cursor` reads that part. The shard
first sends only the *sort keys* of its matches, which are strings of bytes that compare in the query's order. `Merge`
merges the keys, and then asks for the *outcomes* of just those matches that it needs. An outcome is the result or
results of a match, or a number that says why it has none.

Memory holds one batch of keys and one of outcomes for each shard, however many matches there are.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_left, bisect_right
from collections import Counter, deque
from collections.abc import Sequence
from itertools import islice, repeat
from typing import Any, Final

import msgspec

from pynori.cluster.model.sharding import Shard
from pynori.queries.results.execution import ROW_ERRORS
from pynori.queries.sharding.part import Batch, Members, Opening, Outcome
from pynori.runtime.net.calls import Items, Streamed, close_items
from pynori.sharding.shards import Instance, Shards, together

OPEN_CALL: Final = "query"
READ_CALL: Final = "query read"
MEMBERS_CALL: Final = "query members"


class Cursor:
    """The part of a query on one shard. It stays with the instance that has opened it, also after a resharding."""

    opening: Opening
    _instance: Instance

    def __init__(self, shards: Shards, shard: Shard) -> None:
        self.keys: list[bytes] = []  # of the matches that have not been merged
        self.has_more = False
        self.outcomes: deque[Outcome] = deque()  # The outcomes that have arrived, from `position` on.
        self.position = 0  # The number of this shard's matches that have been read or skipped.
        # The results that were put on the page since the last call, as (position of the match, number of its result).
        self.shown: list[tuple[int, int]] = []
        self.failure: Exception | None = None  # The error of the match that follows `outcomes`.
        self._shards = shards
        self.shard = shard
        self._part_id = 0
        self._lease: Items | None = None  # the shard keeps its part until this stream is closed

    async def open(self, arguments: Sequence[Any]) -> None:
        send = self._shards.network.send
        self._instance, result = await self._shards.reach(
            self.shard, lambda instance: send(instance, OPEN_CALL, arguments), writes=False
        )
        if type(result) is Streamed:
            self._lease = result.items
            self._part_id, result = result.value
        self.begin(Opening(*result))

    def begin(self, opening: Opening) -> None:
        self.opening = opening
        self._take(Batch(*opening.batch))

    async def read(self, count: int) -> None:
        """Fetch up to `count` further outcomes or, if `count` is 0, the next batch of keys.

        The error of a single match is kept in `failure`, and is raised only when the merge reaches that match.
        """
        try:
            self._take(Batch(*await self._call(READ_CALL, count)))
        except ROW_ERRORS as error:
            if not count:
                raise
            self.failure = error

    async def members(self) -> Members:
        return msgspec.convert(await self._call(MEMBERS_CALL), Members)

    async def close(self) -> None:
        lease, self._lease = self._lease, None
        if lease is not None:
            await close_items(lease)

    def _take(self, batch: Batch) -> None:
        self.keys += batch.keys
        self.has_more = batch.has_more
        self.outcomes += batch.outcomes

    async def _call(self, name: str, *arguments: Any) -> Any:
        assert self._lease is not None, "a part that has ended has sent all that the page can need"
        shown, self.shown = self.shown, []
        return await self._shards.call_holder(
            self.shard, self._instance, name, self._part_id, self.position, shown, *arguments
        )


Match = tuple[Cursor, int, Outcome]  # with its position in the cursor


class Merge:
    """The matches of some cursors in one order. Of equal keys, that of the earlier cursor comes first."""

    def __init__(self, cursors: Sequence[Cursor]) -> None:
        self._cursors = cursors
        self._merged: deque[Cursor] = deque()  # for each merged match, the cursor that has it

    async def skip(self, count: int) -> None:
        while count and await self._has_match():
            for _ in range(min(count, len(self._merged))):
                cursor = self._merged.popleft()
                cursor.position += 1
                count -= 1
                if cursor.outcomes:
                    cursor.outcomes.popleft()

    async def read(self, count: int) -> list[Match]:
        """Return up to `count` matches in order. The list is empty only at the end.

        If the next match has failed in its shard, raise its error.
        """
        if not await self._has_match():
            return []
        upcoming = self._merged
        if not upcoming[0].outcomes:
            needed_counts = Counter(islice(upcoming, count))
            lacking = [cursor for cursor in needed_counts if not cursor.outcomes and cursor.failure is None]
            await together(cursor.read(needed_counts[cursor]) for cursor in lacking)
        if not upcoming[0].outcomes and upcoming[0].failure is not None:
            raise upcoming[0].failure
        matches: list[Match] = []
        for _ in range(min(count, len(upcoming))):
            if not upcoming[0].outcomes:
                break
            cursor = upcoming.popleft()
            matches.append((cursor, cursor.position, cursor.outcomes.popleft()))
            cursor.position += 1
        return matches

    async def _has_match(self) -> bool:
        """Return whether a match is left. If all merged matches are used up, fetch and merge more keys first.

        The `sleep(0)` lets other tasks run, since a call to a shard on this node need not suspend.
        """
        if not self._merged:
            if exhausted := [cursor for cursor in self._cursors if cursor.has_more and not cursor.keys]:
                await together(cursor.read(0) for cursor in exhausted)
                await asyncio.sleep(0)
            self._merge_keys()
        return bool(self._merged)

    def _merge_keys(self) -> None:
        """Merge the keys that come before all keys that the shards have yet to send."""
        cursors = self._cursors
        last_keys = [(cursor.keys[-1], number) for number, cursor in enumerate(cursors) if cursor.has_more]
        # A shard's unsent keys follow its last sent one, so all up to the least of those can be merged now.
        bound = min(last_keys, default=None)
        merged: list[tuple[bytes, int]] = []
        for number, cursor in enumerate(cursors):
            count = len(cursor.keys)
            if bound is not None:
                bound_key, bound_number = bound
                # A key that equals the bound has to wait if it is a later cursor's.
                bisect = bisect_right if number <= bound_number else bisect_left
                count = bisect(cursor.keys, bound_key)
            merged += zip(cursor.keys[:count], repeat(number))
            del cursor.keys[:count]
        merged.sort()
        self._merged += [cursors[number] for _, number in merged]
