"""A shard's side of serializable transactions and of loads that see whole batches. PROTOCOL.md lists the calls."""

from __future__ import annotations

from collections.abc import Callable, Container, Sequence
from contextlib import closing
from functools import partial
from typing import Final

from pynori_core.documents import DocumentSnapshot, key_of

from pynori import limits
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.documents.horizons import LAST_PURGED
from pynori.documents.other_shards import Fetched
from pynori.documents.precedence import WHOLE_DATABASE
from pynori.documents.view import can_be_stored
from pynori.errors import DatabaseClosed, ShardMoved, with_our_errors
from pynori.runtime.net.calls import Items, Streamed
from pynori.runtime.system.rand import Rand
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.sharding.calls import Needs, ShardCalls
from pynori.server.sharding.cuts import take_at_cut
from pynori.server.sharding.leases import Lease
from pynori.sharding.fetches import read_documents
from pynori.sharding.instance import ShardInstance
from pynori.sharding.surveys import PendingBatch, Survey, find_changing, read_changed_etags

SURVEY_CALL: Final = "survey"
FIRST_SURVEY_CALL: Final = "first survey"  # of a read, whose later steps delete no expired documents
CONFIRM_SURVEY_CALL: Final = "confirm survey"
FIRST_CONFIRM_CALL: Final = "first confirmation"  # of a query that has begun without a survey
FETCH_CALL: Final = "fetch with etag"
CONFIRM_FETCH_CALL: Final = "confirm fetch"
HOLD_CUT_CALL: Final = "hold cut"
HOLD_CALL: Final = "hold documents"
FETCH_HELD_CALL: Final = "fetch held"


class Isolation:
    """Belongs to the event loop of one node."""

    def __init__(self, state: ClusterState, rand: Rand) -> None:
        self._state = state
        self._rand = rand
        self._snapshots: dict[bytes, tuple[Database, DocumentSnapshot]] = {}

    def register(self, calls: ShardCalls) -> None:
        calls.register(SURVEY_CALL, self.survey)
        calls.register(FIRST_SURVEY_CALL, self.first_survey, settles=True)
        calls.register(CONFIRM_SURVEY_CALL, self.confirm_survey)
        calls.register(FIRST_CONFIRM_CALL, self.first_confirmation)
        calls.register(FETCH_CALL, self.fetch, settles=True)
        calls.register(CONFIRM_FETCH_CALL, self.confirm_fetch)
        calls.register(HOLD_CUT_CALL, self.hold_cut, takes_input=True)
        calls.register(HOLD_CALL, self.hold_documents, settles=True)
        calls.register(FETCH_HELD_CALL, self.fetch_held, Needs.OPEN)

    # ---- transactions

    async def survey(self, opened: OpenDatabase, collection_keys: list[bytes]) -> Survey:
        """Return the state of some collections, after the batches that are changing them now."""
        await wait_for_changes(opened, collection_keys)
        database = opened.database
        return Survey(database.id, read_changed_etags(database, collection_keys))

    async def first_survey(self, opened: OpenDatabase, collection_keys: list[bytes]) -> Survey:
        """As `survey`, after deleting also those expired documents of the collections that a batch has locked."""
        await _settle_collections(opened, collection_keys)
        return await self.survey(opened, collection_keys)

    async def confirm_survey(
        self,
        opened: OpenDatabase,
        instance_id: str,
        changed_etags: dict[bytes, int],
        own_name: bytes,
    ) -> bool:
        """Return whether some collections have not changed after some etags, and no other batch is changing them."""
        if instance_id != opened.database.id or await _find_changing(opened, list(changed_etags), own_name):
            return False
        present = read_changed_etags(opened.database, changed_etags)
        return all(etag <= changed_etags[key] for key, etag in present.items())

    async def first_confirmation(
        self, opened: OpenDatabase, instance_id: str, changed_etags: dict[bytes, int], own_name: bytes
    ) -> bool:
        """As `confirm_survey`, after the deletions of `first_survey`."""
        await _settle_collections(opened, changed_etags)
        return await self.confirm_survey(opened, instance_id, changed_etags, own_name)

    # ---- loads

    async def fetch(self, opened: OpenDatabase, ids: list[str]) -> tuple[list[Fetched], str, int]:
        """Return the first of some documents, the instance's id, and its last etag at that time."""
        await _wait_and_settle(opened, ids)

        @with_our_errors
        def read() -> tuple[list[Fetched], int]:
            with closing(opened.database.snapshot()) as snapshot:
                return read_documents(snapshot, ids, True), snapshot.counts()[2]

        documents, etag = await _read(opened, ids, read)
        return documents, opened.database.id, etag

    async def confirm_fetch(self, opened: OpenDatabase, ids: list[str], instance_id: str, etag: int) -> bool:
        """Return whether some documents are unchanged since an etag, after the batches that lock them now."""
        await _wait_and_settle(opened, ids)
        database = opened.database
        return instance_id == database.id and await _read(opened, ids, partial(_are_unchanged, database, ids, etag))

    async def hold_cut(self, opened: OpenDatabase, orders: Items) -> Streamed:
        """Take part in a cut, and return the id of this shard's snapshot with a lease on it."""
        id = self._rand.random_bytes(16)

        def hold(raft_index: int) -> None:
            self._snapshots[id] = (opened.database, opened.database.snapshot())

        try:
            await take_at_cut(opened, self._state, orders, hold)
        except BaseException:
            self._release(id)
            raise
        return Streamed(id, Lease(partial(self._release, id)))

    @with_our_errors
    def hold_documents(self, opened: OpenDatabase) -> Streamed:
        """Take a snapshot at once, and return its id and the arguments for `confirm_fetch`, with a lease on it."""
        id = self._rand.random_bytes(16)
        database = opened.database
        snapshot = database.snapshot()
        self._snapshots[id] = (database, snapshot)
        lease = Lease(partial(self._release, id))
        _, _, etag = snapshot.counts()
        return Streamed((id, database.id, etag), lease)

    async def fetch_held(self, opened: OpenDatabase, id: bytes, ids: list[str]) -> list[Fetched]:
        if id not in self._snapshots:
            raise DatabaseClosed("the connection on which the load began has ended")
        database, held = self._snapshots[id]
        snapshot = with_our_errors(database.snapshot)(held)  # The lease may end during the read.

        @with_our_errors
        def read() -> list[Fetched]:
            with closing(snapshot):
                return read_documents(snapshot, ids, True)

        return await _read(opened, ids, read)

    def _release(self, id: bytes) -> None:
        if id in self._snapshots:
            _, snapshot = self._snapshots.pop(id)
            snapshot.close()


def instance_of(opened: OpenDatabase) -> ShardInstance:
    if opened.shard.instance is None:
        raise ShardMoved(f"database '{opened.name}' is not sharded any more")
    return opened.shard.instance


async def wait_for_changes(opened: OpenDatabase, collection_keys: list[bytes]) -> None:
    """Return when the batches over several shards have ended that are changing some collections now."""
    for batch in await _find_changing(opened, collection_keys, None):
        await batch.wait()


async def _settle_collections(opened: OpenDatabase, collection_keys: Container[bytes]) -> None:
    if opened.time_rules.is_due():
        has_all = WHOLE_DATABASE in collection_keys
        await opened.time_rules.settle(lambda head: not (has_all or key_of(head.collection) in collection_keys))


async def _wait_and_settle(opened: OpenDatabase, ids: Sequence[str]) -> None:
    """Wait for the batches that lock some documents, and then delete those of them that have expired."""
    await instance_of(opened).wait_for_batches(ids)
    if opened.time_rules.is_due():
        keys = set(map(key_of, filter(can_be_stored, ids)))
        await opened.time_rules.settle(lambda head: key_of(head.id) not in keys, waits_for_reads=False)


async def _find_changing(
    opened: OpenDatabase, collection_keys: list[bytes], own_name: bytes | None
) -> list[PendingBatch]:
    instance = instance_of(opened)
    batches = [batch for batch in instance.pending_batches() if not own_name or batch.name != own_name]
    return await instance.read_in_thread(find_changing, opened.database, batches, collection_keys) if batches else []


async def _read[T](opened: OpenDatabase, ids: Sequence[str], read: Callable[[], T]) -> T:
    if len(ids) > limits.LOOP_ITEMS_MAX or opened.database.cold_reads.are_likely:
        return await instance_of(opened).read_in_thread(read)
    return read()


@with_our_errors
def _are_unchanged(database: Database, ids: Sequence[str], etag: int) -> bool:
    """Return whether no document has been put or deleted after an etag. A purged tombstone might be of any."""
    with closing(database.snapshot()) as snapshot:
        if snapshot.counts()[2] == etag:
            return True
        items = map(snapshot.newest, filter(can_be_stored, ids))
        return all(item is None or item.etag <= etag for item in items) and database.position(LAST_PURGED) <= etag
