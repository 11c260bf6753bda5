"""Returns pages of a database's changes for a watch, with positions that stay valid on every instance.

A position is `ID|ETAG|VECTOR`: the instance that issued it, how far that instance's item stream has been read, and a
change vector of what the reader has seen from the other instances.

Etags differ between instances. After a failover, the reader therefore starts at the new instance's entry in the vector,
and skips the changes that the vector covers. Such a position ends with `|skips`. Once the reader has caught up, it
stops skipping, because a resolved conflict is a new change even though its vector is already covered.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from typing import Protocol

import msgspec
from pynori_core.base import EngineError
from pynori_core.documents import DocumentSnapshot, StreamItem, canonical_vector

from pynori import limits
from pynori.documents.stream.readers import Departure, heads, with_departures
from pynori.documents.wire import ChangedDocument, ChangePage, Counts, Kind, counts_of, covers, merged
from pynori.errors import InvalidArgument, with_our_errors

KINDS: dict[str, Kind] = {"DOCUMENT": "put", "TOMBSTONE": "delete", "CONFLICT": "conflict"}
SKIPS = "skips"


class Watched(Protocol):
    id: str

    @property
    def change_vector(self) -> str: ...
    def snapshot(self) -> DocumentSnapshot: ...


@with_our_errors
def changes_after(database: Watched, position: str | None, collection: str | None) -> ChangePage:
    """Return the next page of changes. A position of "" means the beginning, and None the present.

    Raises: InvalidArgument.
    """
    database_vector = counts_of(database.change_vector)  # Read before the snapshot, which thus contains all of it.
    with closing(database.snapshot()) as snapshot:
        last_etag = snapshot.counts()[2]
        if position is None:
            first_etag, seen, skips = last_etag, database_vector, False
        else:
            first_etag, seen, skips = _parse_position(position, database.id)
        if first_etag > last_etag:
            raise InvalidArgument(
                "the position is after the last change, so the database is older than it. Start a new watch."
            )
        suffix = _position_suffix(seen, database.id, skips)
        changes: list[ChangedDocument] = []
        size_bytes = 0
        batch = heads(snapshot, first_etag, limits.WATCH_ITEMS_STEP)
        items, read_etag = with_departures(
            snapshot, first_etag, batch, [collection] if collection else [], limits.WATCH_ITEMS_STEP
        )
        for item in items:
            if _concerns(item, collection) and not (skips and covers(seen, counts_of(item.change_vector))):
                next_position = f"{database.id}|{item.etag}|{suffix}"
                kind = "delete" if isinstance(item, Departure) else KINDS[item.kind]
                stored = snapshot.get(item.id) if kind == "put" else None
                text = msgspec.Raw(b"null" if stored is None else stored.json)
                changes.append(ChangedDocument(kind, item.id, item.collection, item.change_vector, next_position, text))
                size_bytes += len(text)
                if size_bytes > limits.WATCH_PAGE_SIZE_BYTES:
                    return ChangePage(changes, next_position, True, first_etag)
        if read_etag < last_etag:
            return ChangePage(changes, f"{database.id}|{read_etag}|{suffix}", True, first_etag)
    # The reader has caught up. It goes on skipping only while this instance lacks changes that the reader has seen.
    keeps_skipping = skips and not covers(database_vector, seen)
    next_position = (
        f"{database.id}|{last_etag}|{_position_suffix(merged(seen, database_vector), database.id, keeps_skipping)}"
    )
    if changes:
        changes[-1].position = next_position
    return ChangePage(changes, next_position, False, first_etag)


def common_position(positions: Sequence[str]) -> str:
    """Return a position that counts only what all of these count. They are at the same etag of one instance."""
    own_id, etag, *_ = positions[0].split("|")
    _, vectors, skips = zip(*(_parse_position(position, own_id) for position in positions), strict=True)
    minimum_vector = {id: min(vector.get(id, 0) for vector in vectors) for id in vectors[0]}
    seen = {id: count for id, count in minimum_vector.items() if count}
    return f"{own_id}|{etag}|{_position_suffix(seen, own_id, any(skips))}"


def _concerns(item: StreamItem | Departure, collection: str | None) -> bool:
    """Return whether a watch of `collection` shows an item. A watch of all collections leaves out HiLo documents."""
    return item.collection != "@hilo" if collection is None else item.collection.lower() == collection.lower()


def _parse_position(position: str, own_id: str) -> tuple[int, Counts, bool]:
    """Parse a position into the etag after which this instance continues, the vector seen, and whether to skip it."""
    if position == "":
        return 0, {}, False
    try:
        id, etag, vector, *rest = position.strip().split("|")
        seen = merged(counts_of(canonical_vector(vector)), counts_of(canonical_vector(f"A:{etag}-{id}")))
    except (AttributeError, ValueError, EngineError):
        raise InvalidArgument(f"expected the position of a change or a watch, got {position!r:.80}") from None
    return seen.get(own_id, 0), seen, id != own_id or rest == [SKIPS]


def _position_suffix(seen: Counts, own_id: str, skips: bool) -> str:
    """Return the part of a position after the etag."""
    vector = ", ".join(f"A:{number}-{id}" for id, number in seen.items() if id != own_id)
    return f"{vector}|{SKIPS}" if skips else vector
