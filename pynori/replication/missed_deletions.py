"""Deletes on this instance what another one has deleted, when the tombstones are gone before they have come here.

That happens to an instance that starts from an old copy of its files, or that joins a group with files that were kept.
A version was deleted if the other instance is known to have got it, and has neither it nor anything that follows it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from pynori_core.documents import DocumentSnapshot, StreamItem, compare_vectors, format_database_id, parse_vector
from pynori_core.tools import content_change_vector

from pynori.documents.kinds import Flag
from pynori.replication.lineage import Ids, counts_of, reached
from pynori.replication.rows import Repair, Row, head_of, item_key
from pynori.replication.sides import LocalSide, Side, Standing, ask_all, differing_rows

_HERE, _THERE = "here", "there"
_MADE_LATER = Flag.RESOLVED | Flag.CONFLICTED | Flag.FORCED | Flag.FROM_OLD  # than the vector of a revision says


@dataclass(frozen=True, slots=True)
class _Received:
    """What the other instance has got, at some time before the comparison."""

    standing: Standing
    counts: dict[str, int]
    etag: int  # of this instance, up to which it has got everything
    group: str

    def includes(self, head: StreamItem, vector: str) -> bool:
        is_counted = not (head.kind == "REVISION" and head.item_flags & _MADE_LATER)
        for tag, etag, id in parse_vector(vector):
            if tag == "RAFT" and format_database_id(id) == self.group:
                if etag >= self.standing.first_command or not self.standing.is_complete:
                    return False
            elif tag != "TRXN" and etag > self.counts.get(format_database_id(id), 0):
                is_counted = False
        return is_counted or head.etag <= self.etag


async def apply_missed_deletions(
    here: LocalSide, there: Side, standing: Standing, tag: str, ids: Ids, group: str
) -> int:
    """standing, tag: of the other instance, from before this call. ids: of this one. Returns how many rows went."""
    counts = counts_of(standing.vector)
    received = _Received(standing, counts, reached(ids, lambda id: counts.get(id, 0)), group)
    sides: dict[str, Side] = {_HERE: here, _THERE: there}
    if len(set((await ask_all(sides, lambda side: side.total())).values())) == 1:
        return 0
    count = 0
    async for page in differing_rows(sides):
        etags, doubtful = await here.read(_sort_out, page, received)
        followers = await there.rows([item_key(head) for head in doubtful])
        etags += [head.etag for head, rows in zip(doubtful, followers, strict=True) if not _is_followed(head, rows)]
        await here.repair([Repair(etag, f"{tag}:1-{standing.id}") for etag in sorted(etags)])
        count += len(etags)
    return count


def _sort_out(
    snapshot: DocumentSnapshot, page: Sequence[dict[str, list[int]]], received: _Received
) -> tuple[list[int], list[StreamItem]]:
    """Return the etags of the deleted rows, and the rows that may have been deleted.

    A deleted row is one that the peer has received and does not have any more. A row of the second kind counts as
    deleted only if the peer has no equal or newer version of it.
    """
    deleted, doubtful = [], []
    for etags in page:
        for head in (head_of(snapshot, etag) for etag in etags.get(_HERE, ())):
            if head is None or not head.body_size:
                continue
            if _THERE not in etags:
                # A later change of its extensions does not keep a deleted document alive.
                if received.includes(head, content_change_vector(snapshot, head.etag) or head.change_vector):
                    deleted.append(head.etag)
            elif _may_not_be_followed(head) and received.includes(head, head.change_vector):
                doubtful.append(head)
    return deleted, doubtful


def _may_not_be_followed(head: StreamItem) -> bool:
    """A new document of an id follows all that its instance has counted, which need not include these."""
    return head.kind == "CONFLICT" or (head.kind == "DOCUMENT" and "RAFT:" in head.change_vector)


def _is_followed(head: StreamItem, rows: Sequence[Row]) -> bool:
    return any(compare_vectors(row.vector, head.change_vector) in ("equal", "newer") for row in rows)
