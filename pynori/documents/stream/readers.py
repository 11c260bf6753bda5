"""The functions with which a follower (`follower.py`) reads batches from the item stream.

A *reader* takes a snapshot and an etag. It returns a batch of what follows that etag, and the etag up to which the
batch is complete. A *head* is an item without its JSON.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple, TypeVar

from pynori_core.documents import DocumentSnapshot, StreamItem, key_of

T = TypeVar("T")
Reader = Callable[[DocumentSnapshot, int], tuple[T, int]]  # gets the etag after which it begins


class Departure(NamedTuple):
    """The deletion of a document whose id was then reused in another collection.

    The new document has replaced the tombstone, so a follower of the old collection would otherwise miss the deletion.
    """

    etag: int  # The etag of the item that replaced the tombstone.
    id: str
    collection: str  # The collection that the id has left.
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
    """Add to a batch from `heads` the departures from some collections, at most `count` from each.

    A departure precedes the item with the same etag. An id that has since returned to the collection gets none, because
    its new item reports the change.
    """
    items, last_etag = batch
    departures: list[StreamItem | Departure] = []
    wanted = {key_of(name) for name in collections}
    stored_collections = snapshot.collections() if wanted else ()
    for name, _, _, changed_etag in stored_collections:
        if changed_etag <= etag or key_of(name) not in wanted:
            continue
        departed = snapshot.departed_since(name, etag, count=count)
        if len(departed) == count:  # There may be more, so the batch is complete only up to the last one read.
            last_etag = min(last_etag, departed[-1][0])
        for departure_etag, id, _ in departed:
            if (newest := snapshot.newest(id)) is not None and newest.collection != name:
                departures.append(Departure(departure_etag, id, name, newest.change_vector))
    ordered = sorted((*departures, *items), key=lambda item: item.etag) if departures else items
    return [item for item in ordered if item.etag <= last_etag], last_etag
