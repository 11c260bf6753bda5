"""What a follower reads of the item stream. A reader returns a batch, and the etag up to which it is complete."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple, TypeVar

from pynori_core.documents import DocumentSnapshot, StreamItem, key_of

T = TypeVar("T")
Reader = Callable[[DocumentSnapshot, int], tuple[T, int]]  # gets the etag after which it begins


class Departure(NamedTuple):
    """The deletion of a document whose id was then used in another collection. That has replaced its tombstone."""

    etag: int  # of the item that replaced it
    id: str
    collection: str  # that it has left
    change_vector: str  # of the newest version of the id, which has seen the deletion


def reach(snapshot: DocumentSnapshot, items: Sequence[StreamItem], count: int) -> int:
    """The etag up to which a read of at most `count` items has covered the stream."""
    return items[-1].etag if len(items) == count else snapshot.counts()[2]


def heads(snapshot: DocumentSnapshot, etag: int, count: int, extensions: bool = False) -> tuple[list[StreamItem], int]:
    """Documents, tombstones and conflicts without their JSON; with `extensions`, items of all kinds."""
    items = snapshot.heads_since(etag, count, extensions)
    return items, reach(snapshot, items, count)


def with_departures(
    snapshot: DocumentSnapshot, etag: int, batch: tuple[list[StreamItem], int], collections: Iterable[str], count: int
) -> tuple[list[StreamItem | Departure], int]:
    """A batch of `heads` after `etag`, for those who follow collections: with up to `count` departures from each.

    A departure precedes the item of the same etag. An id that has come back has none: its new item tells.
    """
    items, last_etag = batch
    found: list[StreamItem | Departure] = []
    wanted = {key_of(name) for name in collections}
    for name, _, _, changed_etag in snapshot.collections() if wanted else ():
        if changed_etag <= etag or key_of(name) not in wanted:
            continue
        departed = snapshot.departed_since(name, etag, count=count)
        if len(departed) == count:
            last_etag = min(last_etag, departed[-1][0])
        for left_etag, id, _ in departed:
            if (newest := snapshot.newest(id)) is not None and newest.collection != name:
                found.append(Departure(left_etag, id, name, newest.change_vector))
    ordered = sorted((*found, *items), key=lambda each: each.etag) if found else items
    return [each for each in ordered if each.etag <= last_etag], last_etag
