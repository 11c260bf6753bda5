"""HiLo: gives clients ranges of numbers, from which they make ids like users/33-A without asking each time.

The document Raven/Hilo/<tag> holds the state of a tag: {"Max": N} means that numbers up to N are given away. Users may
read and write it like any document. So a range is taken by an optimistic put, which is repeated when somebody else was
first.

An import may bring an older HiLo document, or documents without one. So the same transaction also stores N as a
position of the database, and the higher of the two numbers counts. A range also begins after the ids of existing
documents.
"""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime
from typing import Any, Protocol

import msgspec
from pynori_core.documents import Batch

from pynori import limits
from pynori.documents.numbers import ID_PREFIX, POSITION_PREFIX, NumberedDocuments, free_from
from pynori.documents.view import can_be_stored
from pynori.errors import ConcurrencyError, InvalidArgument
from pynori.runtime.clock import Clock, wire_time
from pynori.text.filters import lower

RANGE_SIZE_MIN = 32
RANGE_SIZE_MAX = 2**20
GROW_BELOW_S = 30.0  # a client that comes back sooner gets twice as much
SHRINK_ABOVE_S = 60.0  # one that comes back later gets half
NUMBER_MAX = 2**53  # beyond it JavaScript clients count wrong


class HiloRange(msgspec.Struct, frozen=True):
    """The numbers from `low` to `high`, both included, which now belong to one client."""

    prefix: str
    low: int
    high: int
    last_size: int
    server_tag: str
    last_range_at: str


class HiloDatabase(NumberedDocuments, Protocol):
    """What the ranges need of their database."""

    id_tag: str

    def get(self, id: str) -> Any: ...
    def position(self, name: str) -> int: ...
    def submit(self, batch: Batch) -> asyncio.Future[Any]: ...


class HiloRanges:
    """Gives and takes back the ranges of one database."""

    __slots__ = ("_clock", "_database", "_turns")

    def __init__(self, database: HiloDatabase, clock: Clock) -> None:
        self._database = database
        self._clock = clock
        # For each tag in lower case, a lock and the number of requests that use it. Requests of this process run one
        # after another, so that only other writers can make a put fail.
        self._turns: dict[str, tuple[asyncio.Lock, int]] = {}

    async def next(
        self, tag: str, last_batch_size: int, last_range_at: str | None, separator: str, last_max: int
    ) -> HiloRange:
        """Take the next range. last_max: the client knows that numbers up to it are taken."""
        now = self._clock.now()
        size = range_size(last_batch_size, last_range_at, now)
        node_tag = self._database.id_tag

        def advance(maximum: int) -> int:
            first = free_from(self._database, tag + separator, f"-{node_tag}", max(maximum, last_max, 0) + 1, size)
            if first + size - 1 > NUMBER_MAX:
                raise InvalidArgument(f"the numbers of {ID_PREFIX}{tag} are exhausted")
            return first + size - 1

        high = await self._change(tag, advance)
        return HiloRange(tag + separator, high - size + 1, high, size, node_tag, wire_time(now))

    async def give_back(self, tag: str, end: int, last: int) -> None:
        """Take back the unused numbers from `last` + 1 to `end`, unless a later range has been given out."""

        def retreat(maximum: int) -> int | None:
            return last if maximum == end and 0 <= last < end else None

        await self._change(tag, retreat)

    async def _change(self, tag: str, step: Any) -> int:
        if not tag:
            raise InvalidArgument("a HiLo range needs a tag")
        key = lower(tag)
        lock, users = self._turns.get(key, (asyncio.Lock(), 0))
        self._turns[key] = (lock, users + 1)
        try:
            async with lock:
                return await self._change_in_turn(tag, step)
        finally:
            lock, users = self._turns.pop(key)
            if users > 1:
                self._turns[key] = (lock, users - 1)

    async def _change_in_turn(self, tag: str, step: Any) -> int:
        """Replace the tag's Max with `step(Max)`, unless that is None, and return the new Max."""
        id = ID_PREFIX + tag
        for _ in range(limits.HILO_TRIES_MAX):
            stored = self._database.get(id)
            document = msgspec.json.decode(stored.json) if stored else {"@metadata": {"@collection": "@hilo"}}
            maximum = document.get("Max")
            maximum = maximum if isinstance(maximum, int) and not isinstance(maximum, bool) else 0
            maximum = max(maximum, self._database.position(POSITION_PREFIX + tag))
            changed: int | None = step(maximum)
            if changed is None:
                return maximum
            body = msgspec.json.encode({"Max": changed} | {key: document[key] for key in document if key != "Max"})
            batch = Batch()
            # A tag that ends with a slash cannot have a document, so only its position is kept.
            if can_be_stored(id):
                batch.put(id, body, stored.change_vector if stored else "")
            batch.set_position(POSITION_PREFIX + tag, changed)
            try:
                await self._database.submit(batch)
                return changed
            except ConcurrencyError:
                continue
        raise ConcurrencyError(f"{id} is being changed by too many other writers (HILO_TRIES_MAX). Try again.")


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
    try:
        parsed_time = datetime.fromisoformat(moment or "")
    except ValueError:
        return None
    return (now - (parsed_time if parsed_time.tzinfo else parsed_time.replace(tzinfo=UTC))).total_seconds()
