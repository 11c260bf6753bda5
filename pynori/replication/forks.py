"""Detects that an instance was rolled back although it trusted its files, and saves the writes of both histories.

After a power cut, an instance keeps its id even if it cannot ask one of its receivers whether its files are current. It
stores a *trust note* for that receiver, with its etag at that time. The receiver has had no link from it since. So if
the receiver returns with a higher position, it has writes that the instance has forgotten, and whose etags the instance
has used again. This is a *fork*.

Change vectors cannot tell the two histories apart, so each side *publishes* its own writes again as new versions, which
then replicate normally. PROTOCOL.md, "Forks", has the steps.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from contextlib import closing
from typing import Any

from pynori_core.documents import DocumentSnapshot

from pynori import limits
from pynori.documents.database import Database
from pynori.errors import InvalidArgument
from pynori.replication import rows
from pynori.replication.lineage import counts_of


def trusted_etags(database: Database, ids: Iterable[str], tag: str) -> dict[str, int]:
    """Return the etags of the trust notes for the receiver on the node `tag`, by those of `ids` that have one."""
    positions = {id: database.position(_position_name(id, tag)) for id in ids}
    # A note stores its etag plus 1, because a position of 0 means that there is no note.
    return {id: position - 1 for id, position in positions.items() if position}


async def note_trust(database: Database, tags: Iterable[str]) -> None:
    """Store a trust note for the receiver on each of these nodes, unless it already has one."""
    batch = database.batch()
    for tag in tags:
        if not trusted_etags(database, [database.id], tag):
            batch.set_position(_position_name(database.id, tag), database.last_etag + 1)
    if batch:
        await database.submit_accepted(batch)


async def forget_trust(database: Database, ids: Iterable[str], tag: str) -> None:
    """Remove the trust notes for the receiver on the node `tag`. Call this before anything is sent to it."""
    batch = database.batch()
    for id in ids:
        batch.set_position(_position_name(id, tag), 0)
    if batch:
        await database.submit_accepted(batch)


def _position_name(id: str, tag: str) -> str:
    return f"trusted id/{id}/{tag}"


def forks_of(database: Database, hello: Mapping[str, Any]) -> dict[str, int]:
    """Return, by id of a sender, the etag after which this receiver has writes that the sender has forgotten."""
    trusted = hello.get("trusted") or {}
    if not isinstance(trusted, dict) or not all(isinstance(etag, int) and etag >= 0 for etag in trusted.values()):
        raise InvalidArgument("'trusted' must be an object of ids and etags")
    return {id: etag for id, etag in trusted.items() if database.replicated_position(id) > etag}


async def publish_again(database: Database, id: str, after: int, up_to: float = math.inf, from_etag: int = 0) -> int:
    """Make new versions of the items that the instance `id` wrote after its etag `after`, up to `up_to`.

    Returns their number. The search begins after `from_etag`, which is an etag of this database.
    """
    etag = from_etag
    last_etag = database.last_etag
    count = 0
    while etag < last_etag:
        with closing(DocumentSnapshot(database.store)) as snapshot:
            heads = snapshot.heads_since(etag, limits.REPLICATION_BATCH_ITEMS_MAX, True)
        etag = heads[-1].etag if heads else last_etag
        repairs = [
            rows.Repair(head.etag)
            for head in heads
            if head.etag <= last_etag
            and rows.can_be_published(head)
            and after < counts_of(head.change_vector).get(id, 0) <= up_to
        ]
        await rows.repair(database, repairs)
        count += len(repairs)
    return count
