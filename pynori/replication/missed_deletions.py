"""Repeats on this instance the deletions of another one, whose tombstones were purged before they arrived here.

That happens to an instance that starts from an old copy of its files, or that joins a group with files that were kept.
The two instances compare hashes of their items (`sides.py`). A version that exists only here must have been deleted
there if the other instance is known to have received it, and has neither it nor a later version.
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
# A revision with one of these flags was created later than its change vector says.
_MADE_LATER = Flag.RESOLVED | Flag.CONFLICTED | Flag.FORCED | Flag.FROM_OLD


@dataclass(frozen=True, slots=True)
class _Received:
    """What the other instance is known to have received, as of some time before the comparison."""

    standing: Standing  # the other instance's report of its progress
    counts: dict[str, int]  # the etags in its change vector, by the id of an instance
    etag: int  # The other instance has read this instance's item stream up to here.
    group: str  # the id of the group of both

    def includes(self, head: StreamItem, vector: str) -> bool:
        """Return whether the other instance has certainly received a row, which is judged by `vector`.

        A row has arrived there if that instance's change vector covers it, or if it has read this instance's stream up
        to the row. Cluster-wide writes are the exception, because each instance applies them from the Raft log. The
        `RAFT` entry of a vector is the number of such a write, and its `TRXN` entry only names the same write again.
        """
        is_counted = not (head.kind == "REVISION" and head.item_flags & _MADE_LATER)
        for tag, etag, id in parse_vector(vector):
            if tag == "RAFT" and format_database_id(id) == self.group:
                if etag >= self.standing.first_command or not self.standing.is_complete:
                    return False  # It has yet to apply that write, or is still being filled with the earlier ones.
            elif tag != "TRXN" and etag > self.counts.get(format_database_id(id), 0):
                is_counted = False
        return is_counted or head.etag <= self.etag


async def apply_missed_deletions(
    here: LocalSide, there: Side, standing: Standing, tag: str, ids: Ids, group: str
) -> int:
    """Delete the rows here that the other instance has deleted, and return their number.

    `tag` is the other instance's node, and `standing` must have been read from it before this call. `ids` are the ids
    of this instance, and `group` is the id of the group.
    """
    counts = counts_of(standing.vector)
    received = _Received(standing, counts, reached(ids, lambda id: counts.get(id, 0)), group)
    sides: dict[str, Side] = {_HERE: here, _THERE: there}
    totals = await ask_all(sides, lambda side: side.total())
    if totals[_HERE] == totals[_THERE]:
        return 0
    deleter = f"{tag}:1-{standing.id}"  # A repair names the instance that has deleted a row in this form.
    count = 0
    async for page in differing_rows(sides):
        deleted_etags, doubtful = await here.read(_sort_out, page, received)
        peer_rows = await there.rows([item_key(head) for head in doubtful])
        deleted_etags += [
            head.etag for head, rows in zip(doubtful, peer_rows, strict=True) if _is_concurrent(head, rows)
        ]
        await here.repair([Repair(etag, deleter) for etag in sorted(deleted_etags)])
        count += len(deleted_etags)
    return count


def _sort_out(
    snapshot: DocumentSnapshot, page: Sequence[dict[str, list[int]]], received: _Received
) -> tuple[list[int], list[StreamItem]]:
    """Return the etags of the deleted rows, and the rows that may have been deleted.

    A deleted row is one that the peer has received and does not have any more. A row of the second kind counts as
    deleted only if it is concurrent with all of the peer's versions.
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
            elif _may_be_concurrent(head) and received.includes(head, head.change_vector):
                doubtful.append(head)
    return deleted, doubtful


def _may_be_concurrent(head: StreamItem) -> bool:
    """Return whether the other instance's row with the same id might fail to supersede this one.

    Suppose that the other instance has deleted the document, purged the tombstone and created the document again. The
    new vector covers that instance's database vector, so it supersedes an old row with `A:3`, and replication replaces
    that row. But a database vector has no `RAFT` entries, so `A:3, RAFT:7` stays concurrent. So may a row in conflict.
    """
    return head.kind == "CONFLICT" or (head.kind == "DOCUMENT" and "RAFT:" in head.change_vector)


def _is_concurrent(head: StreamItem, rows: Sequence[Row]) -> bool:
    """Return whether `head` is concurrent with all of `rows`, so that its deletion replaces none of them.

    The peer's row may be the same write with a smaller vector. An instance adds the entries of the version that it
    finds to those of a cluster-wide write, and the peer may have purged that version.
    """
    return all(compare_vectors(row.vector, head.change_vector) == "conflict" for row in rows)
