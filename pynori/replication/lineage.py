"""Tracks the ids under which an instance has written, and gives it a new id when its files may be an old copy.

Change vectors identify a write by the id of its instance and an etag. An instance whose files were rolled back, or *set
back*, would issue etags again that others have already seen with different content. So its files are copied into a
database with a new id, in which every item keeps its etag and its change vector. The old id becomes a *former* id.

The instance is then *recovering* until it has been *fed*, which means that the other members have sent it everything
again. These facts are stored as *positions*, which are named numbers in the database. PROTOCOL.md, "Old copies", has
the whole procedure.
"""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from enum import Enum, auto
from typing import Any

from pynori_core.documents import DocumentSnapshot, DocumentStore, format_database_id, key_of, parse_vector
from pynori_core.tools import (
    ETAGS_PER_BITMAP,
    backup_records,
    backup_rows,
    purged_etag,
    restore_records,
    restore_rows,
    restore_state,
)
from pynori_core.writer import STRONG_ENTRY, STRONG_OWN_ETAG

from pynori import limits
from pynori.documents.database import REPLICATION_POSITION, Database
from pynori.documents.numbers import unique_id_tag
from pynori.documents.shared_entry import seed_of
from pynori.errors import InvalidArgument, with_our_errors
from pynori.replication import messages
from pynori.replication.messages import Accepted
from pynori.replication.session import SetBack
from pynori.runtime.net.channel import Channel

Ids = Mapping[str, int]  # by each id of an instance, the etag up to which its present files share that id's history

_FORMER = "former id/"  # position: the etag at which an id was given up
_RECOVERING = "recovering"  # position: 1 until the instance has caught up
_POSITION = b"position/"  # before the name of a position in the tree `database`
_SET_BACK = "a receiver has changes of this instance that the instance lacks: its files were rolled back to an old copy"
_ALL_ALIVE = b"\xff" * (ETAGS_PER_BITMAP // 8)


class Recovery(Enum):
    """Whether an open instance has been fed since it took a new id. Only CATCHING_UP outlasts its closing."""

    NOT_NEEDED = auto()  # It was complete when it was opened.
    CATCHING_UP = auto()  # It may lack changes that it once had, until the other members have sent everything again.
    CAUGHT_UP = auto()  # It has been fed since it was opened.


class IdStatus(Enum):
    """Whether an open instance may go on sending under its present id."""

    VALID = auto()
    SET_BACK = auto()  # A receiver has another history of the id. Nothing is sent until the instance has a new one.


class Lineage:
    """An open instance's ids, and the positions that it has sent to receivers under the present one."""

    def __init__(self, database: Database) -> None:
        self._database = database
        etags = {id: database.position(_FORMER + id) for id in counts_of(database.store.change_vector)}
        self.former: Ids = {id: etag for id, etag in etags.items() if etag and id != database.id}
        self.recovery = Recovery.CATCHING_UP if database.position(_RECOVERING) else Recovery.NOT_NEEDED
        self.id_status = IdStatus.VALID
        self.published = database.last_etag  # no receiver can have a higher position of the present id
        # Up to this etag, the receivers are known to have the same history as this instance. Only accepted positions
        # count: a process that is resumed from a snapshot of its memory sends into dead connections, so having sent
        # proves nothing.
        self.accepted = database.last_etag
        self._unconfirmed: set[int] = set()  # the positions above `accepted` that were sent
        self.on_publish: Callable[[int], None] = lambda etag: None
        self._tell_id_tag()

    @property
    def is_recovering(self) -> bool:
        """Whether the instance is catching up. Its hellos say so in the field `recovering`."""
        return self.recovery is Recovery.CATCHING_UP

    @property
    def is_set_back(self) -> bool:
        """Whether the instance has to be opened again with a new id."""
        return self.id_status is IdStatus.SET_BACK

    @property
    def ids(self) -> Ids:
        """Each former id with the etag at which it was given up, and the present id with the last etag."""
        return {**self.former, self._database.id: self._database.last_etag}

    def check(self, start: Accepted, is_sibling: bool) -> None:
        """Raise SetBack if a receiver's first message shows writes of the present id that this instance lacks.

        `is_sibling` says that the receiver is another instance of the same database.
        """
        database = self._database
        has_unsent_position = start.position > self.accepted and start.position not in self._unconfirmed
        has_later_etag = counts_of(start.vector).get(database.id, 0) > database.last_etag
        if not (has_unsent_position or has_later_etag):
            return
        # A database outside the group must not be able to make this one take id after id.
        if is_sibling or self.recovery is Recovery.NOT_NEEDED:
            self.id_status = IdStatus.SET_BACK
        raise SetBack(_SET_BACK)

    def note_fork(self, etag: int) -> None:
        """Note that a receiver has another history of the present id after this etag, and raise SetBack."""
        self.accepted = min(self.accepted, etag)
        self.id_status = IdStatus.SET_BACK
        raise SetBack(_SET_BACK)

    def publish(self, etag: int) -> None:
        """Note a position that is about to be sent, or raise SetBack if nothing may be sent."""
        if self.is_set_back:
            raise SetBack(_SET_BACK)
        self.published = max(self.published, etag)
        self._unconfirmed.add(etag)
        self.on_publish(self.published)

    def confirm(self, etag: int) -> None:
        """Note that a receiver has accepted a position."""
        if not self.is_set_back:
            self.accepted = max(self.accepted, etag)
            self._unconfirmed = {sent for sent in self._unconfirmed if sent > self.accepted}

    async def begin_recovery(self) -> None:
        """Durably note that the instance has to be fed."""
        await self._store_recovery(Recovery.CATCHING_UP)

    async def finish_recovery(self) -> None:
        """Durably note that the instance has been fed."""
        await self._store_recovery(Recovery.CAUGHT_UP)

    async def _store_recovery(self, recovery: Recovery) -> None:
        batch = self._database.batch()
        batch.set_position(_RECOVERING, int(recovery is Recovery.CATCHING_UP))
        await self._database.submit_accepted(batch)
        self.recovery = recovery
        self._tell_id_tag()

    def _tell_id_tag(self) -> None:
        """Set the tag with which generated document ids end: the node's tag, or a temporary one during a recovery.

        Until it is fed, the instance does not know which numbers it has already used with its node's tag.
        """
        database, tag = self._database, self._database.node_tag
        if self.is_recovering or database.is_restored:
            tag = unique_id_tag(tag, database.store.database_id)
        if tag != database.id_tag:
            database.end_ids_with(tag)


@with_our_errors
def counts_of(vector: str) -> dict[str, int]:
    """The etags of a database's change vector, by id."""
    return {format_database_id(id): etag for _, etag, id in parse_vector(vector)}


def reached(ids: Ids, etag_of: Callable[[str], int]) -> int:
    """Return the etag up to which another instance has the items of the instance with these ids.

    `etag_of` returns how far the other instance has come under one id.
    """
    return max((min(etag_of(id), shared) for id, shared in ids.items()), default=0)


def start_position(database: Database, hello: Mapping[str, Any]) -> int:
    """Return the position from which a sender's link continues.

    This is the position that is stored for the sender's id, or for a former id if that is higher. The latter counts
    only up to the etag at which that id was given up.
    """
    former = hello.get("former") or {}
    if not isinstance(former, dict) or not all(isinstance(etag, int) and etag >= 0 for etag in former.values()):
        raise InvalidArgument("'former' must be an object of ids and etags")
    return max(database.replicated_position(str(hello.get("source"))), reached(former, database.replicated_position))


def tell_position(database: Database, hello: Mapping[str, Any]) -> Channel:
    """Return the channel for a hello with `asks`. It only sends the position at which a link would start."""
    start = Accepted(start_position(database, hello), database.change_vector)

    def opened() -> None:
        channel.send(messages.ACCEPTED, messages.encode_accepted(start))
        channel.close()

    channel = Channel(lambda kind, payload: None, lambda reason: None, opened)
    return channel


@with_our_errors
def last_purged(database: Database) -> int:
    """The etag of the last tombstone that was dropped."""
    with closing(DocumentSnapshot(database.store)) as snapshot:
        return purged_etag(snapshot)


# ---------------------------------------------------------------- a new id


async def fill_from(old: Database, shared: int, is_fed: bool, check: Callable[[], None], store: DocumentStore) -> None:
    """Copy everything that the instance `old` has into a new store. Nothing may write to `old` meanwhile.

    `shared` is the etag up to which the old id's items are the same here as at other instances. `check` is called
    between steps, and raises to stop the copy. Unless links will feed the copy, it keeps the whole change vector.
    """
    await asyncio.get_running_loop().run_in_executor(None, _fill, old, shared, is_fed, check, store)


@with_our_errors
def _fill(old: Database, shared: int, is_fed: bool, check: Callable[[], None], store: DocumentStore) -> None:
    with closing(DocumentSnapshot(old.store)) as snapshot:
        # Replication positions are not copied, so the peers send everything again. That includes cluster-wide
        # transactions, which they had skipped because this instance applied them itself.
        skipped_prefix = _POSITION + REPLICATION_POSITION.encode()
        for of_collections in (True, False):
            start = b""
            while records := backup_records(snapshot, of_collections, start, limits.REPLICATION_BATCH_ITEMS_MAX):
                copied = [record for record in records if not record[0].startswith(skipped_prefix)]
                restore_records(store, of_collections, copied)
                start = records[-1][0] + b"\0"  # just after the last key
        # The rows come after the records, which say which of them to compress.
        count = 0
        for rows in _rows(snapshot):
            check()
            count += restore_rows(store, old.store.database_id, [(rows, _ALL_ALIVE)])
    new_positions = {_FORMER + old.id: shared, _RECOVERING: int(is_fed)}
    if old.position(STRONG_ENTRY):  # The counts of the shared entry could be given out again too.
        new_positions |= {STRONG_ENTRY: seed_of(format_database_id(store.database_id)), STRONG_OWN_ETAG: 0}
    restore_records(
        store, False, [(_POSITION + key_of(name), struct.pack("<Q", value)) for name, value in new_positions.items()]
    )
    # In the new change vector, the old id counts only as far as the other instances share its history.
    entries = [(tag, etag, format_database_id(id)) for tag, etag, id in parse_vector(old.store.change_vector)]
    new_entries = ((tag, shared if is_fed and id == old.id else etag, id) for tag, etag, id in entries)
    restore_state(store, ", ".join(f"{tag}:{etag}-{id}" for tag, etag, id in new_entries if etag).encode(), count)


def _rows(snapshot: DocumentSnapshot) -> Iterator[bytes]:
    """Yield all rows of a snapshot in batches. The buffer grows if a single row does not fit."""
    buffer = bytearray(limits.REPLICATION_BATCH_SIZE_BYTES_MAX)
    after = 0
    while True:
        size_bytes, count, after, _ = backup_rows(snapshot, after, buffer)
        if count:
            yield bytes(memoryview(buffer)[:size_bytes])
        elif size_bytes:
            buffer = bytearray(size_bytes)
        else:
            return
