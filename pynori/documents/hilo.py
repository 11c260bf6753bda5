"""HiLo id generation: gives clients ranges of numbers, from which they make ids like users/33-A on their own.

A *tag* is the prefix of such ids, here `users`. Its state is in the document Raven/Hilo/<tag>, where {"Max": N} means
that the numbers up to N are taken. Users may read and write that document like any other, so a range is reserved by an
optimistic put, which is retried if another writer came first.

An import may bring an older HiLo document, or documents without one. So the same transaction also stores N as a
*position* (a named number that the database keeps outside its documents), and the higher of the two counts. A range
also skips the ids of existing documents.

Requests for one tag wait in a queue. Those that arrive during one commit share the next one, and none of them gets its
range before that commit is durable. A client may give back the unused end of its range. Once a later range has been
given out, that changes nothing, so the server does not queue it.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime
from functools import partial
from typing import Any, Protocol

import msgspec
from pynori_core.documents import Batch, format_ticks

from pynori import limits
from pynori.documents.number_search import SearchedDatabase, search
from pynori.documents.numbers import ID_PREFIX, POSITION_PREFIX, NumberedDocuments, free_run_from
from pynori.documents.view import can_be_stored
from pynori.errors import ConcurrencyError, InvalidArgument
from pynori.runtime.time.clock import Clock, wire_ticks
from pynori.runtime.time.timestamps import parse_timestamp
from pynori.text.filters import lower

RANGE_SIZE_MIN = 32
RANGE_SIZE_MAX = 2**20
GROW_BELOW_S = 30.0  # a client that comes back sooner gets twice as much
SHRINK_ABOVE_S = 60.0  # one that comes back later gets half
NUMBER_MAX = 2**53  # JavaScript clients cannot represent larger integers exactly.
CHANGES_PER_COMMIT_MAX = 256  # they are computed in one go, on the event loop


class HiloRange(msgspec.Struct, frozen=True, rename="pascal"):
    """The numbers from `low` to `high`, both included, which now belong to one client."""

    prefix: str
    low: int
    high: int
    last_size: int
    server_tag: str
    last_range_at: str


class Reservation(msgspec.Struct, frozen=True):
    """A range that waits for its commit."""

    high: asyncio.Future[int]  # the last number of the range, once that is durable
    prefix: str
    size: int
    server_tag: str
    asked_at: datetime

    def range_up_to(self, high: int) -> HiloRange:
        """Return the range, given the result of the future."""
        asked_at = format_ticks(wire_ticks(self.asked_at))
        return HiloRange(self.prefix, high - self.size + 1, high, self.size, self.server_tag, asked_at)


Step = Callable[[int, NumberedDocuments], int | None]  # returns the new Max for the present one, or None to leave it


class HiloDatabase(SearchedDatabase, Protocol):
    """What the ranges need of their database."""

    read_barrier: Callable[[], Awaitable[None]] | None  # of a strong database

    async def fetch(self, id: str) -> Any: ...
    def position(self, name: str) -> int: ...
    def submit(self, batch: Batch) -> asyncio.Future[Any]: ...
    def submit_accepted(self, batch: Batch) -> asyncio.Future[Any]: ...


class _Change(msgspec.Struct, frozen=True):
    """A request that waits to change the Max of a tag."""

    tag: str
    step: Step
    result: asyncio.Future[int]  # the Max after this change
    ignores_size_limit: bool


class HiloRanges:
    """Gives and takes back the ranges of one database."""

    __slots__ = ("_clock", "_database", "_queues", "_tasks")

    def __init__(self, database: HiloDatabase, clock: Clock) -> None:
        self._database = database
        self._clock = clock
        # By tag in lower case. One task empties each queue, so that only other writers can make a put fail.
        self._queues: dict[str, deque[_Change]] = {}
        self._tasks: dict[str, asyncio.Task[None]] = {}

    def reserve(
        self, tag: str, last_batch_size: int, last_range_at: str | None, separator: str, last_max: int, node_tag: str
    ) -> Reservation:
        """Request the next range, for ids that end with `node_tag` or, if that is "", with their number.

        The numbers up to `last_max` are known as taken.
        """
        suffix = f"-{node_tag}" if node_tag else ""
        now = self._clock.now()
        size = range_size(last_batch_size, last_range_at, now)

        def advance(maximum: int, documents: NumberedDocuments) -> int:
            first = free_run_from(documents, tag + separator, suffix, max(maximum, last_max, 0) + 1, size)
            if first + size - 1 > NUMBER_MAX:
                raise InvalidArgument(f"the numbers of {ID_PREFIX}{tag} are exhausted")
            return first + size - 1

        return Reservation(self._change(tag, advance), tag + separator, size, node_tag, now)

    def is_overtaken(self, tag: str, end: int) -> bool:
        """Return whether a later range than the one up to `end` has been given out, and no change of the tag waits."""
        if not tag or lower(tag) in self._queues or self._database.conflict_count:  # `give_back` may have to fail
            return False
        return self._database.position(POSITION_PREFIX + tag) > end

    def give_back(self, tag: str, end: int, last: int) -> asyncio.Future[int]:
        """Take back the unused numbers from `last` + 1 to `end`, unless a later range has been given out."""

        def retreat(maximum: int, documents: NumberedDocuments) -> int | None:
            return last if maximum == end and 0 <= last < end else None

        return self._change(tag, retreat)

    def skip(self, tag: str, last: int) -> asyncio.Future[int]:
        """Store in the document of a tag that the numbers up to `last` are taken, also in a full database."""
        return self._change(tag, lambda maximum, _: max(maximum, last), ignores_size_limit=True)

    def _change(self, tag: str, step: Step, ignores_size_limit: bool = False) -> asyncio.Future[int]:
        """Replace the tag's Max with `step(Max)`, unless that is None. The future gets the new Max."""
        if not tag:
            raise InvalidArgument("a HiLo range needs a tag")
        key = lower(tag)
        loop = asyncio.get_running_loop()
        if key not in self._queues:
            self._queues[key] = deque()
            self._tasks[key] = loop.create_task(self._empty_queue(key))
        change = _Change(tag, step, loop.create_future(), ignores_size_limit)
        self._queues[key].append(change)
        return change.result

    async def _empty_queue(self, key: str) -> None:
        """Commit the changes of one tag until none is left, and resolve their futures."""
        queue = self._queues[key]
        changes: list[_Change] = []
        try:
            while changes := _take_changes(queue):
                try:
                    outcomes = await self._commit(changes)
                except Exception as error:
                    outcomes = [error] * len(changes)
                for change, outcome in zip(changes, outcomes, strict=True):
                    _resolve(change.result, outcome)
        finally:
            del self._queues[key]
            del self._tasks[key]
            for change in (*changes, *queue):  # there are some only if this task was cancelled
                change.result.cancel()

    async def _commit(self, changes: list[_Change]) -> list[int | Exception]:
        """Apply changes in their order as one transaction. Return for each the Max after it, or its own error."""
        tag = changes[0].tag
        id = ID_PREFIX + tag
        if self._database.read_barrier is not None and not can_be_stored(id):
            id += "-"  # Only the change vector of a document keeps two members from giving out the same range.
        is_accepted = any(change.ignores_size_limit for change in changes)
        submit = self._database.submit_accepted if is_accepted else self._database.submit
        for _ in range(limits.HILO_TRIES_MAX):
            stored = await self._database.fetch(id)
            document = msgspec.json.decode(stored.json) if stored else {"@metadata": {"@collection": "@hilo"}}
            maximum = document.get("Max")
            maximum = maximum if isinstance(maximum, int) and not isinstance(maximum, bool) else 0
            maximum = max(maximum, self._database.position(POSITION_PREFIX + tag))
            changed, outcomes = await search(self._database, partial(_run_steps, changes, maximum))
            if changed is None:
                return outcomes
            body = msgspec.json.encode({"Max": changed} | {key: document[key] for key in document if key != "Max"})
            batch = Batch()
            # A tag that ends with a slash cannot have a document, so only its position is kept.
            if can_be_stored(id):
                batch.put(id, body, stored.change_vector if stored else "")
            batch.set_position(POSITION_PREFIX + tag, changed)
            try:
                await submit(batch)
                return outcomes
            except ConcurrencyError:
                continue
        raise ConcurrencyError(f"{id} is being changed by too many other writers (HILO_TRIES_MAX). Try again.")


def _take_changes(queue: deque[_Change]) -> list[_Change]:
    """Remove the changes of the next commit from a queue, without those whose callers were cancelled.

    They all spell the tag alike, since the spelling is part of the id that is written.
    """
    changes: list[_Change] = []
    while queue and len(changes) < CHANGES_PER_COMMIT_MAX:
        if changes and queue[0].tag != changes[0].tag:
            break
        change = queue.popleft()
        if not change.result.cancelled():
            changes.append(change)
    return changes


def _run_steps(
    changes: list[_Change], maximum: int, documents: NumberedDocuments
) -> tuple[int | None, list[int | Exception]]:
    """Return the Max to store, or None if no step has changed it, and the outcome of each change."""
    changed = None
    outcomes: list[int | Exception] = []
    for change in changes:
        try:
            stepped = change.step(maximum, documents)
        except Exception as error:
            outcomes.append(error)
            continue
        if stepped is not None:
            maximum = changed = stepped
        outcomes.append(maximum)
    return changed, outcomes


def _resolve(result: asyncio.Future[int], outcome: int | Exception) -> None:
    if result.done():  # Its caller has gone, or has met its deadline.
        return
    if isinstance(outcome, Exception):
        result.set_exception(outcome)
    else:
        result.set_result(outcome)


def range_size(last_size: int, last_range_at: str | None, now: datetime) -> int:
    """The size of the next range, for a client that got `last_size` numbers at `last_range_at`."""
    size = min(max(last_size, RANGE_SIZE_MIN), RANGE_SIZE_MAX)
    passed_s = _seconds_since(last_range_at, now)
    if passed_s is None or last_size <= 0:
        return size
    if passed_s < GROW_BELOW_S:
        return min(size * 2, RANGE_SIZE_MAX)
    return max(size // 2, RANGE_SIZE_MIN) if passed_s > SHRINK_ABOVE_S else size


def _seconds_since(moment: str | None, now: datetime) -> float | None:
    """Seconds since a time. Clients write times in several ways; None for what cannot be read."""
    if not moment:
        return None
    try:
        parsed_time = parse_timestamp(moment)
    except ValueError:
        return None
    return (now - (parsed_time if parsed_time.tzinfo else parsed_time.replace(tzinfo=UTC))).total_seconds()
