"""Returns pages of a database's changes for a watch, with positions that stay valid on every instance.

A position is `ID|ETAG|VECTOR`: the instance that issued it, how far that instance's item stream has been read, and a
change vector of what the reader has seen from the other instances.

Etags differ between instances. After a failover, the reader therefore starts at the new instance's entry in the vector,
and skips the changes that the vector covers. Such a position ends with `|skips`. Once the reader has caught up, it
stops skipping, because a resolved conflict is a new change even though its vector is already covered.

**Invariant:** a page has every deletion that its reader could need, or PositionTooOld is raised. A reader that began
from the start never saw the documents that were deleted before then. Until it has caught up, its positions therefore
have a fourth field, `began=VECTOR`, with the state of the database at that time.

An older copy of a folder that is put back issues the same etags again. A folder's positions therefore have the field
`row=CHECKSUM`, of the row at their etag. A row can vanish, but no other ever takes its etag. So a different row there
proves a different history, while a missing one proves nothing.
"""

from __future__ import annotations

import zlib
from collections.abc import Sequence
from contextlib import closing
from typing import NamedTuple, Protocol

import msgspec
from pynori_core.base import EngineError
from pynori_core.documents import DocumentSnapshot, StreamItem, canonical_vector

from pynori import limits
from pynori.documents.horizons import read_horizon
from pynori.documents.stream.readers import Departure, heads, with_departures
from pynori.documents.wire import ChangedDocument, ChangePage, Counts, Kind, counts_of, covers, merged
from pynori.errors import InvalidArgument, PositionTooOld, with_our_errors
from pynori.letters import to_lower

KINDS: dict[str, Kind] = {"DOCUMENT": "put", "TOMBSTONE": "delete", "CONFLICT": "conflict"}
SKIPS = "skips"
BEGAN = "began="
ROW = "row="


class _Position(NamedTuple):
    etag: int  # This instance continues after it.
    seen: Counts
    skips: bool  # whether the changes that `seen` covers are left out
    began: Counts  # The reader needs none of the deletions that this covers.


class Watched(Protocol):
    id: str

    @property
    def change_vector(self) -> str: ...
    def snapshot(self) -> DocumentSnapshot: ...


@with_our_errors
def changes_after(
    database: Watched, position: str | None, collection: str | None, checks_history: bool = False, shared_id: str = ""
) -> ChangePage:
    """Return the next page of changes. A position of "" means the beginning, and None the present.

    With `checks_history`, the field `row` is issued and verified. `shared_id` is that of a strong database's shared
    entry (`shared_entry.py`). Raises: InvalidArgument, PositionTooOld.
    """
    database_vector = counts_of(database.change_vector)  # Read before the snapshot, which thus contains all of it.
    with closing(database.snapshot()) as snapshot:
        last_etag = snapshot.counts()[2]
        if position is None:
            start = _Position(last_etag, database_vector, False, {})
        elif position == "":
            start = _Position(0, {}, False, merged(database_vector, {database.id: last_etag}))
        else:
            start = _parse_position(position, database.id)
            start = start._replace(etag=max(start.etag, min(start.seen.get(shared_id, 0), last_etag)))
        first_etag, seen, skips, began = start
        if first_etag > last_etag:
            raise InvalidArgument(
                "the position is after the last change, so the database is older than it. Start a new watch."
            )
        if checks_history and position:
            _require_same_history(snapshot, position, database.id, first_etag)
        if first_etag < last_etag:
            _require_deletions(snapshot, start, database.id, collection)
        suffix = _position_suffix(seen, database.id, skips, began)
        changes: list[ChangedDocument] = []
        size_bytes = 0
        batch = heads(snapshot, first_etag, limits.WATCH_ITEMS_STEP)
        items, read_etag = with_departures(
            snapshot, first_etag, batch, [collection] if collection else [], limits.WATCH_ITEMS_STEP
        )
        end_field = _row_field(_row_at(snapshot, min(read_etag, last_etag))) if checks_history else ""
        for item in items:
            if _concerns(item, collection) and not (skips and covers(seen, counts_of(item.change_vector))):
                if shared_id and not isinstance(item, Departure):  # Another member can then continue after it.
                    seen = _with_shared_count(seen, item, shared_id)
                    suffix = _position_suffix(seen, database.id, skips, began)
                next_position = f"{database.id}|{item.etag}|{suffix}"
                if checks_history:
                    next_position += _row_field(_row_at(snapshot, item.etag) if isinstance(item, Departure) else item)
                kind = "delete" if isinstance(item, Departure) else KINDS[item.kind]
                stored = snapshot.get(item.id) if kind == "put" else None
                text = msgspec.Raw(b"null" if stored is None else stored.json)
                changes.append(ChangedDocument(kind, item.id, item.collection, item.change_vector, next_position, text))
                size_bytes += len(text)
                if size_bytes > limits.WATCH_PAGE_SIZE_BYTES:
                    return ChangePage(changes, next_position, True, first_etag)
        if read_etag < last_etag:
            return ChangePage(changes, f"{database.id}|{read_etag}|{suffix}{end_field}", True, first_etag)
    # The reader has caught up. It goes on skipping only while this instance lacks changes that the reader has seen.
    keeps_skipping = skips and not covers(database_vector, seen)
    suffix = _position_suffix(merged(seen, database_vector), database.id, keeps_skipping, {})
    next_position = f"{database.id}|{last_etag}|{suffix}{end_field}"
    if changes:
        changes[-1].position = next_position
    return ChangePage(changes, next_position, False, first_etag)


def _with_shared_count(seen: Counts, item: StreamItem, shared_id: str) -> Counts:
    count = counts_of(item.change_vector).get(shared_id, 0)
    return merged(seen, {shared_id: count}) if count else seen


def common_position(positions: Sequence[str]) -> str:
    """Return a position that counts only what all of these count. They are at the same etag of one instance."""
    own_id, etag, *_ = positions[0].split("|")
    starts = [_parse_position(position, own_id) for position in positions]
    seen = _common_counts([start.seen for start in starts])
    began = _common_counts([merged(start.seen, start.began) for start in starts])
    skips = any(start.skips for start in starts)
    return f"{own_id}|{etag}|{_position_suffix(seen, own_id, skips, {} if began == seen else began)}"


def _common_counts(vectors: Sequence[Counts]) -> Counts:
    minimum_vector = {id: min(vector.get(id, 0) for vector in vectors) for id in vectors[0]}
    return {id: count for id, count in minimum_vector.items() if count}


def needed_after(position: str, own_id: str) -> int:
    """Return the etag after which a reader at a position needs the deletions of this instance."""
    start = _parse_position(position, own_id)
    return max(start.etag, start.began.get(own_id, 0))


def _require_deletions(snapshot: DocumentSnapshot, start: _Position, own_id: str, collection: str | None) -> None:
    """Raise PositionTooOld if a deletion that the reader could need has been purged."""
    horizon = read_horizon(snapshot, collection)
    if horizon.etag <= max(start.etag, start.began.get(own_id, 0)):
        return
    if not start.skips or not covers(merged(start.seen, start.began), horizon.vector):
        raise PositionTooOld(
            'deletions after this position have been purged. Discard what you have read, and watch with since="".'
        )


def _require_same_history(snapshot: DocumentSnapshot, position: str, own_id: str, etag: int) -> None:
    """Raise PositionTooOld if the row at a position's etag is not the one that was there when it was issued."""
    position = position.strip()
    if not position.startswith(f"{own_id}|") or f"|{ROW}" not in position:
        return
    row = _row_at(snapshot, etag)
    if row is not None and _row_field(row) not in position:
        raise PositionTooOld(
            "the position is from another copy of this folder, which had different changes. "
            'Discard what you have read, and watch with since="".'
        )


def _row_at(snapshot: DocumentSnapshot, etag: int) -> StreamItem | None:
    """Return the document, tombstone or conflict that has an etag, if there is one."""
    rows = snapshot.heads_since(max(etag - 1, 0), 1)
    return rows[0] if rows and rows[0].etag == etag else None


def _row_field(row: StreamItem | None) -> str:
    """Return the field `row` of a position, with its separator."""
    checksum = 0 if row is None else zlib.crc32(f"{row.last_modified}{row.id}".encode())
    return f"|{ROW}{checksum:08x}"


def _concerns(item: StreamItem | Departure, collection: str | None) -> bool:
    """Return whether a watch of `collection` shows an item. A watch of all collections leaves out HiLo documents."""
    return item.collection != "@hilo" if collection is None else to_lower(item.collection) == to_lower(collection)


def _parse_position(position: str, own_id: str) -> _Position:
    """Parse a position for the instance `own_id`. Raises InvalidArgument."""
    if position == "":
        return _Position(0, {}, False, {})
    try:
        id, etag, vector, *rest = position.strip().split("|")
        seen = merged(counts_of(canonical_vector(vector)), counts_of(canonical_vector(f"A:{etag}-{id}")))
        began_vector = next((field.removeprefix(BEGAN) for field in rest if field.startswith(BEGAN)), "")
        began = counts_of(canonical_vector(began_vector))
    except AttributeError, ValueError, EngineError:
        raise InvalidArgument(f"expected the position of a change or a watch, got {position!r:.80}") from None
    return _Position(seen.get(own_id, 0), seen, id != own_id or SKIPS in rest, began)


def _position_suffix(seen: Counts, own_id: str, skips: bool, began: Counts) -> str:
    """Return the part of a position after the etag."""
    fields = [", ".join(f"A:{number}-{id}" for id, number in seen.items() if id != own_id)]
    if began:
        fields.append(BEGAN + ", ".join(f"A:{number}-{id}" for id, number in began.items()))
    if skips:
        fields.append(SKIPS)
    return "|".join(fields)
