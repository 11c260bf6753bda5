"""What an instance does when a shard's documents are handed over to other instances.

Most functions here handle calls from other nodes. They serve three procedures:

- In a resharding, the leader polls `report` on the old groups (the *sources*) and the new ones (the *targets*). Before
  the switch, `adopt_vector` and `take_over` prepare the targets to serve.
- After the switch, the sources are *retired*. `release_if_done` has such an instance deleted once the shards that
  replaced it, its *successors*, have all of its writes.
- When a preferred Member returns after a failure, it calls `send_missed_writes` on the Members that served in its
  place.

A *fence* is the state just before the switch, in which a source holds new requests back.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial

from pynori_core.documents import EMPTY_FRAME, add_frame, compare_vectors, merge_vectors

from pynori import limits
from pynori.cluster.model.sharding import ORIGINAL, ShardMap, State
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.errors import DatabaseClosed, DiskFull, OperationFailed, PynoriError, WrongShard, with_our_errors
from pynori.indexes.shard_loads import RULE
from pynori.runtime.system.host import disk_usage
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts.sharding.feeds import feeds, successors
from pynori.server.parts.tenants.size import pages_bytes
from pynori.server.sharding.renewals import fetch_lost_expiries
from pynori.sharding.eventual.catch_up import STEP_S
from pynori.sharding.eventual.instance import EventualShard
from pynori.sharding.resharding import Report
from pynori.sharding.strong.instance import StrongShard

HEADS_PER_STEP = 2_000
LOOK_S = 0.005
LINK_S_MAX = 1.0  # for which a step of a catch-up waits for a link to open


async def report(opened: OpenDatabase) -> Report:
    """Return the state of an instance, by which the leader decides the next step of a resharding.

    If the instance is fenced or is leaving its group, the writes in progress are finished first, so that the report
    includes them.
    """
    database = opened.database
    instance = opened.shard.instance
    if isinstance(instance, StrongShard):
        assert opened.strong is not None
        fence = await instance.agree_on_fence(opened.strong.member.publish_record)
        has_left = has_copies_in_doubt = has_blocked_copies = False
    else:
        assert isinstance(instance, EventualShard)
        fence, has_left = await _finish_last_writes(opened, instance)
        has_copies_in_doubt = instance.copies.are_in_doubt
        has_blocked_copies = instance.copies.has_blocked
    links = [link for link in opened.replication.outgoing if link.destination.successor]
    failures = {link.destination.name: link.failure or link.lasting_failure for link in links}
    vector = database.change_vector  # before the etag, so that it counts nothing beyond that
    return Report(
        instance_id=database.id,
        fence=fence,
        has_left=has_left,
        has_copies_in_doubt=has_copies_in_doubt,
        has_blocked_copies=has_blocked_copies,
        vector=vector,
        last_etag=database.last_etag,
        fed={link.destination.name: link.accepted for link in links if link.confirmed_at is not None},
        is_throttled=any(link.is_throttled and link.accepted < database.last_etag for link in links),
        feed_failures={name: failure for name, failure in failures.items() if failure},
        index_failures={index.name: why for index in opened.indexes.all() if (why := index.failure)},
        document_count=database.document_count(),
        size_bytes=database.size_bytes(),
        used_bytes=pages_bytes(database.store.environment()),
        free_bytes=None if database.directory is None else disk_usage(database.directory).free,
        has_all_documents=opened.holds.has_all_documents,
    )


async def _finish_last_writes(opened: OpenDatabase, instance: EventualShard) -> tuple[int | None, bool]:
    """Return `Report.fence` and `Report.has_left`, once the writes have ended that came before them."""
    await instance.copies.drop_applied()
    fence = instance.fence
    has_left = instance.has_left
    if fence is not None or (has_left and not opened.is_sealed):
        await opened.transactions.catch_up()
        await opened.database.finish_writes()
    return fence if instance.fence == fence else None, has_left


async def store_commits(opened: OpenDatabase) -> None:
    """Return when the files of a strong shard have all that was agreed before the call."""
    assert opened.strong is not None
    await opened.strong.member.read_barrier()


async def send_missed_writes(opened: OpenDatabase, node: str, stamp: int, vector: str, defers: bool) -> bool:
    """Send writes to the returning Member on `node`, for the duration of one step of its `CatchUp`.

    `stamp` is the version of the topology that it knows, and `vector` is its change vector. Returns whether it still
    lacks writes afterwards.
    """
    instance = opened.shard.instance
    assert isinstance(instance, EventualShard)
    if instance.shard.stamp < stamp:  # it may still take itself to be the first
        raise DatabaseClosed(f"'{opened.name}' has yet to follow its topology")
    with instance.catch_up.stand_in.step_of(node, defers):
        return not await _send_for_a_step(opened, node, vector)


async def _send_for_a_step(opened: OpenDatabase, node: str, vector: str) -> bool:
    """Replicate to `node` for up to STEP_S, and return whether it then has all versions of this instance.

    `vector` is the change vector of the instance on that node.
    """
    database = opened.database
    replication = opened.replication
    loop = asyncio.get_running_loop()
    deadline = loop.time() + STEP_S
    with suppress(DiskFull):  # it refuses all writes then
        await database.finish_writes()
    last_etag = database.last_etag
    await replication.send_up_to(node, min(1, last_etag), LINK_S_MAX)  # a new link has yet to learn its position
    known_vector = merge_vectors(
        vector, opened.transactions.applied_vector
    )  # each instance gets those from the cluster
    if not await _has_other_versions(database, replication.accepted_etags().get(node, 0), known_vector, deadline):
        return True
    return await replication.send_up_to(node, last_etag, deadline - loop.time())


async def _has_other_versions(database: Database, etag: int, vector: str, deadline: float) -> bool:
    """Return whether the database has an item after `etag` that the change vector `vector` does not cover.

    If the deadline passes before all items are checked, the database's own vector is compared instead. That is less
    exact, because it may count versions of other databases.
    """
    read = partial(database.outgoing, bytes_max=1)
    while asyncio.get_running_loop().time() < deadline:
        outgoing = await asyncio.to_thread(read, etag, vector, limits.REPLICATION_BATCH_ITEMS_MAX)
        if outgoing.items or outgoing.ended:
            return bool(outgoing.items)
        etag = outgoing.last_etag
    return compare_vectors(database.change_vector, vector) in ("newer", "conflict")


async def finish_requests(opened: OpenDatabase) -> None:
    """Return when an instance that gets no new requests has finished those that it has."""
    shard = opened.shard
    while shard.request_count or (shard.instance is not None and shard.instance.is_writing):
        await asyncio.sleep(LOOK_S)
    with suppress(PynoriError):  # it takes no writes then
        await opened.database.finish_writes()  # a plain save is not counted as a request


async def index_output(opened: OpenDatabase) -> list[str]:
    """Return the collections with documents that an index has written. Those are never replicated."""
    database = opened.database
    last_etag = database.last_etag
    collections: set[str] = set()
    etag = 0
    while etag < last_etag and (heads := await asyncio.to_thread(database.heads_since, etag, HEADS_PER_STEP)):
        collections.update(head.collection for head in heads if "FromIndex" in head.flags and not head.deleted)
        etag = heads[-1].etag
    return sorted(collections)


async def adopt_vector(opened: OpenDatabase, vector: str) -> None:
    """Merge `vector` into the change vector of a target's instance, as if it had received all that it covers."""
    database = opened.database
    instance = opened.shard.instance
    if instance is None or instance.shard.state is not State.FILLING:
        raise OperationFailed(f"'{opened.name}' is not being filled")
    if database.read_barrier is not None:
        await database.read_barrier()
    opened.shard.filled_etag = database.last_etag
    if vector:
        batch = database.batch()
        with_our_errors(add_frame)(batch, EMPTY_FRAME, vector)
        await database.apply_batch(batch)
        if isinstance(instance, EventualShard):
            instance.catch_up.note_complete()


async def take_over(opened: OpenDatabase, vector: str, wait_s: float) -> None:
    """Adopt a change vector in the first instance of a target, and wait for its indexes. Raises TimeoutExpired."""
    await adopt_vector(opened, vector)
    await opened.indexes.reconcile()
    await opened.indexes.wait_for_save(opened.database.last_etag, None, (), wait_s)
    instance = opened.shard.instance
    assert instance is not None
    if vector and any(source.number == ORIGINAL for source in instance.shards.map.sources):
        _refuse_loads_across_buckets(opened)


def _refuse_loads_across_buckets(opened: OpenDatabase) -> None:
    """Raise WrongShard if documents that were written during a conversion would drop out of an index."""
    for index in opened.indexes.all():
        for error in index.errors:
            if RULE in error.error:
                raise WrongShard(f"the index '{index.name}' would lose a document: {error.error}")


async def release_if_done(opened: OpenDatabase, shard_map: ShardMap, state: ClusterState) -> None:
    """Have the cluster delete a retired instance, if nobody uses it and its successors have all of its writes.

    Otherwise do nothing. The service calls this repeatedly.
    """
    await opened.transactions.catch_up()
    database = opened.database
    vector = database.change_vector
    is_in_use = opened.shard.request_count or opened.operations.running() or database.statistics().readers
    if is_in_use or not opened.shard.is_settled or database.queue_count():
        return
    accepted_etags = {link.destination: link.accepted for link in opened.replication.outgoing if link.confirmed_at}
    destinations = feeds(shard_map, opened.name, state.node_tag, state.node_urls(state.url))
    if shard_map.lost or any(accepted_etags.get(destination, -1) < database.last_etag for destination in destinations):
        return
    last_etag = database.last_etag
    instance = opened.shard.instance
    assert instance is not None
    if not instance.is_strong:
        for successor in successors(shard_map, instance.shard):
            await fetch_lost_expiries(database, instance.shards, instance.shard, successor)
    if database.last_etag != last_etag:  # It has written extensions again, which the successors have yet to get.
        return
    fields = {"name": opened.name, "group": opened.group_id, "node": state.node_tag, "instance_id": database.id}
    # A strong follower may still apply commits, but the successors have had all of those since the switch.
    await state.sharded.propose("release", **fields, covered=None if instance.is_strong else vector)
