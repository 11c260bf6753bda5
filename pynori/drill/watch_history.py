"""Checks that a watch has delivered every change after its initial listing, exactly once and in order.

Within one shard, and thus within a namespace, all events have one order. Across shards, only the events of each key are
ordered. The argument `has_one_order` tells which case applies.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from typing import NamedTuple

from pynori.drill.namespace_model import Entries


class Event(NamedTuple):
    key: bytes
    value: bytes | None  # None: the key was deleted, or has expired
    version: int


class Write(NamedTuple):
    """A put that was acknowledged."""

    begin: float
    event: Event


@dataclass(slots=True)
class Watched:
    """A listing, and the events of the watches that went on from its token."""

    listed_at: float  # when its response arrived
    listing: Entries
    events: list[Event] = field(default_factory=list)

    def mirror(self) -> Entries:
        """Return the keys as they are after the last event."""
        entries = dict(self.listing)
        for key, value, index in self.events:
            if value is None:
                entries.pop(key, None)
            else:
                entries[key] = (value, index)
        return entries


def violations(watches: Iterable[Watched], writes: list[Write], has_one_order: bool) -> list[str]:
    """Return the first fault of each watch. `has_one_order` says that all keys are in one shard."""
    problems: list[str] = []
    for watched in watches:
        problems += islice(_disorders(watched, has_one_order), 1)
        problems += islice(_gaps(watched, writes, has_one_order), 1)
    return problems


def _disorders(watched: Watched, has_one_order: bool) -> Iterator[str]:
    """Describe the events that were delivered twice or out of order."""
    latest = {key: Event(key, value, index) for key, (value, index) in watched.listing.items()}
    highest_index = max((event.version for event in latest.values()), default=0)
    for event in watched.events:
        before = latest.get(event.key, Event(event.key, None, 0))
        # The entry that frees a lock also hands it over.
        is_hand_over = event.version == before.version and before.value is None and event.value is not None
        if event.version <= before.version and not is_hand_over:
            yield f"a watch has delivered {event} after {before}"
        if has_one_order and event.version < highest_index:
            yield f"a watch has delivered {event} after the index {highest_index}"
        latest[event.key] = event
        highest_index = max(highest_index, event.version)


def _gaps(watched: Watched, writes: list[Write], has_one_order: bool) -> Iterator[str]:
    """Describe the acknowledged writes after the listing that the watch has moved past without delivering them."""
    delivered = set(watched.events)
    reached: dict[bytes, int] = defaultdict(int)  # by key, the index of its last event
    reached.update((event.key, event.version) for event in watched.events)
    highest_index = max(reached.values(), default=0)
    for begin, event in writes:
        listed = watched.listing.get(event.key)
        follows_listing = begin > watched.listed_at or (listed is not None and event.version > listed[1])
        is_passed = event.version <= (highest_index if has_one_order else reached[event.key])
        if follows_listing and is_passed and event not in delivered:
            yield f"a watch has skipped {event}"
